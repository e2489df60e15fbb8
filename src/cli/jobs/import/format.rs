//! Detects the format of the input from its first lines.

use std::io::{self, BufRead, Cursor, Read};

use serde::de::IgnoredAny;

use super::lines::{is_line_end, read_line};
use super::objects::Objects;
use super::record::{InputRecord, RECORD_BYTES_MAX};
use super::table::{CsvLayout, DELIMITERS};
use crate::cli::jobs::args::InputFormat;

/// The number of non-blank lines that are sampled to detect the format. It equals the number of
/// invalid lines at which an import stops.
const SAMPLE_LINES: usize = 101;
/// The maximum size of the sample, which may end within a line.
const SAMPLE_BYTES: usize = 2 * RECORD_BYTES_MAX;

const UNKNOWN: &str = "the input is not JSON objects, a JSON array, or CSV with a header row; if it \
                       is CSV with one column, pass --format csv";

const BINARY: &str = "the input is not text, because its first line has a NUL byte; unpack a \
                      compressed file, save a workbook as CSV, convert UTF-32 to UTF-8, or name \
                      the encoding, as in --encoding utf-16le";

pub(super) enum Format {
    /// JSON objects, each of which starts on a new line.
    Objects,
    Array,
    Table(CsvLayout),
}

/// Returns the format, and the text that was consumed to detect it.
///
/// This reads no further than the end of the first JSON object, so a slow pipe is not delayed.
pub(super) fn detect(
    input: &mut impl BufRead,
    declared: Option<InputFormat>,
    is_named_csv: bool,
) -> io::Result<(Format, Vec<u8>)> {
    let (mut sample, mut lines, mut is_whole) = (Vec::new(), 0, false);
    let mut may_be_json = declared != Some(InputFormat::Csv);
    let (mut has_late_array, mut is_in_cell) = (false, false);
    while lines < SAMPLE_LINES && sample.len() < SAMPLE_BYTES {
        let start = sample.len();
        if read_line(input.take((SAMPLE_BYTES - start) as u64), &mut sample, SAMPLE_BYTES)? == 0 {
            is_whole = true;
            break;
        }
        let line = sample[start..].trim_ascii();
        if line.is_empty() {
            continue;
        }
        lines += 1;
        if lines == 1 && line.contains(&0) {
            return Err(io::Error::other(BINARY));
        }
        if !may_be_json {
            continue;
        }
        // A quoted CSV cell can contain a line such as `{}`. It cannot contain an object with a key,
        // because the quotes would be doubled.
        let is_cell_text = is_in_cell && !line.contains(&b'"');
        is_in_cell = ends_in_cell(&sample[start..], is_in_cell);
        match (lines, starts_array(line)) {
            _ if is_cell_text => {}
            (1, true) => return Ok((Format::Array, sample)),
            (1, false) if declared.is_some() => return Ok((Format::Objects, sample)),
            (1, false) if line.starts_with(b"{") => {
                confirm_objects(input, &mut sample)?;
                return Ok((Format::Objects, sample));
            }
            (1, false) => may_be_json = !is_named_csv,
            // An array starts after some other text, so the following objects are its items, not
            // separate records.
            (_, true) => (may_be_json, has_late_array) = (false, true),
            // A JSON object on a later line decides the format, even though the first line was
            // invalid.
            (_, false) if sample[start] == b'{' && starts_object(line) => {
                return Ok((Format::Objects, sample));
            }
            (_, false) => {}
        }
    }
    let is_declared = declared == Some(InputFormat::Csv);
    let format = if lines == 0 && !is_declared {
        Format::Objects
    } else if sample.trim_ascii_start().starts_with(b"```") {
        return Err(io::Error::other("the input starts with a Markdown code fence; remove it"));
    } else if sample.trim_ascii_start().starts_with(b"[") && !is_declared && !is_named_csv {
        Format::Array
    } else {
        let whole_lines = sample.iter().rposition(is_line_end).filter(|_| !is_whole);
        let layout = CsvLayout::detect(&sample[..whole_lines.unwrap_or(sample.len())], is_declared);
        match layout {
            Some(layout) if layout.is_evident || is_declared || is_named_csv => {
                Format::Table(layout)
            }
            None if lines == 0 => Format::Objects,
            _ if has_late_array => {
                return Err(io::Error::other("other text precedes the JSON array; remove it"));
            }
            _ => return Err(io::Error::other(UNKNOWN)),
        }
    };
    Ok((format, sample))
}

/// Extends `sample` to the end of the first object that is valid JSON. Fails if the sample has several
/// records but no such object, as with Python dictionaries.
fn confirm_objects(input: &mut impl BufRead, sample: &mut Vec<u8>) -> io::Result<()> {
    let (mut objects, mut errors) = (Objects::default(), Vec::new());
    // The lines that are already in the sample are read again, followed by the rest of the input.
    let mut input = Cursor::new(std::mem::take(sample)).chain(input).take(SAMPLE_BYTES as u64);
    loop {
        let start = sample.len();
        let has_line =
            errors.len() < SAMPLE_LINES && read_line(&mut input, sample, SAMPLE_BYTES)? > 0;
        let records =
            if has_line { objects.push(&sample[start..], false) } else { [objects.finish(), None] };
        for InputRecord { location, json, .. } in records.into_iter().flatten() {
            // A record that is too long or is not text is reported later, during the import.
            let Ok(json) = json else { return Ok(()) };
            match serde_json::from_slice::<IgnoredAny>(&json) {
                Ok(_) if json.trim_ascii_start().starts_with(b"{") => return Ok(()),
                Ok(_) => {}
                // The sample ends within this object.
                Err(error) if error.is_eof() && start >= SAMPLE_BYTES => return Ok(()),
                Err(_) => errors.push(location),
            }
        }
        if !has_line {
            break;
        }
    }
    match errors[..] {
        [first, _, ..] => Err(io::Error::other(format!(
            "the input is not JSON: the object on {first} and those after it have syntax errors, \
             which --format json lists"
        ))),
        _ => Ok(()),
    }
}

/// Returns `true` if `line`, read as CSV, ends within a quoted cell.
fn ends_in_cell(line: &[u8], mut is_in_cell: bool) -> bool {
    let mut can_open = true;
    for byte in line {
        if *byte == b'"' && (is_in_cell || can_open) {
            // A doubled quote closes the cell and opens it again.
            (is_in_cell, can_open) = (!is_in_cell, true);
        } else {
            can_open = DELIMITERS.contains(byte);
        }
    }
    is_in_cell
}

fn starts_array(line: &[u8]) -> bool {
    let rest = line.strip_prefix(b"[").map(<[u8]>::trim_ascii_start);
    matches!(rest, Some([] | [b'{' | b']', ..]))
}

fn starts_object(line: &[u8]) -> bool {
    line == b"{" || serde_json::from_slice::<IgnoredAny>(line).is_ok()
}
