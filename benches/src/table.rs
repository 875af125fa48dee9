//! The table of results: `what | measured | budget | ratio`.

use crate::sample::{Sample, short};
use std::time::Duration;

/// The rows so far. Each is printed at once, since all benchmarks together take minutes.
#[derive(Debug, Default)]
pub struct Table {
    rows: Vec<[String; 4]>,
}

const HEAD: [&str; 4] = ["what", "measured (min / median / max)", "budget", "median / budget"];

impl Table {
    /// An empty table.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether it has no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Adds a duration, with or without a budget.
    pub fn time(&mut self, what: &str, sample: &Sample, budget: Option<Duration>) {
        let ratio = budget.map(|budget| sample.median().as_secs_f64() / budget.as_secs_f64());
        self.row(what, sample.to_string(), budget.map(short), ratio);
    }

    /// Adds another number.
    pub fn number(&mut self, what: &str, value: f64, unit: &str, budget: Option<f64>) {
        let shown = |value: f64| format!("{value:.2} {unit}");
        self.row(what, shown(value), budget.map(shown), budget.map(|budget| value / budget));
    }

    fn row(&mut self, what: &str, measured: String, budget: Option<String>, ratio: Option<f64>) {
        eprintln!("  {what}: {measured}");
        let none = || "–".to_owned();
        let ratio = ratio.map_or_else(none, |ratio| format!("{ratio:.2}{}", if ratio > 1.0 { "  OVER" } else { "" }));
        self.rows.push([what.to_owned(), measured, budget.unwrap_or_else(none), ratio]);
    }

    /// The table as Markdown with aligned columns.
    #[must_use]
    pub fn text(&self) -> String {
        markdown(&HEAD.map(str::to_owned), &self.rows)
    }
}

/// Any table as Markdown with aligned columns.
pub(crate) fn markdown(head: &[String], rows: &[impl AsRef<[String]>]) -> String {
    let rows = || rows.iter().map(AsRef::as_ref);
    let mut widths = vec![0; head.len()];
    for row in std::iter::once(head).chain(rows()) {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let line = |cells: &[String]| {
        let padded: Vec<String> = cells.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        format!("| {} |\n", padded.join(" | "))
    };
    let rule: Vec<String> = widths.iter().map(|width| "-".repeat(*width)).collect();
    [head, &rule].into_iter().chain(rows()).map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_value_over_its_budget_is_marked() {
        let mut table = Table::new();
        table.number("memory", 70.0, "MiB", Some(64.0));
        table.number("noise", 3.0, "%", None);
        let text = table.text();
        assert!(text.contains("70.00 MiB") && text.contains("1.09  OVER"), "{text}");
        assert!(text.lines().last().is_some_and(|line| line.trim_end_matches([' ', '|']).ends_with('–')), "{text}");
    }
}
