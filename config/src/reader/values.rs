//! Reads typed values from an element's attributes, with findings for invalid ones.

use super::attribute::{Attribute, Kind, OldMeaning};
use super::findings::{Finding, Findings, quoted};
use super::tables;
use super::xml::{self, Xml};
use crate::model::{DefinitionWriters, DependMode, GuestShutdown, Migration, OnShutdown, Recovery, WatchdogUse};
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
    name: &'a str,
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
    fn read(row: &Attribute, value: Value<'_>, values: &mut Values<'_, '_, '_>) -> Option<Self>;
}

/// Implements [`Setting`] for types with the same code.
macro_rules! settings {
    ($($type:ty),+: |$row:ident, $value:ident, $values:ident| $read:expr) => {$(
        impl Setting for $type {
            fn read($row: &Attribute, $value: Value<'_>, $values: &mut Values<'_, '_, '_>) -> Option<Self> {
                $read
            }
        }
    )+};
}

settings!(bool: |row, value, values| values.switch(row, value));
settings!(Span: |_row, value, values| values.span(value));
settings!(u32: |row, value, values| values.number(row, value)?.try_into().ok());
settings!(u64: |row, value, values| values.number(row, value));
settings!(DefinitionWriters, DependMode, GuestShutdown, Migration, OnShutdown, Recovery, WatchdogUse: |row, value, values| {
    serde::Deserialize::deserialize(StrDeserializer::<Error>::new(values.word(row, value)?)).ok()
});
settings!(&'static str: |row, value, values| values.word(row, value));

impl<T: Setting> Setting for Option<T> {
    fn read(row: &Attribute, value: Value<'_>, values: &mut Values<'_, '_, '_>) -> Option<Self> {
        T::read(row, value, values).map(Some)
    }
}

/// An element's attributes.
pub(super) struct Values<'a, 'f, 's> {
    element: Xml<'a>,
    /// The elements whose attributes count if it lacks one, in this order.
    fallbacks: [Option<Xml<'a>>; 2],
    pub(super) findings: &'f mut Findings<'s>,
}

impl<'a, 'f, 's> Values<'a, 'f, 's> {
    pub(super) fn of(element: Xml<'a>, findings: &'f mut Findings<'s>) -> Self {
        Self { element, fallbacks: [None; 2], findings }
    }

    /// Adds an element that has the attributes that are missing so far. There is room for two.
    pub(super) fn or(mut self, fallback: Option<Xml<'a>>) -> Self {
        if let Some(free) = self.fallbacks.iter_mut().find(|free| free.is_none()) {
            *free = fallback;
        }
        self
    }

    pub(super) fn element(&self) -> Xml<'a> {
        self.element
    }

    /// The element's name.
    pub(super) fn kind(&self) -> &'a str {
        self.element.tag_name().name()
    }

    /// The word for the element in messages, if it is a `<vm>` or a `<service>`.
    pub(super) fn noun(&self) -> &'static str {
        if self.kind() == "vm" { "VM" } else { "service" }
    }

    pub(super) fn error(&mut self, at: Range<usize>, message: impl Into<String>) -> Finding<'_> {
        self.findings.error(at, message)
    }

    pub(super) fn warning(&mut self, at: Range<usize>, message: impl Into<String>) -> Finding<'_> {
        self.findings.warning(at, message)
    }

    pub(super) fn info(&mut self, at: Range<usize>, message: impl Into<String>) -> Finding<'_> {
        self.findings.info(at, message)
    }

    /// The attribute, even if it is empty.
    pub(super) fn find(&self, name: &str) -> Option<Value<'a>> {
        #[cfg(test)]
        super::rows::tests::ASKED
            .with_borrow_mut(|asked| asked.insert((self.element.tag_name().name().into(), name.into())));
        let elements = std::iter::once(self.element).chain(self.fallbacks.into_iter().flatten());
        let attribute =
            elements.flat_map(|element| element.attributes()).find(|a| a.namespace().is_none() && a.name() == name)?;
        Some(Value { name: attribute.name(), value: attribute.value(), at: attribute.range() })
    }

    /// The attribute's position.
    pub(super) fn at(&self, name: &str) -> Option<Range<usize>> {
        self.find(name).map(|value| value.at)
    }

    /// The attribute's position, or else that of the element's tag.
    pub(super) fn place(&self, name: &str) -> Range<usize> {
        self.at(name).unwrap_or_else(|| xml::tag(self.element))
    }

    /// The attribute; none if it is empty. Configuration tools write `domain=""` for "none".
    pub(super) fn text(&self, name: &str) -> Option<Value<'a>> {
        self.find(name).filter(|value| !value.value.trim().is_empty())
    }

    /// An attribute that must exist, without blanks around it.
    pub(super) fn required_name(&mut self, name: &str) -> Option<Value<'a>> {
        let element = self.element.tag_name().name();
        match self.find(name) {
            None => {
                let near = self.findings.near(name, self.element.attributes().map(|attribute| attribute.name()));
                let finding = self.error(xml::tag(self.element), format!("<{element}> has no {name}"));
                if let Some(near) = near {
                    finding.help(format!("is {} meant to be {name}?", quoted(near)));
                }
                None
            }
            Some(value) if value.value.trim().is_empty() => {
                self.error(value.at, format!("the {name} of <{element}> is empty"));
                None
            }
            Some(value) if value.value.contains(char::is_control) => {
                self.error(value.at, format!("the {name} of <{element}> contains a control character"));
                None
            }
            Some(value) => {
                self.warn_of_blanks(&value);
                Some(value)
            }
        }
    }

    /// Warns of a name with blanks around it.
    pub(super) fn warn_of_blanks(&mut self, name: &Value<'_>) {
        if name.value.trim() != name.value {
            self.warning(name.at.clone(), format!("{} begins or ends with a blank", quoted(name.value)))
                .help("names are compared letter by letter: blanks count");
        }
    }

    /// The attribute, read as its row says; none if it is missing, or invalid, which is an error.
    pub(super) fn get<T: Setting>(&mut self, name: &str) -> Option<T> {
        let value = self.text(name)?;
        T::read(tables::attributes(self.element.tag_name().name()).find(|row| row.name == name)?, value, self)
    }

    fn word(&mut self, row: &Attribute, value: Value<'_>) -> Option<&'static str> {
        let written = value.value.trim().to_ascii_lowercase();
        if let Some(word) = row.words().iter().find(|word| **word == written) {
            return Some(word);
        }
        let unknown = format!("{value} is not known");
        match row.kind {
            Kind::OldWords([first, ..], advice) => {
                // RHCS read any other word that contains "disable" in this way.
                let taken =
                    if row.name == "recovery" && written.contains("disable") { "restart-disable" } else { first };
                self.warning(value.at, format!("{unknown}: taken for {taken}")).help(advice);
                return Some(taken);
            }
            Kind::Words(_, advice) => self.error(value.at, unknown).help(advice),
            _ => {}
        }
        None
    }

    fn number(&mut self, row: &Attribute, value: Value<'_>) -> Option<u64> {
        let (low, high) = match &row.kind {
            Kind::Number(low, high) => (*low, *high),
            Kind::Memory(likely) => return self.memory(value, likely),
            _ => return None,
        };
        let number = value.value.trim().parse().ok().filter(|number| (low..=high).contains(number));
        if number.is_none() {
            let message = format!("{value} is not a whole number from {low} to {high}");
            let finding = self.error(value.at, message);
            if value.value.trim().parse::<i128>().is_err() {
                finding.help("write only digits: no unit, no fraction, and no mark between thousands");
            }
        }
        number
    }

    /// An amount of memory in MiB.
    fn memory(&mut self, value: Value<'_>, likely: &Range<u64>) -> Option<u64> {
        let cause = match value::mebibytes(value.value) {
            Ok(read) if (1..=MOST_MEMORY_MIB).contains(&read.value) => {
                let mib = read.value;
                if !read.usual {
                    self.unusual(&value, format_args!("{mib} MiB"));
                } else if !likely.contains(&mib) && value.value.trim().parse::<u64>().is_ok() {
                    let other = if mib < likely.start { format!("{mib}G") } else { format!("{}M", mib.div_ceil(1024)) };
                    self.warning(value.at.clone(), format!("{value} is read as {mib} MiB"))
                        .help(format!("write the unit: {other}, or {mib}M if that is meant"));
                }
                return Some(mib);
            }
            Ok(_) => ValueError::Other("write an amount from 1M to 1048576T"),
            Err(cause) => cause,
        };
        self.error(value.at.clone(), format!("{value} is not an amount of memory")).help(cause.to_string());
        None
    }

    fn span(&mut self, value: Value<'_>) -> Option<Span> {
        let cause = match value::duration(value.value) {
            // Watchdogs and fence agents would round a fraction.
            Ok(read) if !read.value.0.is_multiple_of(1000) => ValueError::Other("write whole seconds"),
            Ok(read) => {
                let thousands = value.value.trim().parse::<u64>().is_ok_and(|n| n > 0 && n.is_multiple_of(1000));
                if !read.usual {
                    self.unusual(&value, read.value);
                } else if thousands && !value.name.ends_with("_expire_time") {
                    self.warning(value.at.clone(), format!("{value} is read as {}", read.value))
                        .help("a number without a unit counts seconds, not milliseconds: write the unit");
                }
                return Some(read.value);
            }
            Err(cause @ ValueError::NoLastUnit(Some(sum))) => {
                self.findings.mistake(value.at.clone(), format!("{value} is read as {sum}")).help(cause.to_string());
                return Some(sum);
            }
            Err(cause) => cause,
        };
        self.error(value.at.clone(), format!("{value} is not a length of time")).help(cause.to_string());
        None
    }

    /// Says how an unusual spelling was understood. Members with an older protocol refuse it.
    fn unusual(&mut self, value: &Value<'_>, understood: impl Display) {
        self.findings.needs(Protocol::TRUST);
        self.info(value.at.clone(), format!("{value} is read as {understood}"))
            .help("write it in that way while a host has an older version of Belay");
    }

    fn switch(&mut self, row: &Attribute, value: Value<'_>) -> Option<bool> {
        let (name, Kind::Switch(old)) = (row.name, &row.kind) else { return None };
        let read = match value::switch(value.value) {
            Ok(read) => read,
            Err(cause) => {
                let message = format!("{value} is neither on nor off");
                self.error(value.at, message).help(cause.to_string());
                return None;
            }
        };
        let on = read.value;
        if !read.usual {
            self.unusual(&value, u8::from(on));
        }
        let before = match old {
            OldMeaning::Integer => integer(value.value).is_some_and(|number| number != 0),
            OldMeaning::OffIfNo => !value.value.trim().eq_ignore_ascii_case("no") && integer(value.value) != Some(0),
            OldMeaning::Same => on,
        };
        if before != on {
            let word = |on: bool| if on { "on" } else { "off" };
            let (now, then) = (word(on), word(before));
            self.warning(value.at.clone(), format!("{value} means {now} here; RHCS took it for {then}"))
                .help(format!("write {name}=\"{}\", which means the same to both", u8::from(on)));
        }
        Some(on)
    }
}

fn integer(text: &str) -> Option<i64> {
    text.trim().parse().ok()
}
