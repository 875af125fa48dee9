//! Finds secret attributes, and hides their values in a configuration's text.
//!
//! `fencedevice` lines have the passwords of the hosts' power switches. They must not appear in a log, a terminal or a
//! bug report, but a finding shows the line that it is about. So the text for findings has asterisks in place of each
//! secret value, byte for byte, which keeps all positions.

pub use belay_proto::text::is_secret;
use roxmltree::{Attribute, Node};
use std::fmt;
use std::ops::Range;

/// Whether the attribute of this element must never be shown. Fence agents have secret tokens. That of `totem` is a time.
pub(crate) fn is_secret_of(element: &str, attribute: &str) -> bool {
    is_secret(attribute) && (element, attribute) != ("totem", "token")
}

/// The positions of the secrets in the value of an attribute, in their order: all of it, or the values of options in it, as in
/// `options="user=a,password=b"`. Passwords in URIs are not among them.
pub(crate) fn parts(element: Node<'_, '_>, attribute: Attribute<'_, '_>) -> Vec<Range<usize>> {
    let (kind, name, text) = (element.tag_name().name(), attribute.name(), attribute.value());
    let is_value = (kind, name) == ("parameter", "value");
    let label = if is_value { element.attribute("name") } else { Some(name) };
    if label.is_none_or(|label| is_secret_of(kind, label.trim())) {
        return std::iter::once(0..text.len()).collect();
    }
    if !is_value && !name.ends_with("options") {
        return Vec::new();
    }
    let mut parts: Vec<Range<usize>> = Vec::new();
    for (at, _) in text.match_indices('=') {
        let is_inside = parts.last().is_some_and(|last| at < last.end);
        if !is_inside && text[..at].rsplit(|c| !is_name(c)).next().is_some_and(is_secret) {
            parts.push(at + 1..at + 1 + option_length(&text[at + 1..], label == Some("options")));
        }
    }
    parts
}

/// The length of an option's value. Among options of `mount` it ends at a comma, and two commas stand for one in the value.
/// Otherwise it ends at a blank. Neither counts between quotes.
fn option_length(text: &str, has_commas: bool) -> usize {
    let (mut chars, mut quote) = (text.char_indices().peekable(), None);
    while let Some((at, c)) = chars.next() {
        match c {
            _ if quote.is_some() => quote = quote.filter(|quote| *quote != c),
            '"' | '\'' => quote = Some(c),
            ',' if has_commas && chars.next_if(|(_, next)| *next == ',').is_none() => return at,
            ' ' if !has_commas => return at,
            _ => {}
        }
    }
    text.len()
}

/// Whether the `<parameter` before this text may have a secret value. It has none only if it has one name, which is harmless.
fn is_secret_parameter(after: &str) -> bool {
    let tag = after.split('<').next().unwrap_or(after);
    let mut names = tag.match_indices("name").filter_map(|(at, word)| {
        let value = tag[at + word.len()..].trim_start().strip_prefix('=')?.trim_start();
        value.strip_prefix(['"', '\''])?.split(['"', '\'']).next()
    });
    names.next().is_none_or(is_secret) || names.next().is_some()
}

/// The debug output of a fence agent's arguments, with asterisks in place of secrets.
pub(crate) struct Masked<'a>(pub(crate) &'a [(String, String)]);

impl fmt::Debug for Masked<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |(key, value): &'_ (String, String)| {
            (key.clone(), if is_secret(key) { "***".to_owned() } else { value.clone() })
        };
        f.debug_list().entries(self.0.iter().map(shown)).finish()
    }
}

/// Returns the text with all secret values and control characters overwritten in place. Keeps line breaks and tabs.
///
/// The text may not be well-formed. A missing quote could make a stricter scanner miss a password, so in doubt this one
/// hides the rest of the line.
#[must_use]
pub fn mask(text: &str) -> String {
    let text = mask_uris(text);
    let mut shown = String::with_capacity(text.len());
    let mut rest = text.as_str();
    let (mut element, mut hides_value) = ("", false);
    while let Some(at) = rest.find(is_name) {
        let length = rest[at..].find(|c| !is_name(c)).unwrap_or(rest.len() - at);
        let (before, name, after) = (&rest[..at], &rest[at..at + length], &rest[at + length..]);
        before.chars().for_each(|c| push_visible(&mut shown, c));
        shown.push_str(name);
        rest = after;
        if before.ends_with('<') {
            element = name;
            hides_value = name == "parameter" && is_secret_parameter(after);
        }
        let opened = after.trim_start().starts_with(['=', '"', '\'']);
        if opened && (is_secret_of(element, name) || hides_value && name == "value") {
            let (head, value) = after.split_at(value_start(after));
            let (value, tail) = value.split_at(value_length(value));
            shown.push_str(head);
            value.chars().for_each(|c| push_asterisks(&mut shown, c));
            rest = tail;
        }
    }
    rest.chars().for_each(|c| push_visible(&mut shown, c));
    shown
}

/// The positions of the passwords in URIs: `qemu+ssh://root:PASSWORD@node2/system`. People do not escape a `/` or `@` in
/// one, so it reaches to the last `@` of the word.
pub(crate) fn uri_passwords(text: &str) -> impl Iterator<Item = Range<usize>> {
    let mut end_of_last = 0;
    text.match_indices("://").filter_map(move |(at, separator)| {
        let start = at + separator.len();
        if start < end_of_last {
            return None;
        }
        let rest = text[start..].split(|c: char| c.is_whitespace() || matches!(c, '"' | '<' | '>')).next()?;
        end_of_last = start + rest.len();
        let (user, password) = rest.rsplit_once('@')?.0.split_once(':')?;
        let from = start + user.len() + 1;
        (!user.contains(['/', '['])).then_some(from..from + password.len())
    })
}

