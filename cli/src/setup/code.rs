//! The one-time code with which a host joins. It is short enough to type, and too long to guess.

use crate::shared::console::Failure;
use std::fmt;
use std::io;
use std::str::FromStr;

/// Crockford's base 32, which omits letters that look like digits. Each character carries 5 bits.
const LETTERS: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
/// 60 bits, which is enough because an invitation expires, by default after ten minutes.
const LENGTH: usize = 12;
const GROUP: usize = 4;

/// A code of 12 letters: `K7QM-3XRP-9VDT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Code(String);

impl Code {
    pub(crate) fn new() -> io::Result<Self> {
        let bytes: [u8; LENGTH] = belay_system::random_bytes()?;
        Ok(Self(bytes.iter().map(|byte| char::from(LETTERS[usize::from(byte % 32)])).collect()))
    }

    /// The letters without the dashes.
    pub(crate) fn letters(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups: Vec<&str> = (0..LENGTH).step_by(GROUP).map(|start| &self.0[start..start + GROUP]).collect();
        f.write_str(&groups.join("-"))
    }
}

impl FromStr for Code {
    type Err = Failure;

    /// Accepts what people type: small letters, spaces, and letters that look like digits.
    fn from_str(text: &str) -> Result<Self, Failure> {
        let letter = |letter: char| match letter.to_ascii_uppercase() {
            'O' => '0',
            'I' | 'L' => '1',
            other => other,
        };
        let letters: String = text.chars().filter(|c| !c.is_whitespace() && *c != '-').map(letter).collect();
        let valid = |letter: char| u8::try_from(letter).is_ok_and(|letter| LETTERS.contains(&letter));
        if letters.len() == LENGTH && letters.chars().all(valid) {
            return Ok(Self(letters));
        }
        let text = format!("'{text}' is not a code: it has {LENGTH} letters and digits, like K7QM-3XRP-9VDT");
        Err(Failure::with_status(2, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_can_be_typed_carelessly() {
        let code: Code = "k7qm 3xrp-9vdo".parse().expect("a code");
        assert_eq!(code.to_string(), "K7QM-3XRP-9VD0");
        assert!("K7QM-3XRP".parse::<Code>().is_err());
        assert!("K7QM-3XRP-9VDU".parse::<Code>().is_err());
        let new = Code::new().expect("chance");
        assert_eq!(new.to_string().parse::<Code>().expect("a code"), new);
        assert_ne!(new, Code::new().expect("chance"));
    }
}
