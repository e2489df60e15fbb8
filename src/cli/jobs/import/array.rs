//! Splits JSON arrays into records, one item at a time.

use std::cell::Cell;
use std::fmt;
use std::io::{self, Read};

use serde::Deserializer as _;
use serde::de::{Error, SeqAccess, Visitor};
use serde_json::Deserializer;
use serde_json::value::RawValue;

use super::record::{NOT_TEXT, RECORD_BYTES_MAX, RecordLocation, as_text};
use super::spool::Spool;

/// The maximum size of one array item. An item that is merely too large for a job is skipped. This
/// limit keeps an unterminated item from exhausting memory.
const ITEM_BYTES_MAX: usize = 8 * RECORD_BYTES_MAX;

/// Writes the items of one or more consecutive arrays to `spool`.
pub(super) fn split(input: impl Read, spool: &mut Spool) -> io::Result<()> {
    let progress = ReadProgress::default();
    let mut json = Deserializer::from_reader(CountingReader { input, progress: &progress });
    let mut items = Items { spool, progress: &progress, count: 0, item_line: 0 };
    loop {
        json.deserialize_seq(&mut items).map_err(|e| match e.to_string() {
            _ if e.is_io() => e.into(),
            text if text.starts_with("invalid unicode") || text.starts_with(NOT_TEXT) => {
                io::Error::other(format!("line {}: {NOT_TEXT}", items.item_line))
            }
            text => io::Error::other(format!("invalid JSON array: {text}")),
        })?;
        match json.end() {
            Ok(()) => return Ok(()),
            Err(e) if e.is_io() => return Err(e.into()),
            // More text follows, which must be another array.
            Err(_) => {}
        }
    }
}

/// How far the parser has read.
#[derive(Default)]
struct ReadProgress {
    line_ends: Cell<u64>,
    last_byte: Cell<u8>,
    /// The line of the last byte that is not whitespace.
    line: Cell<u64>,
    item_bytes: Cell<usize>,
}

/// Returns whether `byte` is a CR, or an LF that does not follow one.
fn ends_line(previous: u8, byte: u8) -> bool {
    byte == b'\r' || (byte == b'\n' && previous != b'\r')
}

struct CountingReader<'a, R> {
    input: R,
    progress: &'a ReadProgress,
}

impl<R: Read> Read for CountingReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let ReadProgress { line_ends, last_byte, line, item_bytes } = self.progress;
        let length = self.input.read(buffer)?;
        for byte in &buffer[..length] {
            if ends_line(last_byte.replace(*byte), *byte) {
                line_ends.set(line_ends.get() + 1);
            } else if !byte.is_ascii_whitespace() {
                line.set(line_ends.get() + 1);
            }
        }
        item_bytes.set(item_bytes.get() + length);
        if item_bytes.get() > ITEM_BYTES_MAX {
            return Err(io::Error::other(format!(
                "line {}: an item of the JSON array exceeds {ITEM_BYTES_MAX} bytes",
                line.get()
            )));
        }
        Ok(length)
    }
}

struct Items<'a> {
    spool: &'a mut Spool,
    progress: &'a ReadProgress,
    count: u64,
    /// A line of the item that was read last.
    item_line: u64,
}

impl<'de> Visitor<'de> for &mut Items<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of jobs")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        loop {
            let item = array.next_element::<Box<RawValue>>();
            // After an error the parser reads on, so the line is noted now.
            self.item_line = self.progress.line.get();
            let Some(item) = item? else { return Ok(()) };
            let json = item.get();
            if self.count == 0 && !json.starts_with('{') {
                return Err(Error::custom(r#"expected objects such as {"arguments": 1} as items"#));
            }
            self.count += 1;
            self.progress.item_bytes.set(0);
            let line_ends = json.as_bytes().windows(2).filter(|it| ends_line(it[0], it[1]));
            let line = self.item_line - line_ends.count() as u64;
            if as_text(json.as_bytes()).is_none() {
                self.item_line = line;
                return Err(Error::custom(NOT_TEXT));
            }
            let location = RecordLocation { line, item: Some(self.count) };
            self.spool.push(location, self.count, json.as_bytes()).map_err(Error::custom)?;
        }
    }
}
