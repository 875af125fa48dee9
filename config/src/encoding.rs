//! Turns the bytes of a file that people write into text.

use belay_proto::text::is_printable;
use std::borrow::Cow;

/// The bytes are not text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {} is not {encoding} text: {}", 1 + readable.bytes().take(*at).filter(|byte| *byte == b'\n').count(), self.next_step())]
pub struct NotText {
    /// The encoding in which the file was read.
    pub encoding: &'static str,
    /// The text with replacement characters in place of the wrong bytes.
    pub(crate) readable: String,
    /// The position of the first replacement character in `readable`.
    pub(crate) at: usize,
}

impl NotText {
    pub(crate) fn next_step(&self) -> &'static str {
        if self.encoding == encoding_rs::UTF_8.name() {
            "convert the file, for example with: iconv -f WINDOWS-1252 -t UTF-8"
        } else {
            "save the file as UTF-8"
        }
    }
}

/// Returns the text of a file in UTF-8, or in UTF-16 with a byte order mark.
///
/// The text has no byte order mark and declares no other encoding than UTF-8, so it can be written to a file or given to
/// libvirt as it is. All characters keep their line and column.
///
/// # Errors
///
/// If a byte has no meaning in the encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    if has_errors {
        let at = text.find(char::REPLACEMENT_CHARACTER).unwrap_or_default();
        return Err(NotText { encoding: encoding.name(), readable: text.into_owned(), at });
    }
    Ok(match declared(&text).filter(|(_, name)| !name.eq_ignore_ascii_case("UTF-8")) {
        Some((at, name)) => {
            // Pad the shorter name with spaces, so that the columns in findings stay correct for the rest of the line.
            let blanks = " ".repeat(name.len().saturating_sub("UTF-8".len()));
            let after = at + name.len() + 1;
            let (quote, rest) = (&text[at - 1..at], &text[after..]);
            Cow::Owned(format!("{}UTF-8{quote}{blanks}{rest}", &text[..at]))
        }
        None => text,
    })
}

/// As [`decode`], but with replacement characters for the bytes that are not text.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> String {
    decode(bytes).map_or_else(|error| error.readable, Cow::into_owned)
}

/// Why no password could be read from a file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoPassword {
    /// The encoding is not known.
    #[error(transparent)]
    NotText(#[from] NotText),
    /// The file has several lines with text.
    #[error("it has {0} lines with text: write only the password into it")]
    Lines(usize),
    /// The line has a control character or an invisible one.
    #[error("it has an invisible character: type the password again, and save the file as UTF-8")]
    Invisible,
}

/// Returns the password in a file, without the byte order mark, line ends and empty lines that editors add. Spaces
/// stay.
///
/// # Errors
///
/// If the file has more than one line of text.
pub fn password(bytes: &[u8]) -> Result<String, NoPassword> {
    let text = decode(bytes)?;
    let lines: Vec<&str> = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty()).collect();
    match lines[..] {
        [line] if line.chars().all(|c| c == '\t' || is_printable(c)) => Ok(line.to_owned()),
        // An empty password is valid for some devices.
        [] => Ok(String::new()),
        [_] => Err(NoPassword::Invisible),
        _ => Err(NoPassword::Lines(lines.len())),
    }
}

/// The encoding that the first line declares, and its position.
fn declared(text: &str) -> Option<(usize, &str)> {
    let line = text.strip_prefix("<?xml")?.split("?>").next()?;
    let (before, after) = line.split_once("encoding")?;
    let value = after.trim_start().strip_prefix('=')?.trim_start();
    let quote = value.chars().next().filter(|quote| matches!(quote, '"' | '\''))?;
    let name = value[1..].split(quote).next().filter(|name| name.len() + 1 < value.len())?;
    let at = "<?xml".len() + before.len() + "encoding".len() + (after.len() - value.len()) + 1;
    Some((at, name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const TEXT: &str = "<?xml version=\"1.0\" encoding='UTF-16' ?><!-- Müller -->";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn every_encoding_gives_the_same_text() {
        let expected = "<?xml version=\"1.0\" encoding='UTF-8'  ?><!-- Müller -->";
        let marked = format!("\u{feff}{TEXT}");
        for bytes in [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), expected, "{bytes:?}");
        }
    }

    #[test]
    fn latin1_is_refused_with_the_next_step_unless_it_is_ascii() {
        let text = |name: &[u8]| [b"<?xml version='1.0' encoding=\"ISO-8859-1\"?>\n<!-- ", name, b" -->"].concat();
        assert_eq!(decode(&text(b"Meyer")).unwrap(), "<?xml version='1.0' encoding=\"UTF-8\"     ?>\n<!-- Meyer -->");
        let error = decode(&text(b"M\xfcller")).unwrap_err().to_string();
        assert!(error.starts_with("line 2 is not UTF-8 text") && error.contains("iconv"), "{error}");
    }

    #[test]
    fn half_a_character_is_not_text() {
        assert_eq!(decode(b"\xff\xfe<\0a\0b").unwrap_err().at, 2);
    }

    proptest! {
        #[test]
        fn any_bytes_are_text_or_an_error(bytes in any::<Vec<u8>>(), start in r#"(<\?xml ?)?(encoding ?= ?['"]?)?(latin1)?"#) {
            let bytes = [start.as_bytes(), &bytes].concat();
            match decode(&bytes) {
                Ok(text) => prop_assert_eq!(decode(text.as_bytes()), Ok(Cow::Borrowed(&*text))),
                Err(error) => prop_assert!(error.readable.is_char_boundary(error.at)),
            }
        }
    }
}
