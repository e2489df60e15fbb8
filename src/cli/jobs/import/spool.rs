//! Buffers records in a temporary file, so that an input can be checked to its end before any of its
//! jobs is stored.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};

use indicatif::ProgressBar;

use super::record::{InputRecord, RecordLocation};

pub(super) struct Spool {
    file: BufWriter<File>,
    /// The lines of the records that were pushed and then removed.
    removed: Vec<u64>,
}

impl Spool {
    pub(super) fn new() -> io::Result<Self> {
        let file = tempfile::tempfile().map_err(|e| explained(&e))?;
        Ok(Self { file: BufWriter::new(file), removed: Vec::new() })
    }

    pub(super) fn push(
        &mut self,
        location: RecordLocation,
        end: u64,
        json: &[u8],
    ) -> io::Result<()> {
        let numbers = [location.line, location.item.unwrap_or(0), end, json.len() as u64];
        let written = self.file.write_all(numbers.map(u64::to_le_bytes).as_flattened());
        written.and_then(|()| self.file.write_all(json)).map_err(|e| explained(&e))
    }

    /// Removes the record that starts on `line`. This is meant for a few records only.
    pub(super) fn remove(&mut self, line: u64) {
        self.removed.push(line);
    }

    /// Returns the records in order, and restarts `bar` to show how many have been read.
    pub(super) fn into_records(
        self,
        bar: &ProgressBar,
    ) -> io::Result<impl Iterator<Item = io::Result<InputRecord>>> {
        let mut file = self.file.into_inner().map_err(|e| explained(e.error()))?;
        bar.set_length(file.stream_position()?);
        bar.set_position(0);
        file.rewind()?;
        let mut file = BufReader::new(bar.wrap_read(file));
        let is_removed = move |record: &InputRecord| self.removed.contains(&record.location.line);
        let records = std::iter::from_fn(move || next(&mut file).transpose());
        Ok(records.filter(move |record| !record.as_ref().is_ok_and(&is_removed)))
    }
}

fn next(file: &mut BufReader<impl Read>) -> io::Result<Option<InputRecord>> {
    if file.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut numbers = [[0; 8]; 4];
    file.read_exact(numbers.as_flattened_mut())?;
    let [line, item, end, length] = numbers.map(u64::from_le_bytes);
    let mut json = vec![0; length as usize];
    file.read_exact(&mut json)?;
    let location = RecordLocation { line, item: (item > 0).then_some(item) };
    Ok(Some(InputRecord { location, end, json: Ok(json) }))
}

fn explained(error: &io::Error) -> io::Error {
    io::Error::other(format!(
        "cannot write a temporary file in {}: {error}; set TMPDIR to another directory",
        std::env::temp_dir().display()
    ))
}
