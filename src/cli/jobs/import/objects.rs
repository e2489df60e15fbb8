//! Splits a stream of JSON objects into records. An object is on one line, or pretty-printed on several.
//!
//! Only brackets are counted here, so that a malformed object does not affect the objects after it.

use super::record::{InputRecord, NOT_TEXT, RECORD_BYTES_MAX, RecordLocation, as_text};

/// The byte order mark, which also occurs in the middle of concatenated files.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Collects lines into records.
#[derive(Default)]
pub(super) struct Objects {
    line: u64,
    open: Option<OpenRecord>,
}

/// A record whose brackets are not all closed yet.
struct OpenRecord {
    line: u64,
    indent: usize,
    /// Whether the record is pretty-printed, with only the opening brace on its first line.
    is_pretty: bool,
    depth: usize,
    /// One bit per open bracket, set for `[`. The lowest bit is the innermost bracket.
    arrays: u128,
    text: Vec<u8>,
    is_too_long: bool,
}

impl Objects {
    /// Takes the next line, and returns the records that it completes. `is_cut` means that the line
    /// was truncated at [`RECORD_BYTES_MAX`].
    pub(super) fn push(&mut self, line: &[u8], is_cut: bool) -> [Option<InputRecord>; 2] {
        let line = line.trim_prefix(BYTE_ORDER_MARK);
        let (content, indent) = (line.trim_ascii(), line.len() - line.trim_ascii_start().len());
        let is_object = content.starts_with(b"{");
        let is_new = is_object && self.open.as_ref().is_some_and(|open| !open.can_nest(indent));
        let unclosed = if is_new { self.finish() } else { None };
        self.line += 1;
        if content.is_empty() && !is_cut && self.open.is_none() {
            return [None, None];
        }
        let is_within_object = is_object || self.open.is_some();
        let open = self.open.get_or_insert_with(|| OpenRecord {
            line: self.line,
            indent,
            is_pretty: content == b"{",
            depth: 0,
            arrays: 0,
            text: Vec::new(),
            is_too_long: false,
        });
        open.is_too_long |= is_cut || open.text.len() + line.len() > RECORD_BYTES_MAX;
        if !open.is_too_long {
            open.text.extend_from_slice(line);
        }
        open.count_brackets(content);
        let is_complete = open.depth == 0 || !is_within_object || is_cut && !open.is_pretty;
        [unclosed, if is_complete { self.finish() } else { None }]
    }

    /// Ends the current record, if there is one.
    pub(super) fn finish(&mut self) -> Option<InputRecord> {
        let OpenRecord { line, mut text, is_too_long, .. } = self.open.take()?;
        // Objects that were copied out of an array keep their commas.
        if text.trim_ascii_end().ends_with(b"},") {
            text.truncate(text.trim_ascii_end().len() - 1);
        }
        let json = if is_too_long {
            let what = if line == self.line { "line" } else { "object" };
            Err(format!("the {what} exceeds the limit of {RECORD_BYTES_MAX} bytes"))
        } else if as_text(&text).is_none() {
            Err(NOT_TEXT.into())
        } else {
            Ok(text)
        };
        Some(InputRecord { location: RecordLocation::line(line), end: self.line, json })
    }

    /// Returns the number of the last line that is not part of an unfinished record.
    pub(super) fn end(&self) -> u64 {
        self.open.as_ref().map_or(self.line, |open| open.line - 1)
    }
}

impl OpenRecord {
    /// Returns `true` if an object that starts a line at `indent` is a value within this record.
    /// Otherwise this record is truncated, and the object is the next job.
    fn can_nest(&self, indent: usize) -> bool {
        let expects_value = match self.text.trim_ascii_end().last() {
            Some(b':' | b'[') => true,
            Some(b',') => self.arrays & 1 == 1,
            _ => false,
        };
        indent > self.indent || self.is_pretty && expects_value
    }

    /// Tracks the brackets of the next line. A JSON string cannot span lines.
    fn count_brackets(&mut self, line: &[u8]) {
        let (mut is_in_string, mut is_escaped) = (false, false);
        for byte in line {
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' => is_escaped = is_in_string,
                b'"' => is_in_string = !is_in_string,
                b'{' | b'[' if !is_in_string => {
                    self.depth += 1;
                    self.arrays = (self.arrays << 1) | u128::from(*byte == b'[');
                }
                b'}' | b']' if !is_in_string => {
                    self.depth = self.depth.saturating_sub(1);
                    self.arrays >>= 1;
                }
                _ => {}
            }
        }
    }
}
