//! The forms in which a secret can appear in a program's output: quoted for a shell, in a URL, as hexadecimal digits,
//! in base64.

use super::SHORTEST;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const BASE64: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// The secret itself, and its other forms.
pub(super) fn of(secret: &str) -> Vec<String> {
    let hex: Vec<String> = secret.bytes().map(|byte| format!("{byte:02x}")).collect();
    let url = in_url(secret);
    let escaped = secret.replace('\\', "\\\\");
    let mut forms = vec![
        secret.replace('\'', "'\"'\"'"),
        secret.replace('\'', "'\\''"),
        escaped.replace('\'', "\\'"),
        escaped.replace('"', "\\\""),
        url.replace("%2F", "/"),
        url.replace("%20", "+"),
        url.to_lowercase(),
        url,
        hex.concat(),
        hex.concat().to_uppercase(),
        // As ipmitool prints keys.
        hex.join(" "),
    ];
    forms.extend((0..3).map(|before| base64(secret, before)));
    forms.retain(|form| form.len() >= SHORTEST);
    forms.push(secret.to_owned());
    forms
}

fn in_url(secret: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(secret, ENCODED).to_string()
}

/// The base64 form within a longer text (`user:password`). `before` is the number of bytes before the secret, modulo 3.
/// Leaves out the first and last characters, which also depend on the other text.
fn base64(secret: &str, before: usize) -> String {
    let bits: Vec<usize> =
        secret.bytes().flat_map(|byte| (0..8).rev().map(move |bit| usize::from(byte >> bit & 1))).collect();
    // After 1 or 2 bytes of other text, the first 4 or 2 bits of the secret share a character with that text.
    let whole = bits.get([0, 4, 2][before]..).unwrap_or_default().chunks_exact(6);
    whole.map(|six| char::from(BASE64[six.iter().fold(0, |number, bit| number << 1 | bit)])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_has_every_form_that_a_program_may_print() {
        let forms = of("it's /7 \"x\"");
        for form in [
            "it's /7 \"x\"",
            r#"it'"'"'s /7 "x""#,
            r"it'\''s",
            r#"it\'s /7 "x""#,
            r#"it's /7 \"x\""#,
            "it%27s%20%2F7%20%22x%22",
            "it%27s%20/7%20%22x%22",
            "it%27s+%2F7+%22x%22",
            "697427732",
        ] {
            assert!(forms.iter().any(|known| known.contains(form)), "{form}: {forms:?}");
        }
    }

    #[test]
    fn the_list_has_the_base64_form_of_a_password_after_a_user_name() {
        // For example the output of `printf 'admin:hunter2' | base64`.
        for text in ["aHVudGVyMg==", "YWRtaW46aHVudGVyMg==", "cm9vdDpodW50ZXIy", "YWI6aHVudGVyMjo="] {
            assert!(of("hunter2").iter().any(|form| text.contains(form.as_str())), "{text}");
        }
    }
}
