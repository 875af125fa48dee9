//! Tracks which protocol introduced each field and variant of a value that is sent to other hosts or stored.
//!
//! An older build fails on an unknown variant, and silently ignores an unknown field. So a member sends and stores
//! nothing that is newer than the active protocol (`docs/developers/decisions/010-one-protocol-in-force.md`).
//! [`since!`](crate::since!) declares the protocol of each part of a type.

use crate::{
    BootId, DefinitionText, Incarnation, Index, NodeId, OwnershipEpoch, Protocol, RequestId, Span, Term, Timestamp,
};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};

/// A value that travels between hosts or is stored.
pub trait Since {
    /// The first protocol whose members can read all of this value.
    fn since(&self) -> Protocol;

    /// Resets the fields that are newer than this protocol to their defaults. A newer variant is left as it is, because
    /// only the caller knows what can replace it.
    fn drop_newer_fields(&mut self, _protocol: Protocol) {}
}

/// Implements [`Since`] from a list of all fields or variants, by the protocols that brought them.
///
/// A field that came later than its type or variant counts only if it differs from its default. serde must leave it out
/// otherwise. `skipped` names the fields that serde always leaves out.
///
/// ```
/// struct Host { name: String, rack: Option<u32>, cache: Vec<u8> }
/// enum Power { Off, On { watts: u32, capped: bool }, Asleep(u32) }
/// belay_proto::since! {
///     struct Host { FIRST: name; LOCAL_STATE: rack; [skipped: cache] }
///     enum Power { FIRST: Off, On { watts; ELECTORATE: capped }; LOCAL_STATE: Asleep(depth); }
/// }
/// ```
///
/// A field that is not listed does not compile:
///
/// ```compile_fail
/// struct Host { name: String, rack: Option<u32> }
/// belay_proto::since! { struct Host { FIRST: name; } }
/// ```
///
/// Nor does a variant:
///
/// ```compile_fail
/// enum Power { Off, Asleep }
/// belay_proto::since! { enum Power { FIRST: Off; } }
/// ```
#[macro_export]
macro_rules! since {
    ($($kind:ident $name:ident $parts:tt)*) => { $($crate::since!(@$kind $name $parts);)* };
    (@struct $name:ident {
        $first:ident: $($field:ident),+;
        $($later:ident: $($new:ident),+;)*
        $([skipped: $($skipped:ident),+])?
    }) => {
        $crate::since!(@arms $name {
            Self { $($field,)+ $($($new,)+)* $($($skipped: _,)+)? }
                => $first [$($field)+] [$($($later $new)+)*]
        });
    };
    (@enum $name:ident {
        $($first:ident: $(
            $variant:ident
            $(($inner:ident))?
            $({ $($field:ident),* $(; $later:ident: $($new:ident),+)* })?
        ),+;)+
    }) => {
        $crate::since!(@arms $name $($({
            Self::$variant $(($inner))? $({ $($field,)* $($($new,)+)* })?
                => $first [$($inner)? $($($field)*)?] [$($($($later $new)+)*)?]
        })+)+);
    };
    (@arms $name:ident $({
        $pattern:pat
            => $first:ident [$($field:ident)*] [$($later:ident $new:ident)*]
    })+) => {
        impl $crate::Since for $name {
            fn since(&self) -> $crate::Protocol {
                match self {$(
                    $pattern => $crate::Protocol::$first.max($crate::since::newest([
                        $($crate::Since::since($field),)*
                        $($crate::since::of_later_field($new, $crate::Protocol::$later),)*
                    ])),
                )+}
            }

            fn drop_newer_fields(&mut self, _protocol: $crate::Protocol) {
                match self {$(
                    $pattern => {
                        $($crate::Since::drop_newer_fields($field, _protocol);)*
                        $($crate::since::drop_later_field($new, $crate::Protocol::$later, _protocol);)*
                    }
                )+}
            }
        }
    };
}

#[doc(hidden)]
pub fn newest(protocols: impl IntoIterator<Item = Protocol>) -> Protocol {
    protocols.into_iter().fold(Protocol::FIRST, Protocol::max)
}

#[doc(hidden)]
pub fn of_later_field<T: Since + Default + PartialEq>(field: &T, brought: Protocol) -> Protocol {
    if *field == T::default() { Protocol::FIRST } else { brought.max(field.since()) }
}

#[doc(hidden)]
pub fn drop_later_field<T: Since + Default>(field: &mut T, brought: Protocol, protocol: Protocol) {
    if protocol.includes(brought) { field.drop_newer_fields(protocol) } else { *field = T::default() }
}

