//! `BELAY_COMPAT`: selects the answers of 0.2.0 for the few calls that 0.3.0 answers differently.
//!
//! Scripts exist for both releases, and these calls cannot satisfy both at once. The variable changes only a command's
//! output, its exit status and how long it waits, never what the cluster decides. It is not a way to permit further
//! breaking changes.

use super::console::Failure;

const VARIABLE: &str = "BELAY_COMPAT";

/// Whether the caller expects the answers of 0.2.0. An unknown value is an error, because a script would otherwise
/// silently get the answers that it has opted out of.
pub(crate) fn wants_0_2() -> Result<bool, Failure> {
    match std::env::var_os(VARIABLE).unwrap_or_default().to_string_lossy().as_ref() {
        "" | "0.3" | "0.3.0" | "0.4" | "0.4.0" | "0.5" | "0.5.0" | "0.6" | "0.6.0" => Ok(false),
        "0.2" | "0.2.0" => Ok(true),
        other => Err(Failure::new(
            2,
            format!(
                "belay: {VARIABLE} has the unknown value {other:?}. Set it to 0.2 for scripts that were written for Belay 0.2, \
                 or unset it"
            ),
        )),
    }
}
