//! Converts the rows of a CSV file to records. A row's arguments are an object with one string per
//! column.
//!
//! Values are never interpreted: `007`, `1,5` and `01/02/2030` have no single meaning as numbers or
//! dates. Any malformed row rejects the whole file. Rows have no job ids, so a partly imported file could
//! not be imported again without duplicates.

use std::collections::HashSet;
use std::io::{self, BufRead};

use serde_json::Value;

use super::lines::is_line_end;
use super::record::RecordLocation;
use super::rows::{CsvRow, CsvRows, invalid};
use super::spool::Spool;
use super::suspects::{Suspect, SuspectList, SuspectRows};
use crate::cli::jobs::args::SuspectRowAction;

/// The delimiters that are detected. Of those that fit equally well, the last is chosen, because a
/// comma is the most likely to occur within values.
pub(super) const DELIMITERS: [u8; 4] = *b"|,;\t";

/// The delimiter of a table, and the position of its header.
pub(super) struct CsvLayout {
    delimiter: u8,
    header_line: u64,
    /// Another line that could be the header. If there is one, the file is rejected.
    other_header_line: Option<u64>,
    /// Whether a title or comments precede the header.
    has_title: bool,
    /// Whether to accept the header even if its names look like data.
    trusts_header: bool,
    /// Whether the sample is clearly a table, whatever the file's name. This holds if the sample
    /// has several columns and a row that matches the header.
    pub(super) is_evident: bool,
}

impl CsvLayout {
    /// Returns the layout that fits the first lines best, or `None` if they hold no row.
    pub(super) fn detect(sample: &[u8], trusts_header: bool) -> Option<Self> {
        let first_line = sample.split(is_line_end).next()?.trim_ascii_start();
        // Honour Excel's `sep=` line, which declares the delimiter.
        let named = match first_line.trim_prefix(b"\"") {
            [b's' | b'S', b'e' | b'E', b'p' | b'P', b'=', delimiter, ..] => Some(*delimiter),
            _ => None,
        };
        let candidates = named.map_or(DELIMITERS.to_vec(), |delimiter| vec![delimiter]);
        let fits = candidates.into_iter().filter_map(|delimiter| {
            let mut rows = CsvRows::new(sample, delimiter);
            let rows = std::iter::from_fn(|| rows.next().ok().flatten());
            let rows: Vec<CsvRow> = rows.filter(|row| named.is_none() || row.line > 1).collect();
            let (at, rival) = find_header(&rows);
            let header = rows.get(at)?;
            let matching = rows[at..].iter().filter(|row| row.cells.len() == header.cells.len());
            let (matching, columns) = (matching.count(), header.filled());
            let layout = Self {
                delimiter,
                header_line: header.line,
                other_header_line: rival.map(|rival| rows[rival].line),
                has_title: at > 0,
                trusts_header,
                is_evident: named.is_some() || columns > 1 && matching > 1,
            };
            // A delimiter that does not occur in the sample yields one column. If every delimiter
            // yields one column, prefer the comma.
            let is_default = delimiter == b',';
            let score = if columns > 1 { (matching, columns) } else { (0, is_default.into()) };
            Some((score, layout))
        });
        fits.max_by_key(|(score, _)| *score).map(|(_, layout)| layout)
    }
}

/// Returns the index of the header. If another row could just as well be the header, also returns
/// that row's index.
///
/// A row with one value may be a title, or part of a single-column table. It counts as a title if
/// it is marked, which means that it starts with `#` or is padded with delimiters. At most one
/// unmarked row also counts as a title, if a blank line follows it.
fn find_header(rows: &[CsvRow]) -> (usize, Option<usize>) {
    let follows_blank = |at: usize| rows[at - 1].end + 1 < rows[at].line;
    let first = rows.iter().take_while(|row| is_comment(row)).count();
    let is_wide = |row: &CsvRow| !is_comment(row) && (row.filled() > 1 || row.cells[0].is_empty());
    let wide = rows.iter().position(is_wide).unwrap_or(first);
    let is_marked = |row: &CsvRow| row.cells.len() > 1 || row.cells[0].starts_with(b"#");
    let unmarked: Vec<usize> = (0..wide).filter(|at| !is_marked(&rows[*at])).collect();
    let at = match unmarked[..] {
        [.., last] if !(last + 1..=wide).any(follows_blank) => first,
        [] | [_] => wide,
        [top, ..] => return (wide, Some(top)),
    };
    // A row above a blank line may be a title, unless there is a blank line after every row.
    let mut below = at + 1..rows.len();
    let is_set_apart = !below.is_empty() && follows_blank(at + 1);
    let is_double_spaced = below.len() > 1 && below.all(follows_blank);
    (at, (is_set_apart && !is_double_spaced).then_some(at + 1))
}