/// For `deserialize_with`: reads a list, and skips the items that this build cannot read.
///
/// Use it only for lists whose items are independent of each other, and on which no safety depends.
///
/// # Errors
/// If the value is not a list.
pub fn known_items<'de, D, List, T>(deserializer: D) -> Result<List, D::Error>
where
    D: Deserializer<'de>,
    List: IntoIterator<Item = T> + FromIterator<T>,
    T: Deserialize<'de>,
{
    Ok(Vec::deserialize(deserializer)?.into_iter().filter_map(Item::known).collect())
}

/// [`known_items`] for a list that may be absent.
pub(crate) fn known_items_if_any<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<Vec<T>>, D::Error> {
    let items: Option<Vec<Item<T>>> = Option::deserialize(deserializer)?;
    Ok(items.map(|items| items.into_iter().filter_map(Item::known).collect()))
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Item<T> {
    Known(T),
    Unknown(IgnoredAny),
}

impl<T> Item<T> {
    fn known(self) -> Option<T> {
        if let Self::Known(item) = self { Some(item) } else { None }
    }
}

macro_rules! without_parts {
    ($($name:ty),+) => {$(
        impl Since for $name {
            fn since(&self) -> Protocol {
                Protocol::FIRST
            }
        }
    )+};
}

without_parts!(bool, u8, u16, u32, u64, i64, String, IpAddr, SocketAddr, DefinitionText, Span, Timestamp, Protocol);
without_parts!(BootId, Incarnation, Index, NodeId, OwnershipEpoch, RequestId, Term);

macro_rules! with_items {
    ($($name:ty),+) => {$(
        impl<T: Since> Since for $name {
            fn since(&self) -> Protocol {
                newest(self.iter().map(T::since))
            }

            fn drop_newer_fields(&mut self, protocol: Protocol) {
                self.iter_mut().for_each(|item| item.drop_newer_fields(protocol));
            }
        }
    )+};
}

with_items!(Option<T>, Result<T, String>, Vec<T>, VecDeque<T>);

impl<T: Since + Clone> Since for std::sync::Arc<T> {
    fn since(&self) -> Protocol {
        T::since(self)
    }

    fn drop_newer_fields(&mut self, protocol: Protocol) {
        Self::make_mut(self).drop_newer_fields(protocol);
    }
}

impl<K: Since, V: Since> Since for BTreeMap<K, V> {
    fn since(&self) -> Protocol {
        newest(self.iter().map(|(key, value)| key.since().max(value.since())))
    }

    fn drop_newer_fields(&mut self, protocol: Protocol) {
        self.values_mut().for_each(|value| value.drop_newer_fields(protocol));
    }
}

impl<T: Since> Since for BTreeSet<T> {
    fn since(&self) -> Protocol {
        newest(self.iter().map(T::since))
    }
}

impl<A: Since, B: Since> Since for (A, B) {
    fn since(&self) -> Protocol {
        self.0.since().max(self.1.since())
    }

    fn drop_newer_fields(&mut self, protocol: Protocol) {
        self.0.drop_newer_fields(protocol);
        self.1.drop_newer_fields(protocol);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq)]
    struct Host {
        supplies: Vec<Power>,
        rack: Option<u32>,
    }

    #[derive(Debug, PartialEq)]
    enum Power {
        On { watts: u32, capped: bool },
        Asleep,
    }

    since! {
        struct Host { FIRST: supplies; LOCAL_STATE: rack; }
        enum Power { FIRST: On { watts; ELECTORATE: capped }; LOCAL_STATE: Asleep; }
    }

    fn host(rack: Option<u32>, capped: bool) -> Host {
        Host { supplies: vec![Power::On { watts: 300, capped }], rack }
    }

    #[test]
    fn a_value_is_as_new_as_its_newest_part_at_any_depth() {
        assert_eq!(host(None, false).since(), Protocol::FIRST);
        assert_eq!(host(Some(1), false).since(), Protocol::LOCAL_STATE);
        assert_eq!(host(None, true).since(), Protocol::ELECTORATE);
        assert_eq!(Host { supplies: vec![Power::Asleep], rack: None }.since(), Protocol::LOCAL_STATE);
    }

    #[test]
    fn only_the_fields_that_are_too_new_are_dropped() {
        let mut value = host(Some(1), true);
        value.drop_newer_fields(Protocol::LOCAL_STATE);
        assert_eq!(value, host(Some(1), false));
        value.drop_newer_fields(Protocol::FIRST);
        assert_eq!(value, host(None, false));
    }
}
