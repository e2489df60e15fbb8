//! Defines a record, the unit that every input format is split into: the JSON text of one job, and
//! its location in the input.

use std::fmt;

/// The maximum size of one job's JSON text. It fits the largest arguments plus the job's options.
pub(super) const RECORD_BYTES_MAX: usize = 2 << 20;

/// The error for text that cannot be decoded.
pub(super) const NOT_TEXT: &str = "the text is not valid Unicode, or has the replacement character \
                                   U+FFFD; name its encoding, as in --encoding windows-1252, or \
                                   correct the character";

/// Returns decoded input as text, unless a part of it could not be decoded.
///
/// The decoder passes invalid UTF-8 through, and writes U+FFFD for anything else that is invalid. A
/// U+FFFD that was in the input cannot be told from those, so it is refused too.
pub(super) fn as_text(decoded: &[u8]) -> Option<&str> {
    str::from_utf8(decoded).ok().filter(|text| !text.contains(char::REPLACEMENT_CHARACTER))
}

/// Where a record starts in the input. Numbers count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordLocation {
    pub(super) line: u64,
    /// The number of the item in a JSON array, whose items may share a line.
    pub(super) item: Option<u64>,
}

impl RecordLocation {
    pub(super) fn line(line: u64) -> Self {
        Self { line, item: None }
    }

    /// Returns the item number, or else the line number. It grows with each record, and marks where
    /// to resume an import.
    pub(super) fn position(self) -> u64 {
        self.item.unwrap_or(self.line)
    }
}

impl fmt::Display for RecordLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.item {
            Some(item) => write!(f, "item {item} (line {})", self.line),
            None => write!(f, "line {}", self.line),
        }
    }
}

/// One job of the input, not yet validated.
#[derive(Debug)]
pub(super) struct InputRecord {
    pub(super) location: RecordLocation,
    /// The position at which the record ends.
    pub(super) end: u64,
    /// The JSON text, or the reason why the record has none.
    pub(super) json: Result<Vec<u8>, String>,
}
