//! The text of a file: finds lines and columns, and cuts the excerpt for a finding.

use crate::secret;
use miette::{MietteError, MietteSpanContents, SourceCode, SourceSpan, SpanContents};
use roxmltree::TextPos;
use std::ops::Range;
use std::sync::Arc;

/// Longer lines are shown in part. Otherwise a file without line breaks would be printed completely for each finding.
const LINE_BYTES_SHOWN: usize = 300;

/// A named text with its secrets overwritten, and an index of its lines.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) file: Arc<str>,
    shown: String,
    line_starts: Vec<usize>,
}

impl Source {
    pub(crate) fn new(file: &str, text: &str) -> Self {
        let shown = secret::mask(text);
        let starts = std::iter::once(0).chain(shown.match_indices('\n').map(|(at, _)| at + 1)).collect();
        Self { file: file.into(), shown, line_starts: starts }
    }

    /// Overwrites further values that may be secret.
    pub(crate) fn hide(&mut self, values: impl IntoIterator<Item = Range<usize>>) {
        for value in values {
            if let Some(hidden) = self.shown.get(value.clone()).map(|text| secret::asterisks(text, |length| length)) {
                self.shown.replace_range(value, &hidden);
            }
        }
    }

    /// The text's length in bytes.
    pub(crate) fn len(&self) -> usize {
        self.shown.len()
    }

    /// The line of a byte, counted from 1.
    pub(crate) fn line(&self, offset: usize) -> usize {
        self.line_starts.partition_point(|start| *start <= offset)
    }

    /// The line and column of a byte, both counted from 1. The column counts characters of the original text.
    pub(crate) fn position(&self, original: &str, offset: usize) -> (usize, usize) {
        let line = self.line(offset);
        let start = self.line_starts.get(line - 1).copied().unwrap_or(0);
        let before = original.get(start..offset).unwrap_or("");
        (line, before.chars().count() + 1)
    }

    /// The bytes of a span's lines and of the given number of lines around it. Of very long lines, only the part near
    /// the span.
    fn excerpt(&self, span: &Range<usize>, before: usize, after: usize) -> Range<usize> {
        let first = (self.line(span.start) - 1).saturating_sub(before);
        let last = (self.line(span.end.max(span.start)) - 1).saturating_add(after).min(self.line_starts.len() - 1);
        let start = self.line_starts[first];
        let end = self.line_starts.get(last + 1).copied().unwrap_or(self.shown.len());
        let near = self.floor(span.start.saturating_sub(LINE_BYTES_SHOWN))
            ..self.floor(span.end.saturating_add(LINE_BYTES_SHOWN));
        if end - start > (span.len() + 2 * LINE_BYTES_SHOWN) {
            start.max(near.start)..end.min(near.end)
        } else {
            start..end
        }
    }

    /// The last start of a character at or before `offset`.
    fn floor(&self, offset: usize) -> usize {
        let mut at = offset.min(self.shown.len());
        while !self.shown.is_char_boundary(at) {
            at -= 1;
        }
        at
    }

    /// The part of a span to underline: within its first line and not too long.
    pub(crate) fn underlined(&self, span: &Range<usize>) -> Range<usize> {
        let start = self.floor(span.start);
        let end = self.floor(span.end.min(start.saturating_add(LINE_BYTES_SHOWN))).max(start);
        let line = self.shown[start..end].find('\n').map_or(end, |at| start + at);
        start..line
    }
}

/// The byte at a position that the XML parser reports; the end of the text if there is none.
pub(crate) fn offset(text: &str, at: TextPos) -> usize {
    let start: usize = text.split_inclusive('\n').take((at.row as usize).saturating_sub(1)).map(str::len).sum();
    text[start..]
        .char_indices()
        .nth((at.col as usize).saturating_sub(1))
        .map_or(text.len(), |(column, _)| start + column)
}

impl SourceCode for Source {
    fn read_span<'a>(
        &'a self,
        span: &SourceSpan,
        context_lines_before: usize,
        context_lines_after: usize,
    ) -> Result<Box<dyn SpanContents<'a> + 'a>, MietteError> {
        let wanted = span.offset()..span.offset().saturating_add(span.len());
        if wanted.end > self.shown.len() {
            return Err(MietteError::OutOfBounds);
        }
        // Without context lines, miette expects the position of the span itself.
        let bare = context_lines_before == 0 && context_lines_after == 0;
        let range = if bare { wanted } else { self.excerpt(&wanted, context_lines_before, context_lines_after) };
        let (line, column) = self.position(&self.shown, range.start);
        let lines = self.line(range.end) - line;
        Ok(Box::new(MietteSpanContents::new_named(
            self.file.to_string(),
            &self.shown.as_bytes()[range.clone()],
            range.into(),
            line - 1,
            column - 1,
            lines,
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_have_a_line_and_a_column_in_characters() {
        let text = "ab\näöx\n";
        let source = Source::new("f", text);
        for (offset, position) in [(0, (1, 1)), (2, (1, 3)), (3, (2, 1)), (7, (2, 3)), (8, (2, 4)), (9, (3, 1))] {
            assert_eq!(source.position(text, offset), position, "byte {offset}");
            assert_eq!(super::offset(text, TextPos::new(position.0 as u32, position.1 as u32)), offset, "{position:?}");
        }
    }

    #[test]
    fn a_file_without_line_breaks_is_shown_in_part() {
        let text = "ä".repeat(100_000);
        let source = Source::new("f", &text);
        let shown = source.excerpt(&(50_000..50_002), 1, 1);
        assert!(shown.len() <= 2 * LINE_BYTES_SHOWN + 4 && shown.contains(&50_000));
        assert!(source.shown.is_char_boundary(shown.start) && source.shown.is_char_boundary(shown.end));
    }
}
