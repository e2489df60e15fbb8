//! Detects the format of the input from its first lines.

use std::io::{self, BufRead, Read};

use serde::de::IgnoredAny;

use super::record::RECORD_BYTES_MAX;
use super::table::Layout;
use crate::cli::jobs::args::InputFormat;

/// The number of non-blank lines that are examined. An import stops after as many invalid lines.
const SAMPLE_LINES: usize = 101;
/// The sample ends here, even within a line.
const SAMPLE_BYTES: usize = 2 * RECORD_BYTES_MAX;

const UNKNOWN: &str = "the input is not JSON objects, a JSON array, or CSV with a header row; if it \
                       is CSV with one column, pass --format csv";

pub(super) enum Format {
    /// JSON objects, each of which starts on a new line.
    Objects,
    Array,
    Table(Layout),
}

/// Returns the format, and the text that was consumed to detect it.
///
/// This reads no further than the first JSON object's first line, so a slow pipe is not delayed.
pub(super) fn detect(
    input: &mut impl BufRead,
    declared: Option<InputFormat>,
    is_named_csv: bool,
) -> io::Result<(Format, Vec<u8>)> {
    let (mut sample, mut lines, mut is_whole) = (Vec::new(), 0, false);
    let mut may_be_json = declared != Some(InputFormat::Csv);
    let mut has_late_array = false;
    while lines < SAMPLE_LINES && sample.len() < SAMPLE_BYTES {
        let start = sample.len();
        if input.take((SAMPLE_BYTES - start) as u64).read_until(b'\n', &mut sample)? == 0 {
            is_whole = true;
            break;
        }
        let line = sample[start..].trim_ascii();
        if line.is_empty() {
            continue;
        }
        lines += 1;
        if !may_be_json {
            continue;
        }
        match (lines, starts_array(line)) {
            (1, true) => return Ok((Format::Array, sample)),
            (1, false) if line.starts_with(b"{") || declared.is_some() => {
                return Ok((Format::Objects, sample));
            }
            (1, false) => may_be_json = !is_named_csv,
            // The objects that follow are the items of an array that other text precedes.
            (_, true) => (may_be_json, has_late_array) = (false, true),
            // An invalid first line does not invalidate the other lines.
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
        let whole_lines = sample.iter().rposition(|byte| *byte == b'\n').filter(|_| !is_whole);
        let layout = Layout::detect(&sample[..whole_lines.unwrap_or(sample.len())], is_declared);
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

fn starts_array(line: &[u8]) -> bool {
    let rest = line.strip_prefix(b"[").map(<[u8]>::trim_ascii_start);
    matches!(rest, Some([] | [b'{' | b']', ..]))
}

fn starts_object(line: &[u8]) -> bool {
    line == b"{" || serde_json::from_slice::<IgnoredAny>(line).is_ok()
}
