//! Collects findings while a file is read.
//!
//! Besides errors, warnings and hints there are *mistakes*: errors that older versions of Belay did not detect. All
//! hosts must agree on whether a file is valid, and the active configuration must stay readable after an upgrade. So a
//! mistake is recorded as a warning, and `Reading::refuse_new_mistakes` turns it into an error only if a change
//! introduces it.

use crate::diagnostic::{Diagnostic, Severity};
use crate::source::Source;
use crate::suggest;
use belay_proto::{Protocol, ServiceName, value};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Further findings are only counted, because a file of a million unknown elements must not fill the memory.
const FINDINGS_MAX: usize = 1000;

/// The findings so far.
pub(super) struct Findings<'s> {
    source: &'s Source,
    kept: Vec<Diagnostic>,
    errors: usize,
    dropped: usize,
    /// For each message of [`Self::once`], the number of places to which it applies.
    counts: BTreeMap<String, usize>,
    /// The oldest protocol whose hosts read the file in the same way.
    pub(super) protocol: Protocol,
    /// The protocol of the cluster that reads the file.
    pub(super) in_force: Protocol,
    /// Within [`Self::of_service`]: the service, and its first error.
    service: Option<(ServiceName, Option<String>)>,
    /// Set while an attribute is read that released versions ignore, so that its errors become
    /// [mistakes](Self::mistake).
    pub(super) is_lenient: bool,
    /// The positions and messages already reported for resource groups. A definition is read once for each `ref` to it,
    /// which would otherwise repeat its findings.
    reported: BTreeSet<(usize, String)>,
}

/// A new finding, to add advice to.
pub(super) struct Finding<'f>(Option<&'f mut Diagnostic>);

impl Finding<'_> {
    /// Marks it for [`crate::Reading::refuse_new_unknown_names`].
    pub(super) fn mark_unknown(&mut self, element: &str, name: &str) {
        if let Some(finding) = &mut self.0 {
            finding.unknown = Some((element.to_owned(), name.to_owned()));
        }
    }

    /// Adds advice, unless the text is empty.
    pub(super) fn help(self, text: impl Into<String>) {
        if let Some(finding) = self.0 {
            finding.help = Some(text.into()).filter(|text| !text.is_empty());
        }
    }
}

impl<'s> Findings<'s> {
    pub(super) fn new(source: &'s Source) -> Self {
        let (kept, counts) = (Vec::new(), BTreeMap::new());
        Self {
            source,
            kept,
            errors: 0,
            dropped: 0,
            counts,
            protocol: Protocol::FIRST,
            in_force: Protocol::NEWEST,
            service: None,
            is_lenient: false,
            reported: BTreeSet::new(),
        }
    }

    /// Reads a part of a `<service>`, and also returns the first error in it, which becomes the service's flaw.
    ///
    /// Older versions of Belay accepted any `<service>`, so these errors are recorded as [mistakes](Self::mistake).
    pub(super) fn of_service<T>(
        &mut self,
        name: &ServiceName,
        read: impl FnOnce(&mut Self) -> T,
    ) -> (T, Option<String>) {
        self.service = Some((name.clone(), None));
        let result = read(self);
        (result, self.service.take().and_then(|(_, flaw)| flaw))
    }

    /// Records that hosts with an older protocol would refuse the file, or read it differently.
    pub(super) fn require_protocol(&mut self, protocol: Protocol) {
        self.protocol = self.protocol.max(protocol);
    }

