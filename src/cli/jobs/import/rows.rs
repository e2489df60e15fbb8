//! Splits CSV text into rows of values.
//!
//! A quoted value is kept exactly, including its line ends and the whitespace within its quotes. An
//! unquoted value loses the whitespace around it.
//!
//! The crate `csv` is not used, because its parser, `csv-core`, never rejects input and has no
//! strict mode. An unclosed quote turns the rest of the file into one value, `"the 27" screen"`
//! loses a quote, and `a, "b,c"` is split into three values. It also does not report whether a value
//! was quoted, so it trims either every value or none. Checking its output would take a second
//! parser like this one.

use std::collections::VecDeque;
use std::io::{self, BufRead};

use super::record::{NOT_TEXT, RECORD_BYTES_MAX, as_text};

/// The byte order mark, which can precede a value in concatenated files.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

pub(super) fn invalid(line: u64, error: &str) -> io::Error {
    io::Error::other(format!("line {line}: {error}"))
}

/// A row with at least one value.
#[derive(Default)]
pub(super) struct CsvRow {
    pub(super) line: u64,
    /// The row's last line. It differs from `line` if a value contains line breaks.
    pub(super) end: u64,
    pub(super) cells: Vec<Vec<u8>>,
    /// A line on which text follows the closing quote of a value.
    stray_quote: Option<u64>,
    has_quoted: bool,
}

impl CsvRow {
    /// Returns the number of values that are not empty.
    pub(super) fn filled(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.is_empty()).count()
    }

    /// Returns the values, unless one of them is malformed.
    pub(super) fn texts(&self) -> io::Result<Vec<&str>> {
        if let Some(line) = self.stray_quote {
            let error = "text follows the closing quote of a value; put the whole value in double \
                         quotes, and write each double quote within it twice";
            return Err(invalid(line, error));
        }
        let texts = self.cells.iter().map(|cell| as_text(cell));
        texts.collect::<Option<_>>().ok_or_else(|| invalid(self.line, NOT_TEXT))
    }
}

/// The position within a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CellState {
    /// Nothing but whitespace has been read so far.
    Start,
    Unquoted,
    Quoted,
    /// Directly after a quote that ends the value, unless it is doubled.
    Quote,
    /// In whitespace after the closing quote.
    Closed,
}

/// Reads the rows that are not blank. A line ends with LF, CRLF or CR.
pub(super) struct CsvRows<R> {
    input: io::Bytes<R>,
    /// Bytes to parse again, because an earlier quote on their line turned out not to open a quoted
    /// value.
    unread: VecDeque<u8>,
    /// Whether every row so far is a comment, in which quotes have no meaning.
    is_in_comments: bool,
    delimiter: u8,
    line: u64,
    is_after_cr: bool,
    has_ended: bool,
}

impl<R: BufRead> CsvRows<R> {
    pub(super) fn new(input: R, delimiter: u8) -> Self {
        Self {
            input: input.bytes(),
            unread: VecDeque::new(),
            is_in_comments: true,
            delimiter,
            line: 1,
            is_after_cr: false,
            has_ended: false,
        }
    }

    pub(super) fn next(&mut self) -> io::Result<Option<CsvRow>> {
        while !self.has_ended {
            let (mut row, mut room) =
                (CsvRow { line: self.line, ..CsvRow::default() }, RECORD_BYTES_MAX);
            while self.read_cell(&mut row, &mut room)? {}
            if row.filled() > 0 {
                self.is_in_comments &= row.cells[0].starts_with(b"# ");
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    /// Adds a value to `row`, and returns `true` if another one follows.
    fn read_cell(&mut self, row: &mut CsvRow, room: &mut usize) -> io::Result<bool> {
        // `plain` collects the raw bytes, which become the value if it turns out to be unquoted.
        let (mut state, mut plain, mut quoted) = (CellState::Start, Vec::new(), Vec::new());
        let (mut indent, mut has_more) = (0, false);
        let is_comment =
            self.is_in_comments && row.cells.first().is_some_and(|it| it.starts_with(b"# "));
        loop {
            row.end = self.line;
            let byte = self.unread.pop_front().map(Ok).or_else(|| self.input.next()).transpose()?;
            // If a quote follows a space and is not closed on its line, treat the quote as literal
            // text, such as a ditto mark. This does not apply if an earlier value of the row was
            // quoted.
            if state == CellState::Quoted
                && indent > 0
                && !row.has_quoted
                && matches!(byte, None | Some(b'\r' | b'\n'))
            {
                let rest = plain.drain(indent + 1..).chain(byte).collect::<Vec<_>>();
                rest.into_iter().rev().for_each(|byte| self.unread.push_front(byte));
                state = CellState::Unquoted;
                continue;
            }
            let Some(byte) = byte else {
                self.has_ended = true;
                break;
            };
            *room = room.checked_sub(1).ok_or_else(|| too_long(row.line))?;
            let ends_crlf =
                std::mem::replace(&mut self.is_after_cr, byte == b'\r') && byte == b'\n';
            let is_line_end = matches!(byte, b'\r' | b'\n');
            self.line += u64::from(is_line_end && !ends_crlf);
            state = match (state, byte) {
                (CellState::Quoted, b'"') => CellState::Quote,
                (CellState::Quoted, _) | (CellState::Quote, b'"') => {
                    quoted.push(byte);
                    CellState::Quoted
                }
                _ if ends_crlf => continue,
                _ if is_line_end || byte == self.delimiter => {
                    has_more = !is_line_end;
                    break;
                }
                (CellState::Start, b'"') if !is_comment => {
                    indent = plain.len();
                    CellState::Quoted
                }
                (CellState::Start, b' ' | b'\t') => CellState::Start,
                (CellState::Quote | CellState::Closed, b' ' | b'\t') => CellState::Closed,
                (CellState::Quote | CellState::Closed, _) => {
                    // In `a, "big" screen`, the quotes are part of an unquoted value.
                    if indent == 0 {
                        row.stray_quote.get_or_insert(self.line);
                    }
                    CellState::Unquoted
                }
                _ => CellState::Unquoted,
            };
            plain.push(byte);
            if plain == BYTE_ORDER_MARK {
                (state, plain) = (CellState::Start, Vec::new());
            }
        }
        row.has_quoted |= matches!(state, CellState::Quote | CellState::Closed);
        row.cells.push(match state {
            CellState::Quoted => return Err(invalid(row.line, "a double quote is not closed")),
            CellState::Quote | CellState::Closed => quoted,
            CellState::Start | CellState::Unquoted => plain.trim_ascii().into(),
        });
        Ok(has_more)
    }
}

fn too_long(line: u64) -> io::Error {
    let error = format!(
        "the row exceeds the limit of {RECORD_BYTES_MAX} bytes; check for a double quote that is \
         not closed"
    );
    invalid(line, &error)
}
