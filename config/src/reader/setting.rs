//! Turns the text of one attribute into the type of its field, with findings for invalid values.

use super::attribute::{Attribute, Kind, OldMeaning};
use super::findings::{Findings, quoted};
use crate::model::{
    Balance, BmcOnly, DefinitionWriters, DependMode, GuestHang, GuestShutdown, LibvirtEdits, Migration, OnBadHealth,
    OnShutdown, Recovery, UnprovenFencing, WatchdogUse, WitnessUse,
};
use belay_proto::FeatureGate;
use belay_proto::value::{self, ValueError};
use belay_proto::{Protocol, Span};
use serde::de::value::{Error, StrDeserializer};
use std::fmt::{self, Display};
use std::ops::Range;

/// An exbibyte, in MiB. The limit prevents overflows in the engine.
const MOST_MEMORY_MIB: u64 = 1 << 40;

/// An attribute as written. It prints as `name='value'`, for messages.
#[derive(Clone, Debug)]
pub(super) struct Value<'a> {
    pub(super) name: &'a str,
    /// Its text.
    pub(super) value: &'a str,
    /// The position of the whole attribute.
    pub(super) at: Range<usize>,
}

impl Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, quoted(self.value))
    }
}

/// A type of the fields that rows name.
pub(super) trait Setting: Sized {
    /// The value; none if it is invalid, or if the row has another kind.
    fn read(row: &Attribute, value: Value<'_>, findings: &mut Findings<'_>) -> Option<Self>;
}

/// Implements [`Setting`] for types with the same code.
macro_rules! settings {
    ($($type:ty),+: |$row:ident, $value:ident, $findings:ident| $read:expr) => {$(
        impl Setting for $type {
            fn read($row: &Attribute, $value: Value<'_>, $findings: &mut Findings<'_>) -> Option<Self> {
                $read
            }
        }
    )+};
}

settings!(bool: |row, value, findings| switch(row, value, findings));
settings!(Span: |_row, value, findings| span(value, findings));
settings!(u32: |row, value, findings| number(row, value, findings)?.try_into().ok());
settings!(u64: |row, value, findings| number(row, value, findings));
settings!(Balance, BmcOnly, DefinitionWriters, DependMode, GuestHang, GuestShutdown, LibvirtEdits, Migration, OnBadHealth, OnShutdown, UnprovenFencing, Recovery, WatchdogUse, WitnessUse: |row, value, findings| {
    serde::Deserialize::deserialize(StrDeserializer::<Error>::new(word(row, value, findings)?)).ok()
});
settings!(&'static str: |row, value, findings| word(row, value, findings));

impl<T: Setting> Setting for Option<T> {
    fn read(row: &Attribute, value: Value<'_>, findings: &mut Findings<'_>) -> Option<Self> {
        T::read(row, value, findings).map(Some)
    }
}

fn word(row: &Attribute, value: Value<'_>, findings: &mut Findings<'_>) -> Option<&'static str> {
    let written = value.value.trim().to_ascii_lowercase();
    let is_new = (row.name, written.as_str()) == ("guest_shutdown", "restart");
    let is_known = !is_new || findings.in_force.has(FeatureGate::DefaultsAreSafe);
    if let Some(word) = row.words().iter().find(|word| is_known && **word == written) {
        if is_new {
            findings.require_protocol(Protocol::V0_6);
        }
        return Some(word);
    }
    let unknown = format!("{value} is not known");
    match row.kind {
        Kind::OldWords([first, ..], advice) => {
            // RHCS read any unknown recovery policy that contains "disable" as restart-disable.
            let taken = if row.name == "recovery" && written.contains("disable") { "restart-disable" } else { first };
            findings.warning(value.at, format!("{unknown}: {taken} is used")).help(advice);
            // This default depends on the protocol, so a mistyped value must count as none.
            return (row.name != "unproven_fencing").then_some(taken);
        }
        Kind::Words(_, advice) => findings.error(value.at, unknown).help(advice),
        _ => {}
    }
    None
}

