//! Detects table rows that look like totals or units instead of data.
//!
//! Detection is only a guess, since a customer can be named "Total". A suspect row therefore stops
//! the import, unless the user has said whether to take or to skip such rows.

use std::{fmt, io};

/// The maximum number of rows that an error names. An exported report can have a subtotal on every
/// page.
const LISTED_MAX: usize = 10;

/// The words with which spreadsheets label a sum.
const LABELS: [&str; 14] = [
    "total",
    "totals",
    "subtotal",
    "sub-total",
    "sum",
    "summe",
    "gesamt",
    "gesamtergebnis",
    "somme",
    "suma",
    "totaal",
    "totale",
    "итого",
    "合計",
];

/// The values that stand for a missing number.
const MISSING: [&str; 10] = ["", "-", "?", "n/a", "na", "nan", "null", "none", "tbd", "unknown"];

#[derive(Clone, Copy, PartialEq)]
enum CellKind {
    Missing,
    /// A value that has digits and no letters, except in an exponent. Holds the parsed amount,
    /// which is `None` for a date.
    Number(Option<f64>),
    Text,
}

impl CellKind {
    fn of(value: &str) -> Self {
        if MISSING.iter().any(|it| value.eq_ignore_ascii_case(it)) {
            Self::Missing
        } else if value.contains(char::is_numeric) && !value.contains(char::is_alphabetic) {
            Self::Number(amount(value))
        } else if value.contains(char::is_numeric) && value.parse::<f64>().is_ok() {
            Self::Number(value.parse().ok())
        } else {
            Self::Text
        }
    }
}

/// Parses an amount in either notation, `$1,234.50` or `1.234,5 €`. A separator followed by exactly
/// three digits is taken as a thousands separator.
fn amount(value: &str) -> Option<f64> {
    let (whole, fraction) = match value.rsplit_once(['.', ',']) {
        Some((whole, rest)) if rest.matches(char::is_numeric).count() != 3 => (whole, rest),
        _ => (value, "0"),
    };
    let digits = |text: &str| text.replace(|it: char| !it.is_ascii_digit() && it != '-', "");
    format!("{}.{}", digits(whole), digits(fraction)).parse().ok()
}

/// Statistics of one column, excluding the first row and the most recent row.
#[derive(Clone, Copy, Default)]
struct Column {
    numbers: u64,
    texts: u64,
    sum: f64,
}

impl Column {
    fn add(&mut self, cell: CellKind) {
        match cell {
            CellKind::Missing => {}
            CellKind::Number(amount) => {
                self.numbers += 1;
                self.sum += amount.unwrap_or(f64::NAN);
            }
            CellKind::Text => self.texts += 1,
        }
    }

    fn is_summed_by(self, cell: CellKind) -> bool {
        matches!(cell, CellKind::Number(Some(it)) if it != 0.0 && (it - self.sum).abs() < 0.011)
    }

    fn is_numeric(self) -> bool {
        self.numbers > 2 * self.texts
    }
}

/// A row that may not be a job.
#[derive(Clone, Copy)]
pub(super) struct Suspect {
    pub(super) line: u64,
    /// What the row seems to hold.
    kind: &'static str,
}

impl fmt::Display for Suspect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} looks like a row of {}", self.line, self.kind)
    }
}

/// The suspect rows that stop an import.
#[derive(Default)]
pub(super) struct SuspectList {
    /// The first rows, in order.
    listed: Vec<Suspect>,
    count: usize,
}

impl SuspectList {
    pub(super) fn push(&mut self, suspect: Suspect) {
        self.count += 1;
        self.listed.insert(self.listed.partition_point(|it| it.line < suspect.line), suspect);
        self.listed.truncate(LISTED_MAX);
    }

    /// Fails unless the list is empty.
    pub(super) fn check(&self) -> io::Result<()> {
        if self.count == 0 {
            return Ok(());
        }
        let mut rows: Vec<String> = self.listed.iter().map(Suspect::to_string).collect();
        if self.count > LISTED_MAX {
            rows.push(format!("and so on for {} rows in all", self.count));
        }
        Err(io::Error::other(format!(
            "{}; pass --suspect-rows skip to leave such rows out, or --suspect-rows take to import \
             them as jobs",
            rows.join(", ")
        )))
    }
}

/// A row's line number, and the kinds of its values.
type Shape = (u64, Vec<CellKind>);

/// Examines the rows of one table, in bounded memory.
#[derive(Default)]
pub(super) struct SuspectRows {
    first: Option<Shape>,
    /// The most recent row after the first, and whether that row is labelled as a sum. A row is
    /// labelled if one of its values is a word from `LABELS`, or if its only text value starts with
    /// such a word.
    latest: Option<(Shape, bool)>,
    columns: Vec<Column>,
    /// Column statistics since the last row of totals.
    section: Vec<Column>,
    rows: u64,
}