    /// Adds an error, which refuses the configuration. Within `of_service`, or with `is_lenient`, it becomes a mistake.
    pub(super) fn error(&mut self, at: Range<usize>, message: impl Into<String>) -> Finding<'_> {
        let message = message.into();
        if let Some((name, flaw)) = &mut self.service {
            let named = format!("{name} cannot start: {message}");
            flaw.get_or_insert(message);
            return self.mistake(at, named);
        }
        if self.is_lenient {
            return self.mistake(at, message);
        }
        self.errors += 1;
        self.push(Severity::Error, at, message)
    }

    /// Adds a warning: the configuration may not mean what its author expects.
    pub(super) fn warning(&mut self, at: Range<usize>, message: impl Into<String>) -> Finding<'_> {
        self.push(Severity::Warning, at, message.into())
    }

    /// Adds an error that older versions of Belay did not report. It stays a warning until
    /// [`crate::Reading::refuse_new_mistakes`].
    pub(super) fn mistake(&mut self, at: Range<usize>, message: impl Into<String>) -> Finding<'_> {
        // Mistakes have a higher limit, so that hints about thousands of VMs cannot push one out and let it pass.
        if self.kept.len() >= 2 * FINDINGS_MAX {
            return self.warning(at, message);
        }
        self.keep(Severity::Warning, true, at, message.into())
    }

    /// Adds a warning for the first of several places with the same message, and counts the others.
    pub(super) fn once(&mut self, at: Range<usize>, message: String) -> Finding<'_> {
        if let Some(count) = self.counts.get_mut(&message) {
            *count += 1;
            return Finding(None);
        }
        if self.kept.len() < FINDINGS_MAX {
            self.counts.insert(message.clone(), 1);
        }
        self.warning(at, message)
    }

    /// Adds a warning about an unknown name. Without advice, repeated occurrences are merged into one warning.
    pub(super) fn unknown(
        &mut self,
        at: Range<usize>,
        (element, name): (&str, &str),
        message: String,
        help: Option<String>,
    ) {
        let mut finding = if help.is_some() { self.warning(at, message) } else { self.once(at, message) };
        finding.mark_unknown(element, name);
        finding.help(help.unwrap_or_default());
    }

    /// Adds a hint.
    pub(super) fn info(&mut self, at: Range<usize>, message: impl Into<String>) -> Finding<'_> {
        self.push(Severity::Info, at, message.into())
    }

    pub(super) fn any_error(&self) -> bool {
        self.errors > 0
    }

    /// The known name nearest to a wrong one. None after [`FINDINGS_MAX`] findings, so that a file of a million wrong
    /// names does not take long.
    pub(super) fn near<'k>(&self, written: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
        if self.kept.len() >= FINDINGS_MAX {
            None
        } else {
            suggest::nearest(written, known.into_iter().take(FINDINGS_MAX))
        }
    }

    /// The advice for a name that does not exist: the nearest known one, or else this text.
    pub(super) fn meant<'k>(&self, written: &str, known: impl IntoIterator<Item = &'k str>, otherwise: &str) -> String {
        self.near(written, known).map_or_else(|| otherwise.to_owned(), |near| format!("did you mean '{near}'?"))
    }

    /// The line of a byte, for messages that refer to another place.
    pub(super) fn line(&self, offset: usize) -> usize {
        self.source.line(offset)
    }

    fn push(&mut self, severity: Severity, span: Range<usize>, message: String) -> Finding<'_> {
        // Always keep the first error: it says why the file is refused.
        if self.kept.len() >= FINDINGS_MAX && !(severity == Severity::Error && self.errors == 1) {
            self.dropped += 1;
            return Finding(None);
        }
        self.keep(severity, false, span, message)
    }

    fn keep(&mut self, severity: Severity, mistake: bool, span: Range<usize>, message: String) -> Finding<'_> {
        if self.service.is_some() && !self.reported.insert((span.start, message.clone())) {
            return Finding(None);
        }
        let file = self.source.file.clone();
        self.kept.push(Diagnostic {
            severity,
            message,
            mistake,
            unknown: None,
            help: None,
            file,
            span,
            line: 0,
            column: 0,
        });
        Finding(self.kept.last_mut())
    }

    /// All findings in the order of the file, with lines and columns.
    pub(super) fn finish(mut self, text: &str) -> Vec<Diagnostic> {
        if self.dropped > 0 {
            let end = self.source.len();
            let message = format!("{} more findings are not listed", self.dropped);
            self.keep(Severity::Warning, false, end..end, message);
        }
        for finding in &mut self.kept {
            match self.counts.get(&finding.message) {
                None | Some(1) => {}
                Some(2) => finding.message.push_str(" (here and in another place)"),
                Some(count) => finding.message.push_str(&format!(" (here and in {} other places)", count - 1)),
            }
        }
        self.kept.sort_by_key(|finding| (finding.span.start, finding.severity));
        // Compute each column from the previous finding. Counting from the start of the line would take quadratic time
        // in a file that is one long line.
        let mut last = (0, 1, 1);
        for finding in &mut self.kept {
            let (before, line, column) = last;
            let at = finding.span.start;
            (finding.line, finding.column) = if self.source.line(at) == line {
                (line, column + text.get(before..at).map_or(0, |between| between.chars().count()))
            } else {
                self.source.position(text, at)
            };
            last = (at, finding.line, finding.column);
        }
        self.kept
    }
}

/// Quotes a value for a message, on one line and with limited length. Invisible characters are made visible.
pub(super) fn quoted(value: &str) -> String {
    const LONGEST: usize = 60;
    let begin = value::visible(&value.chars().take(LONGEST).collect::<String>());
    let mut text = begin.replace(char::is_control, "\u{fffd}");
    if value.chars().nth(LONGEST).is_some() {
        text.push('…');
    }
    format!("'{text}'")
}

/// Like `quoted`, but without the quotes, for the name of an element.
pub(super) fn unquoted(name: &str) -> String {
    quoted(name).trim_matches('\'').to_owned()
}
