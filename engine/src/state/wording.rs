//! Keeps the wording of events and answers out of the hash of the state.
//!
//! No decision depends on that wording, so members may differ in it, and a release can change it without a feature gate.
//! A snapshot is JSON, and has the wording. The hash is taken over MessagePack, which serde calls not human-readable, and
//! for which the functions here write nothing in its place.

use belay_proto::control::Verdict;
use belay_proto::hash;
use serde::{Serialize, Serializer};

/// The hash of a value without its wording.
pub(super) fn hash_without(value: &impl Serialize) -> u64 {
    let mut hash = hash::Writer(hash::START);
    // With the names of the fields, because those that are empty are left out.
    let written = rmp_serde::encode::write_named(&mut hash, value);
    debug_assert!(written.is_ok(), "{written:?}");
    hash.0
}

/// For `serialize_with` on a field that is only wording.
pub(super) fn field<S: Serializer>(wording: &impl Serialize, serializer: S) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() { wording.serialize(serializer) } else { serializer.serialize_unit() }
}

/// For `serialize_with` on an answer, whose reason is wording.
pub(super) fn answer<S: Serializer>(answer: &Option<Verdict>, serializer: S) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() {
        answer.serialize(serializer)
    } else {
        answer.as_ref().map(|Verdict { code, reason: _, owner }| (code, owner)).serialize(serializer)
    }
}