/// Writes one record per row to `spool`. Passes `notify` a note about each line that is left out.
pub(super) fn split(
    input: impl BufRead,
    layout: &CsvLayout,
    action: Option<SuspectRowAction>,
    spool: &mut Spool,
    notify: impl Fn(&str),
) -> io::Result<()> {
    if let Some(rival) = layout.other_header_line {
        let (upper, lower) = (rival.min(layout.header_line), rival.max(layout.header_line));
        return Err(io::Error::other(format!(
            "the header could be line {upper} or line {lower}; start each line above the header \
             with \"# \", and remove blank lines below it"
        )));
    }
    let mut rows = CsvRows::new(input, layout.delimiter);
    let header = loop {
        match rows.next()? {
            Some(row) if row.line < layout.header_line => {}
            Some(row) => break row,
            None => return Ok(()),
        }
    };
    let names: Vec<String> = header.texts()?.into_iter().map(as_name).collect();
    check_names(&names, layout.trusts_header).map_err(|error| invalid(header.line, &error))?;
    if layout.has_title {
        notify(&format!(
            "note: line {} is the header; the lines above it are ignored",
            header.line
        ));
    }
    let keys: Vec<String> =
        names.iter().map(|name| Value::from(name.as_str()).to_string()).collect();
    let columns = names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
    let is_blank = |value: &str| value.trim_ascii().is_empty();
    let (mut suspects, mut undecided) = (SuspectRows::default(), SuspectList::default());
    let mut is_taken = |suspect: Suspect| {
        match action {
            None => undecided.push(suspect),
            Some(SuspectRowAction::Skip) => notify(&format!("note: {suspect}, and is left out")),
            Some(SuspectRowAction::Take) => {}
        }
        action == Some(SuspectRowAction::Take)
    };
    while let Some(row) = rows.next()? {
        let values = row.texts()?;
        // Files that were concatenated repeat their header.
        if columns > 1 && row.cells == header.cells {
            continue;
        }
        if values.len() < columns || values.iter().skip(names.len()).any(|it| !is_blank(it)) {
            let delimiter = char::from(layout.delimiter);
            let remedy = match values.len() < columns {
                true => format!("an empty value still needs its {delimiter:?}"),
                false => format!("a value that contains {delimiter:?} needs double quotes"),
            };
            let error = format!(
                "the number of values is {}, but the header on line {} names {columns}; {remedy}",
                values.len(),
                header.line,
            );
            return Err(invalid(row.line, &error));
        }
        if !suspects.add(row.line, &values[..columns]).is_none_or(&mut is_taken) {
            continue;
        }
        let mut members = Vec::with_capacity(columns);
        for (at, (name, value)) in names.iter().zip(values).enumerate() {
            if !name.is_empty() {
                members.push(format!("{}:{}", keys[at], Value::from(value)));
            } else if !is_blank(value) {
                let (column, line) = (at + 1, header.line);
                let error = format!("column {column} has no name in the header on line {line}");
                return Err(invalid(row.line, &error));
            }
        }
        let json = format!(r#"{{"arguments":{{{}}}}}"#, members.join(","));
        spool.push(RecordLocation::line(row.line), row.end, json.as_bytes())?;
    }
    for suspect in suspects.finish().filter(|suspect| !is_taken(*suspect)) {
        spool.remove(suspect.line);
    }
    undecided.check()
}

fn check_names(names: &[String], trusts_header: bool) -> Result<(), String> {
    let mut seen = HashSet::new();
    for name in names.iter().filter(|name| !name.is_empty()) {
        let is_number = name.contains(char::is_numeric) && !name.contains(char::is_alphabetic);
        let is_address = name.contains("://") || name.find('@').is_some_and(|at| at > 0);
        if (is_number || is_address) && !trusts_header {
            return Err(format!(
                "{name:?} looks like a value, but CSV needs a header row; add one, or pass \
                 --format csv if this is the header"
            ));
        }
        if !seen.insert(name) {
            return Err(format!("the header names the column {name:?} twice"));
        }
    }
    Ok(())
}

/// Returns `true` if `row` is a comment. A `#` without a space can be a column name, as in `#,name`
/// or `#id,name`.
fn is_comment(row: &CsvRow) -> bool {
    row.cells[0].starts_with(b"# ") || row.cells[0] == b"#" && row.filled() == 1
}

/// Converts a header value to a column name by trimming it and normalizing its line endings.
fn as_name(value: &str) -> String {
    value.trim_ascii().replace("\r\n", "\n").replace('\r', "\n")
}
