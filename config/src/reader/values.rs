//! Reads typed values from an element's attributes, with findings for invalid ones.

use super::findings::{Findings, quoted};
use super::xml::{self, Xml};
use belay_proto::value::{self, ValueError};
use belay_proto::{Protocol, Span};
use std::fmt::Display;
use std::ops::{Range, RangeInclusive};
use std::str::FromStr;

/// An attribute as written.
#[derive(Clone, Debug)]
pub(super) struct Value<'a> {
    /// Its text.
    pub(super) value: &'a str,
    /// The position of the whole attribute.
    pub(super) at: Range<usize>,
}

/// How RHCS read a switch. The reader warns if RHCS took the value for the opposite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OldMeaning {
    /// An integer other than zero was on. A word counted as 0.
    Integer,
    /// `no` and 0 were off, everything else was on.
    OffIfNo,
    /// RHCS read it like Belay.
    Same,
}

/// An element's attributes.
pub(super) struct Values<'a, 'f, 's> {
    element: Xml<'a>,
    findings: &'f mut Findings<'s>,
}

impl<'a, 'f, 's> Values<'a, 'f, 's> {
    pub(super) fn of(element: Xml<'a>, findings: &'f mut Findings<'s>) -> Self {
        Self { element, findings }
    }

    pub(super) fn findings(&mut self) -> &mut Findings<'s> {
        self.findings
    }

    /// The attribute, even if it is empty.
    pub(super) fn find(&self, name: &str) -> Option<Value<'a>> {
        let attribute = self.element.attributes().find(|a| a.namespace().is_none() && a.name() == name)?;
        Some(Value { value: attribute.value(), at: attribute.range() })
    }

    /// The attribute's position.
    pub(super) fn at(&self, name: &str) -> Option<Range<usize>> {
        self.find(name).map(|value| value.at)
    }

    /// The attribute; none if it is empty. Configuration tools write `domain=""` for "none".
    pub(super) fn text(&mut self, name: &str) -> Option<Value<'a>> {
        self.find(name).filter(|value| !value.value.trim().is_empty())
    }

    /// An attribute that must exist, without blanks around it.
    pub(super) fn required_name(&mut self, name: &str) -> Option<Value<'a>> {
        let element = self.element.tag_name().name();
        match self.find(name) {
            None => {
                let near = self.findings.near(name, self.element.attributes().map(|attribute| attribute.name()));
                let finding = self.findings.error(xml::tag(self.element), format!("<{element}> has no {name}"));
                if let Some(near) = near {
                    finding.help(format!("is {} meant to be {name}?", quoted(near)));
                }
                None
            }
            Some(value) if value.value.trim().is_empty() => {
                self.findings.error(value.at, format!("the {name} of <{element}> is empty"));
                None
            }
            Some(value) if value.value.contains(char::is_control) => {
                self.findings.error(value.at, format!("the {name} of <{element}> contains a control character"));
                None
            }
            Some(value) => {
                if value.value.trim() != value.value {
                    self.findings
                        .warning(value.at.clone(), format!("{} begins or ends with a blank", quoted(value.value)))
                        .help("names are compared letter by letter: blanks count");
                }
                Some(value)
            }
        }
    }

    /// A whole number within bounds; none if the attribute is missing, or invalid, which is an error.
    pub(super) fn number<T>(&mut self, name: &str, bounds: RangeInclusive<T>) -> Option<T>
    where
        T: FromStr + PartialOrd + Display,
    {
        let value = self.text(name)?;
        match value.value.trim().parse::<T>().ok().filter(|number| bounds.contains(number)) {
            Some(number) => Some(number),
            None => {
                let (low, high) = (bounds.start(), bounds.end());
                let message = format!("{name}={} is not a whole number from {low} to {high}", quoted(value.value));
                let finding = self.findings.error(value.at, message);
                if value.value.trim().parse::<i128>().is_err() {
                    finding.help("write only digits: no unit, no fraction, and no mark between thousands");
                }
                None
            }
        }
    }

    /// A duration; none if the attribute is missing, or invalid, which is an error.
    pub(super) fn span(&mut self, name: &str) -> Option<Span> {
        let value = self.text(name)?;
        let written = format!("{name}={}", quoted(value.value));
        let cause = match value::duration(value.value) {
            // Watchdogs and fence agents would round a fraction.
            Ok(read) if !read.value.0.is_multiple_of(1000) => ValueError::Other("write whole seconds"),
            Ok(read) => {
                let thousands = value.value.trim().parse::<u64>().is_ok_and(|n| n > 0 && n.is_multiple_of(1000));
                if !read.usual {
                    self.unusual(name, &value, read.value);
                } else if thousands && name != "restart_expire_time" {
                    self.findings
                        .warning(value.at, format!("{written} is read as {}", read.value))
                        .help("a number without a unit counts seconds, not milliseconds: write the unit");
                }
                return Some(read.value);
            }
            Err(cause @ ValueError::NoLastUnit(Some(sum))) => {
                self.findings.mistake(value.at, format!("{written} is read as {sum}")).help(cause.to_string());
                return Some(sum);
            }
            Err(cause) => cause,
        };
        self.findings.error(value.at, format!("{written} is not a length of time")).help(cause.to_string());
        None
    }

    /// Says how an unusual spelling was understood. Members with an older protocol refuse it.
    pub(super) fn unusual(&mut self, name: &str, value: &Value<'_>, understood: impl Display) {
        self.findings.needs(Protocol::TRUST);
        self.findings
            .info(value.at.clone(), format!("{name}={} is read as {understood}", quoted(value.value)))
            .help("write it in that way while a host has an older version of Belay");
    }

    /// A switch: on or off.
    pub(super) fn flag(&mut self, name: &str, default: bool, old: OldMeaning) -> bool {
        let Some(value) = self.text(name) else {
            return default;
        };
        let read = match value::switch(value.value) {
            Ok(read) => read,
            Err(cause) => {
                let message = format!("{name}={} is neither on nor off", quoted(value.value));
                self.findings.error(value.at, message).help(cause.to_string());
                return default;
            }
        };
        let on = read.value;
        if !read.usual {
            self.unusual(name, &value, u8::from(on));
        }
        let before = match old {
            OldMeaning::Integer => integer(value.value).is_some_and(|number| number != 0),
            OldMeaning::OffIfNo => !value.value.trim().eq_ignore_ascii_case("no") && integer(value.value) != Some(0),
            OldMeaning::Same => on,
        };
        if before != on {
            let word = |on: bool| if on { "on" } else { "off" };
            let (now, then) = (word(on), word(before));
            self.findings
                .warning(value.at, format!("{name}={} means {now} here; RHCS took it for {then}", quoted(value.value)))
                .help(format!("write {name}=\"{}\", which means the same to both", u8::from(on)));
        }
        on
    }
}

fn integer(text: &str) -> Option<i64> {
    text.trim().parse().ok()
}