fn number(row: &Attribute, value: Value<'_>, findings: &mut Findings<'_>) -> Option<u64> {
    let (low, high) = match &row.kind {
        Kind::Number(low, high) => (*low, *high),
        Kind::Memory(likely) => return memory(value, likely, findings),
        _ => return None,
    };
    let may_have_sign = row.name.ends_with("_percent");
    let percentage = if may_have_sign { value.value.trim().strip_suffix('%') } else { None };
    let digits = percentage.unwrap_or(value.value).trim();
    let number = digits.parse().ok().filter(|number| (low..=high).contains(number));
    if let (Some(number), Some(_)) = (number, percentage) {
        note_unusual_spelling(&value, number, findings);
        findings.require_protocol(Protocol::V0_5);
    } else if number.is_none() {
        let message = format!("{value} is not a whole number from {low} to {high}");
        let finding = findings.error(value.at, message);
        if digits.parse::<i128>().is_err() {
            finding.help("write only digits: no unit, no fraction, and no mark between thousands");
        }
    }
    number
}

/// An amount of memory in MiB.
fn memory(value: Value<'_>, likely: &Range<u64>, findings: &mut Findings<'_>) -> Option<u64> {
    let cause = match value::mebibytes(value.value) {
        Ok(read) if (1..=MOST_MEMORY_MIB).contains(&read.value) => {
            let mib = read.value;
            if !read.usual {
                note_unusual_spelling(&value, format_args!("{mib} MiB"), findings);
            } else if !likely.contains(&mib) && value.value.trim().parse::<u64>().is_ok() {
                let other = if mib < likely.start { format!("{mib}G") } else { format!("{}M", mib.div_ceil(1024)) };
                findings
                    .warning(value.at.clone(), format!("{value} is read as {mib} MiB"))
                    .help(format!("write the unit: {other}, or {mib}M if that is meant"));
            }
            return Some(mib);
        }
        Ok(_) => ValueError::Other("write an amount from 1M to 1048576T"),
        Err(cause) => cause,
    };
    findings.error(value.at.clone(), format!("{value} is not an amount of memory")).help(cause.to_string());
    None
}

fn span(value: Value<'_>, findings: &mut Findings<'_>) -> Option<Span> {
    let cause = match value::duration(value.value) {
        // Watchdogs and fence agents would round a fraction.
        Ok(read) if !read.value.0.is_multiple_of(1000) => ValueError::Other("write whole seconds"),
        Ok(read) => {
            let thousands = value.value.trim().parse::<u64>().is_ok_and(|n| n > 0 && n.is_multiple_of(1000));
            if !read.usual {
                note_unusual_spelling(&value, read.value, findings);
            } else if thousands && !value.name.ends_with("_expire_time") {
                findings
                    .warning(value.at.clone(), format!("{value} is read as {}", read.value))
                    .help("a number without a unit means seconds, not milliseconds: write the unit");
            }
            return Some(read.value);
        }
        Err(cause @ ValueError::NoLastUnit(Some(sum))) => {
            findings.mistake(value.at.clone(), format!("{value} is read as {sum}")).help(cause.to_string());
            return Some(sum);
        }
        Err(cause) => cause,
    };
    findings.error(value.at.clone(), format!("{value} is not a length of time")).help(cause.to_string());
    None
}

/// Adds a hint that says how an unusual spelling was read, and records that hosts with an older protocol reject it.
fn note_unusual_spelling(value: &Value<'_>, understood: impl Display, findings: &mut Findings<'_>) {
    findings.require_protocol(Protocol::TRUST);
    findings
        .info(value.at.clone(), format!("{value} is read as {understood}"))
        .help("write it in that way while a host has an older version of Belay");
}

fn switch(row: &Attribute, value: Value<'_>, findings: &mut Findings<'_>) -> Option<bool> {
    let (name, Kind::Switch(old)) = (row.name, &row.kind) else { return None };
    let read = match value::switch(value.value) {
        Ok(read) => read,
        Err(cause) => {
            let message = format!("{value} is neither on nor off");
            findings.error(value.at, message).help(cause.to_string());
            return None;
        }
    };
    let on = read.value;
    if !read.usual {
        note_unusual_spelling(&value, u8::from(on), findings);
    }
    let before = match old {
        OldMeaning::Integer => integer(value.value).is_some_and(|number| number != 0),
        OldMeaning::OffIfNo => !value.value.trim().eq_ignore_ascii_case("no") && integer(value.value) != Some(0),
        OldMeaning::Same => on,
    };
    if before != on {
        let word = |on: bool| if on { "on" } else { "off" };
        let (now, then) = (word(on), word(before));
        findings
            .warning(value.at.clone(), format!("{value} means {now} here; RHCS read it as {then}"))
            .help(format!("write {name}=\"{}\", which means the same to both", u8::from(on)));
    }
    Some(on)
}

fn integer(text: &str) -> Option<i64> {
    text.trim().parse().ok()
}