/// The URI without a password. libvirt uses none, and would repeat it in errors that all users can read.
#[must_use]
pub fn without_password(uri: &str) -> String {
    let password = uri_passwords(uri).next();
    password.map_or_else(|| uri.to_owned(), |password| [&uri[..password.start - 1], &uri[password.end..]].concat())
}

/// Returns the text with the passwords in URIs overwritten in place.
pub(crate) fn mask_uris(text: &str) -> String {
    let mut shown = text.to_owned();
    uri_passwords(text).for_each(|password| shown.replace_range(password.clone(), &"*".repeat(password.len())));
    shown
}

fn is_name(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '-' | '.' | ':')
}

/// Replaces control characters, because a terminal would obey them.
fn push_visible(shown: &mut String, c: char) {
    if c.is_control() && !matches!(c, '\n' | '\r' | '\t') {
        shown.push_str(&".".repeat(c.len_utf8()));
    } else {
        shown.push(c);
    }
}

fn push_asterisks(shown: &mut String, c: char) {
    match c {
        '\n' | '\r' => shown.push(c),
        _ => shown.push_str(&"*".repeat(c.len_utf8())),
    }
}

/// The start of the value after an attribute's name: after `=`, blanks and the opening quote, if present.
fn value_start(after: &str) -> usize {
    let value = after.trim_start();
    let value = value.strip_prefix('=').unwrap_or(value).trim_start();
    after.len() - value.len()
}

/// The length of the value in bytes, with its quotes. If neither an attribute nor the tag's end follows, it reaches to
/// the end of the line.
fn value_length(value: &str) -> usize {
    let first = value.chars().next();
    let closed = match first {
        Some(quote @ ('"' | '\'')) => value[1..].find(quote).map(|end| end + 2),
        _ => value.find(|c: char| c.is_whitespace() || c == '>' || c == '<'),
    };
    let end = closed.unwrap_or(value.len());
    if continues_as_markup(&value[end..]) {
        return end;
    }
    value[end..].find('\n').map_or(value.len(), |line| end + line)
}

/// Whether well-formed XML may have this after an attribute's value.
fn continues_as_markup(after: &str) -> bool {
    let next = after.trim_start();
    let ends = next.is_empty() || [">", "/>", "?>", "-->"].iter().any(|end| next.starts_with(end));
    let name = next.find(|c| !is_name(c)).unwrap_or(next.len());
    let another = name > 0 && next.len() != after.len() && next[name..].trim_start().starts_with('=');
    ends || another
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn passwords_are_secrets_and_the_scripts_that_print_them_are_not() {
        for secret in ["passwd", "password", "snmp_priv_passwd", "PASSWD", "community", "hexadecimal_kg", "secret_key"]
        {
            assert!(is_secret(secret), "{secret}");
        }
        for open in ["passwd_script", "password_script", "snmp_priv_passwd_script", "login", "ipaddr", "identity_file"]
        {
            assert!(!is_secret(open), "{open}");
        }
    }

    #[test]
    fn secret_values_are_overwritten_in_place() {
        for (text, shown) in [
            (r#"<d login="a" passwd="s3cret" port="1"/>"#, r#"<d login="a" passwd=******** port="1"/>"#),
            ("<d passwd = 's3' />", "<d passwd = **** />"),
            (r#"<!-- passwd="old" -->"#, r#"<!-- passwd=***** -->"#),
            (r#"<d passwd_script="/bin/p"/>"#, r#"<d passwd_script="/bin/p"/>"#),
            (
                r#"<rm uri="qemu+ssh://root:s3/c@t@%s:22/system"/>"#,
                r#"<rm uri="qemu+ssh://root:******@%s:22/system"/>"#,
            ),
            ("to http://:pä@a and ssh://root@b:22/c", "to http://:***@a and ssh://root@b:22/c"),
            ("a passwd is a word", "a passwd is a word"),
            (r#"<totem token="1000"/><d token="s3"/>"#, r#"<totem token="1000"/><d token=****/>"#),
        ] {
            assert_eq!(mask(text), shown);
        }
    }

    #[test]
    fn a_missing_quote_does_not_reveal_a_password() {
        for text in [
            r#"<d passwd="s3"cret" port="1"/>"#,
            r#"<d passwd="s3 "cret" more" port="1"/>"#,
            r#"<d passwd=s3 cret" port="1"/>"#,
            r#"<d passwd "s3cret" port="1"/>"#,
            r#"<d passwd="s3cret"#,
            r#"<d passwd="s3<cret" port="1"/>"#,
        ] {
            let shown = mask(text);
            assert!(!shown.contains("cret") && !shown.contains("more"), "{shown}");
        }
    }

    #[test]
    fn control_characters_are_not_shown() {
        assert_eq!(mask("a\u{1b}[2Jb\tc\nd\u{85}"), "a.[2Jb\tc\nd..");
    }

    proptest! {
        #[test]
        fn masking_keeps_every_position(text in r#"(?s)([ -~\n]|passwd ?=|://|["'äß<>]){0,60}"#) {
            let shown = mask(&text);
            prop_assert_eq!(shown.len(), text.len());
            let lines = |t: &str| t.match_indices('\n').map(|(at, _)| at).collect::<Vec<_>>();
            prop_assert_eq!(lines(&shown), lines(&text));
        }
    }
}
