//! Copies a snapshot without its secrets: passwords in the configuration, VM definitions, the local state of VMs, and
//! the key of the heartbeats.
//!
//! It makes a single pass over the JSON text, because a parsed tree of values would take ten times as much memory. It
//! descends only into the objects on the paths to secrets, and copies everything else verbatim.

use super::SnapshotError;
use crate::state::definitions::Definitions;
use crate::state::local_state::AllLocalState;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

/// The copy of a snapshot without secrets.
pub(super) fn remove(snapshot: &str) -> Result<String, SnapshotError> {
    let mut copier = Copier { rest: snapshot, path: Vec::new(), copy: String::new(), found_config: false };
    copier.value()?;
    // Do not return a text whose configuration was not found: it may contain passwords.
    if copier.found_config { Ok(copier.copy) } else { Err(malformed("it has no configuration")) }
}

fn malformed(why: impl ToString) -> SnapshotError {
    SnapshotError::Malformed(why.to_string())
}

struct Copier<'a> {
    /// The input that remains. It must be compact JSON, without whitespace between tokens.
    rest: &'a str,
    /// The keys of the objects around the next value.
    path: Vec<&'a str>,
    copy: String,
    found_config: bool,
}

impl<'a> Copier<'a> {
    fn value(&mut self) -> Result<(), SnapshotError> {
        match self.path[..] {
            ["state", "context", "config_text"] => {
                self.found_config = true;
                let (text, _) = self.read::<String>()?;
                let cleared = if text.is_empty() { Ok(text) } else { belay_config::without_secrets(&text) };
                self.write(&cleared.map_err(|error| SnapshotError::Config(error.to_string()))?)
            }
            // Definitions can contain passwords too, and a simulation starts no VM.
            ["state", "definitions"] => self.replace(&Definitions::default()),
            // An empty text still says that the VM runs with an older definition.
            ["state", "services", "records", _, "started_with"] => {
                let (text, _) = self.read::<Option<IgnoredAny>>()?;
                self.write(&text.map(|_| ""))
            }
            // The state of a TPM contains keys.
            ["state", "belongings"] => self.replace(&AllLocalState::default()),
            ["state", "context", "witnesses", "key" | "vote"] => self.replace(&()),
            []
            | ["state"]
            | ["state", "context", "witnesses"]
            | ["state", "context" | "services"]
            | ["state", "services", "records"]
            | ["state", "services", "records", _] => self.object(),
            _ => self.pass().map(drop),
        }
    }

    fn object(&mut self) -> Result<(), SnapshotError> {
        self.expect('{')?;
        while !self.copy_if_next('}') {
            self.copy_if_next(',');
            let key = self.pass()?.trim_matches('"');
            self.expect(':')?;
            self.path.push(key);
            self.value()?;
            self.path.pop();
        }
        Ok(())
    }

    /// Copies this character if it comes next.
    fn copy_if_next(&mut self, sign: char) -> bool {
        let Some(rest) = self.rest.strip_prefix(sign) else { return false };
        self.rest = rest;
        self.copy.push(sign);
        true
    }

    fn expect(&mut self, sign: char) -> Result<(), SnapshotError> {
        if self.copy_if_next(sign) { Ok(()) } else { Err(malformed(format!("a {sign} is missing"))) }
    }

    /// Copies the next value, and returns its text.
    fn pass(&mut self) -> Result<&'a str, SnapshotError> {
        let (IgnoredAny, text) = self.read()?;
        self.copy.push_str(text);
        Ok(text)
    }

    fn replace(&mut self, with: &impl Serialize) -> Result<(), SnapshotError> {
        self.read::<IgnoredAny>()?;
        self.write(with)
    }

    /// The next value, and its text.
    fn read<T: Deserialize<'a>>(&mut self) -> Result<(T, &'a str), SnapshotError> {
        // A key with leading whitespace would match none of the paths, and its secret value would be copied.
        if self.rest.starts_with(char::is_whitespace) {
            return Err(malformed("it has spaces between values"));
        }
        let mut values = serde_json::Deserializer::from_str(self.rest).into_iter();
        let value = values.next().and_then(Result::ok);
        let read = value.zip(self.rest.split_at_checked(values.byte_offset()));
        // The error of the parser could quote a secret.
        let (value, (text, rest)) = read.ok_or_else(|| malformed("a value is not readable"))?;
        self.rest = rest;
        Ok((value, text))
    }

    fn write(&mut self, value: &impl Serialize) -> Result<(), SnapshotError> {
        self.copy.push_str(&serde_json::to_string(value).map_err(malformed)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SNAPSHOT: &str = concat!(
        r#"{"protocol":9,"state":{"term":1,"context":{"config_text":"<cluster><!--secret--></cluster>","witnesses":{"key":"secret","vote":{"key":"secret"}}},"#,
        r#""services":{"records":{"vm:\"ä":{"started_with":"secret","home":null},"vm:b":{}},"retired":0},"#,
        r#""definitions":{"records":{"vm:b":{"text":"secret"}}},"belongings":{"vm:b":"secret"},"checks":[1,{"a":"}"}]}}"#
    );

    #[test]
    fn the_copy_lacks_the_secrets_and_has_all_else() {
        let copy = remove(SNAPSHOT).unwrap();
        assert!(!copy.contains("secret"), "{copy}");
        assert!(copy.contains(r#""records":{"vm:\"ä":{"started_with":"","home":null},"vm:b":{}},"retired":0}"#));
        assert!(copy.ends_with(r#""checks":[1,{"a":"}"}]}}"#), "{copy}");
        assert!(serde_json::from_str::<IgnoredAny>(&copy).is_ok());
    }

    #[test]
    fn a_text_of_another_form_gives_no_copy() {
        let cut = SNAPSHOT.char_indices().map(|(end, _)| SNAPSHOT[..end].to_owned());
        let changed = [SNAPSHOT.replace("config_text", "conf"), SNAPSHOT.replace(r#","defin"#, r#", "defin"#)];
        for text in cut.chain(changed) {
            assert!(remove(&text).is_err(), "{text}");
        }
    }
}
