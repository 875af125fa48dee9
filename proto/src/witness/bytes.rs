//! The id of a witness and the key of its heartbeats, which are written as hexadecimal digits.

use crate::{Protocol, Since};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Identifies a witness.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct WitnessId(pub [u8; 16]);

/// The secret with which hosts sign their heartbeats.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Key(pub [u8; 32]);

/// A text is not an id or a key. The error does not quote the text, which may be secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it does not consist of {0} hexadecimal digits")]
pub struct NotHex(usize);

fn parse<const N: usize>(text: &str) -> Result<[u8; N], NotHex> {
    let digits: Option<Vec<u32>> = text.chars().map(|digit| digit.to_digit(16)).collect();
    let digits = digits.filter(|digits| digits.len() == 2 * N).ok_or(NotHex(2 * N))?;
    Ok(std::array::from_fn(|at| (digits[2 * at] * 16 + digits[2 * at + 1]).to_le_bytes()[0]))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

impl FromStr for WitnessId {
    type Err = NotHex;

    fn from_str(text: &str) -> Result<Self, NotHex> {
        parse(text).map(Self)
    }
}

impl fmt::Display for WitnessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl fmt::Debug for WitnessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(secret)")
    }
}

macro_rules! as_hex {
    ($($name:ident)*) => {$(
        impl TryFrom<String> for $name {
            type Error = NotHex;

            fn try_from(text: String) -> Result<Self, NotHex> {
                parse(&text).map(Self)
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> Self {
                hex(&value.0)
            }
        }

        impl Since for $name {
            fn since(&self) -> Protocol {
                Protocol::V0_4
            }
        }
    )*};
}

as_hex!(WitnessId Key);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_read_as_it_is_written_and_nothing_else_is() {
        let text = "00ff102030405060708090a0b0c0d0e0";
        assert_eq!(text.parse::<WitnessId>().unwrap().to_string(), text);
        for wrong in ["", &text[1..], &format!("{text}0"), &text.replace('f', "g"), &text.replace("ff", "+f")] {
            assert_eq!(wrong.parse::<WitnessId>(), Err(NotHex(32)), "{wrong}");
        }
    }

    #[test]
    fn a_key_does_not_appear_in_a_log() {
        assert_eq!(format!("{:?}", Key([171; 32])), "Key(secret)");
    }
}
