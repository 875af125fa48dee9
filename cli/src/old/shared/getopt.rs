//! Parses short options like the C library: bundled (`-lx`), with the argument attached (`-sweb`) or separate (`-s
//! web`). The original commands apply options in the given order, which clap does not report.

/// An option on a command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// An option without an argument.
    Flag(char),
    /// An option with its argument.
    Value(char, String),
    /// An unknown option.
    Unknown(char),
    /// An option without its required argument.
    Missing(char),
    /// Another argument.
    Operand(String),
}

/// Parses the options of `arguments`. `known` lists the letters, with a `:` after each that takes an argument. Like the
/// original, it skips other arguments, and stops at `--`.
pub(crate) fn options(arguments: &[String], known: &str) -> Vec<Found> {
    let found = options_and_operands(arguments, known).into_iter();
    found.filter(|found| !matches!(found, Found::Operand(_))).collect()
}

/// Parses all arguments like [`options`].
pub(crate) fn options_and_operands(arguments: &[String], known: &str) -> Vec<Found> {
    let mut found = Vec::new();
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        if argument == "--" {
            found.extend(arguments.cloned().map(Found::Operand));
            break;
        }
        let Some(bundle) = argument.strip_prefix('-').filter(|bundle| !bundle.is_empty()) else {
            found.push(Found::Operand(argument.clone()));
            continue;
        };
        for (at, letter) in bundle.char_indices() {
            let place = if letter == ':' { None } else { known.find(letter) };
            let Some(place) = place else {
                found.push(Found::Unknown(letter));
                continue;
            };
            if !known[place + letter.len_utf8()..].starts_with(':') {
                found.push(Found::Flag(letter));
                continue;
            }
            let attached = &bundle[at + letter.len_utf8()..];
            let value = if attached.is_empty() { arguments.next().cloned() } else { Some(attached.to_owned()) };
            found.push(value.map_or(Found::Missing(letter), |value| Found::Value(letter, value)));
            break;
        }
    }
    found
}

/// The C library's message for an invalid option; none if the option is valid.
pub(crate) fn complaint(command: &str, found: &Found) -> Option<String> {
    match found {
        Found::Unknown(letter) => Some(format!("{command}: invalid option -- '{letter}'")),
        Found::Missing(letter) => Some(format!("{command}: option requires an argument -- '{letter}'")),
        Found::Flag(_) | Found::Value(..) | Found::Operand(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Vec<Found> {
        let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        options(&arguments, "fIlvxQi:m:s:h?")
    }

    #[test]
    fn options_may_be_bundled_and_their_arguments_attached() {
        let web = || Found::Value('s', "web".to_owned());
        assert_eq!(read("-l -x"), [Found::Flag('l'), Found::Flag('x')]);
        assert_eq!(read("-lx"), [Found::Flag('l'), Found::Flag('x')]);
        assert_eq!(read("-s web"), [web()]);
        assert_eq!(read("-lsweb -x"), [Found::Flag('l'), web(), Found::Flag('x')]);
        assert_eq!(read("stray -? -- -x"), [Found::Flag('?')]);
    }

    #[test]
    fn invalid_options_are_reported() {
        assert_eq!(read("-zé"), [Found::Unknown('z'), Found::Unknown('é')]);
        assert_eq!(read("-s"), [Found::Missing('s')]);
        assert_eq!(read("-:"), [Found::Unknown(':')]);
        assert_eq!(complaint("clustat", &Found::Unknown('z')).unwrap(), "clustat: invalid option -- 'z'");
    }
}
