//! Checks and cleans text from users and programs before an administrator's terminal shows it.
//!
//! Terminals obey control characters, and some invisible Unicode characters reorder a line. So the daemon refuses them
//! in requests ([`check`]), and the commands replace them in all output ([`clean`]), which may contain text of fence
//! agents and libvirt.

/// The longest reason of a request, in bytes.
pub const MAX_REASON_BYTES: usize = 1000;

/// Why [`check`] refuses a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The text is too long.
    #[error("it has {0} bytes, and {1} are allowed")]
    TooLong(usize, usize),
    /// The text has a control character or an invisible one.
    #[error("it has the character U+{:04X}, which a terminal would obey or hide: remove it", u32::from(*.0))]
    NotPrintable(char),
}

/// Whether a terminal shows the character and does nothing else. False for control characters, line breaks included,
/// for invisible characters, and for those that change the direction of text. The two joiners (U+200C, U+200D) count as
/// printable: some languages need them.
#[must_use]
pub fn is_printable(c: char) -> bool {
    !c.is_control()
        && !matches!(c,
            '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}

/// Checks that a text is printable and not too long.
///
/// If it is longer than `max_bytes` or has a character that is not printable.
pub fn check(text: &str, max_bytes: usize) -> Result<(), TextError> {
    if text.len() > max_bytes {
        return Err(TextError::TooLong(text.len(), max_bytes));
    }
    text.chars().find(|c| !is_printable(*c)).map_or(Ok(()), |c| Err(TextError::NotPrintable(c)))
}

/// Returns the text on one line and safe to print: a space replaces each line break and tab, a question mark each other
/// character that is not printable. The number of characters stays the same, so columns stay aligned.
#[must_use]
pub fn clean(text: &str) -> String {
    let shown = |c| match c {
        '\n' | '\r' | '\t' => ' ',
        c if is_printable(c) => c,
        _ => '?',
    };
    text.chars().map(shown).collect()
}

/// Quotes a name, if necessary, so that a shell reads it as one word.
#[must_use]
pub fn word(name: &str) -> String {
    let plain = name.chars().all(|c| c.is_alphanumeric() || "-_.+:/@".contains(c));
    if plain && !name.is_empty() { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) }
}

/// Returns a command as an administrator types it into a shell.
#[must_use]
pub fn command(words: &[impl AsRef<str>]) -> String {
    words.iter().map(|it| word(it.as_ref())).collect::<Vec<_>>().join(" ")
}

/// The first five names, and how many others there are.
#[must_use]
pub fn several(names: &[String]) -> String {
    match names.split_at_checked(5) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Escape sequences in both forms, a bell, a line break, and characters that reverse the order.
    const HARMFUL: [&str; 6] = ["\u{1b}[2J", "\u{9b}2J", "\u{7}", "a\nb", "\u{202e}txt", "\u{2066}a"];

    #[test]
    fn text_that_a_terminal_obeys_is_refused_and_cleaned() {
        for text in HARMFUL {
            assert!(matches!(check(text, 100), Err(TextError::NotPrintable(_))), "{text:?}");
            let clean = clean(text);
            assert_eq!((check(&clean, 100), clean.chars().count()), (Ok(()), text.chars().count()));
        }
    }

    #[test]
    fn text_of_any_language_is_accepted_as_it_is() {
        for text in ["Lüfter tauschen", "替换风扇", "می\u{200c}خواهم", "שלום", "👩\u{200d}🔧"] {
            assert_eq!((check(text, 100), clean(text).as_str()), (Ok(()), text));
        }
    }

    #[test]
    fn only_words_that_a_shell_would_change_get_quotes() {
        let words = ["systemctl", "getty@tty1.service", r"a\x2db", "R&D;$(id)", "it's", ""];
        assert_eq!(command(&words), r"systemctl getty@tty1.service 'a\x2db' 'R&D;$(id)' 'it'\''s' ''");
    }

    #[test]
    fn a_text_that_is_too_long_is_refused_with_the_limit() {
        assert_eq!(check(&"x".repeat(11), 10).unwrap_err().to_string(), "it has 11 bytes, and 10 are allowed");
    }
}