impl SuspectRows {
    /// Takes the values of the next row, and returns the row if it is already known to be suspect.
    pub(super) fn add(&mut self, line: u64, values: &[&str]) -> Option<Suspect> {
        let cells: Vec<CellKind> = values.iter().map(|value| CellKind::of(value.trim())).collect();
        let mut texts = values.iter().zip(&cells).filter(|(_, cell)| **cell == CellKind::Text);
        let only_text = texts.next().filter(|_| texts.next().is_none());
        let only_text = only_text.map_or_default(|(text, _)| text.to_lowercase());
        let is_label = |word: Option<&str>| {
            word.is_some_and(|word| LABELS.contains(&word.trim_end_matches(':')))
        };
        // A label like `North Total` marks totals in any row. A label like `Total Recall` marks
        // totals only in the last row.
        let has_label = values.iter().any(|it| is_label(Some(&it.trim().to_lowercase())));
        let is_subtotal =
            has_label && self.section.iter().zip(&cells).any(|(it, cell)| it.is_summed_by(*cell));
        if is_subtotal || is_label(only_text.split_whitespace().next_back()) {
            self.section.clear();
            return Some(Suspect { line, kind: "totals" });
        }
        self.section.resize(cells.len(), Column::default());
        self.section.iter_mut().zip(&cells).for_each(|(column, cell)| column.add(*cell));
        // Ignore a footer, which has no value in any numeric column, so that the row above it still
        // counts as the last.
        let mut numeric =
            self.columns.iter().zip(&cells).filter(|(it, _)| it.is_numeric()).peekable();
        if numeric.peek().is_some() && numeric.all(|(_, cell)| *cell == CellKind::Missing) {
            return None;
        }
        self.rows += 1;
        if self.first.is_none() {
            self.columns = vec![Column::default(); cells.len()];
            self.first = Some((line, cells));
        } else if let Some(((_, cells), _)) = self
            .latest
            .replace(((line, cells), has_label || is_label(only_text.split_whitespace().next())))
        {
            self.count(&cells);
        }
        None
    }

    fn count(&mut self, cells: &[CellKind]) {
        self.columns.iter_mut().zip(cells).for_each(|(column, cell)| column.add(*cell));
    }

    /// Returns the first row and the last one if they are suspect, which depends on the whole table.
    pub(super) fn finish(mut self) -> impl Iterator<Item = Suspect> {
        let mut totals = None;
        let (first_line, first) = self.first.take().unwrap_or_default();
        if let Some(((line, last), has_label)) = self.latest.take() {
            if has_label || self.is_sum(&first, &last) {
                totals = Some(Suspect { line, kind: "totals" });
            } else {
                self.count(&last);
            }
        }
        let numeric = self.columns.iter().zip(&first).filter(|(column, _)| column.is_numeric());
        let numeric: Vec<CellKind> = numeric.map(|(_, cell)| *cell).collect();
        // A `1` in the first row may be the unit of a ratio, or simply the first id. Count it as a
        // unit only if the row also has at least two units written as text.
        let texts = numeric.iter().filter(|it| **it == CellKind::Text).count();
        let is_unit = |cell: &CellKind| !matches!(cell, CellKind::Number(it) if *it != Some(1.0) || texts < 2);
        // Counts have no unit, so their row of units holds nothing but marks such as `-`.
        let is_unitless = numeric.len() > 1 && first.iter().all(|it| *it == CellKind::Missing);
        let is_units = is_unitless || texts > 0 && numeric.iter().all(is_unit);
        is_units.then_some(Suspect { line: first_line, kind: "units" }).into_iter().chain(totals)
    }

    /// Returns `true` if the row `last` is the sum of the rows above it. Ids such as 1, 2, 3 add up
    /// by chance. In a short table, the last row must therefore also differ from the others by an
    /// empty value or a label.
    fn is_sum(&self, first: &[CellKind], last: &[CellKind]) -> bool {
        let (mut sums, mut others, mut is_irregular) = (0, 0, false);
        for ((mut column, first), last) in self.columns.iter().copied().zip(first).zip(last) {
            if *first != CellKind::Text || !column.is_numeric() {
                column.add(*first);
            }
            match *last {
                cell if column.numbers > 1 && column.is_summed_by(cell) => sums += 1,
                CellKind::Number(_) => others += 1,
                CellKind::Missing => is_irregular |= column.numbers + column.texts == self.rows - 1,
                CellKind::Text => is_irregular |= column.is_numeric(),
            }
        }
        sums > 0 && (is_irregular || others == 0 && self.rows > 3)
    }
}
