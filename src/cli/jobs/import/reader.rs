//! Reads the input and sends its jobs in batches. This blocks, so it runs on a thread of its own.

use std::io::{self, BufRead, Chain, Cursor, ErrorKind, Read};
use std::sync::Arc;

use encoding_rs::Encoding;
use indicatif::ProgressBar;
use tokio::sync::mpsc::Sender;

use super::batch::{ImportBatch, ImportEntry};
use super::format::{Format, detect};
use super::objects::Objects;
use super::record::{InputRecord, RECORD_BYTES_MAX};
use super::spool::Spool;
use super::text::TextDecoder;
use super::{array, table};
use crate::cli::jobs::args::InputFormat;
use crate::cli::jobs::spec::JobFactory;
use crate::cli::output;

/// The input, with the command-line options that describe it.
pub(super) struct ImportSource {
    pub(super) bytes: Box<dyn Read + Send>,
    pub(super) encoding: Option<&'static Encoding>,
    pub(super) format: Option<InputFormat>,
    pub(super) is_named_csv: bool,
}

pub(super) struct ImportReader {
    pub(super) maker: Arc<JobFactory>,
    pub(super) bar: ProgressBar,
    pub(super) batches: Sender<io::Result<ImportBatch>>,
}

impl ImportReader {
    /// Reads until the input ends or fails, or until the import has stopped.
    pub(super) fn run(&self, source: ImportSource) {
        if let Err(error) = self.read(source) {
            // Sending fails only if the import has already stopped, and then the error is not
            // needed.
            let _ = self.batches.blocking_send(Err(error));
        }
    }

    fn read(&self, source: ImportSource) -> io::Result<()> {
        let mut text = TextDecoder::new(self.bar.wrap_read(source.bytes), source.encoding)?;
        let (format, sample) = detect(&mut text, source.format, source.is_named_csv)?;
        let json = |text: TextDecoder<_>| Cursor::new(sample).chain(text.into_rest());
        let mut batch = ImportBatch::default();
        let spool = match format {
            Format::Objects => return self.stream(json(text)),
            Format::Array => {
                batch.counts_items = true;
                let mut spool = Spool::new()?;
                array::split(json(text), &mut spool)?;
                spool
            }
            Format::Table(_) if !self.maker.has_handler() => {
                return Err(io::Error::other(
                    "the input is CSV, whose rows need a handler: meshwork enqueue HANDLER --from FILE",
                ));
            }
            Format::Table(layout) => {
                let mut spool = Spool::new()?;
                let warnings = table::split(text.into_verbatim(), &layout, &mut spool)?;
                for note in layout.note().into_iter().chain(warnings) {
                    self.bar.suspend(|| output::err(&note));
                }
                spool
            }
        };
        for record in spool.into_records(&self.bar)? {
            self.add(record?, &mut batch);
            if batch.is_full() {
                self.send(&mut batch)?;
            }
        }
        self.send(&mut batch)
    }

    /// Sends JSON objects as they arrive.
    fn stream(&self, mut input: Chain<Cursor<Vec<u8>>, TextDecoder<impl Read>>) -> io::Result<()> {
        let (mut objects, mut batch, mut line) =
            (Objects::default(), ImportBatch::default(), Vec::new());
        loop {
            line.clear();
            input.by_ref().take(RECORD_BYTES_MAX as u64).read_until(b'\n', &mut line)?;
            let is_cut = line.len() == RECORD_BYTES_MAX && !line.ends_with(b"\n");
            if is_cut {
                input.skip_until(b'\n')?;
            }
            let is_end = line.is_empty();
            let records =
                if is_end { [objects.finish(), None] } else { objects.push(&line, is_cut) };
            for record in records.into_iter().flatten() {
                self.add(record, &mut batch);
            }
            batch.end = objects.end();
            // Send the batch early if no complete line is buffered, because the next read could
            // block or fail.
            let (sample, text) = input.get_ref();
            let unread = &sample.get_ref()[sample.position() as usize..];
            if batch.is_full() || !(unread.contains(&b'\n') || text.has_line()) {
                self.send(&mut batch)?;
            }
            if is_end {
                return Ok(());
            }
        }
    }

    fn add(&self, InputRecord { location, end, json }: InputRecord, batch: &mut ImportBatch) {
        batch.end = end;
        match json
            .and_then(|json| Ok(ImportEntry { job: self.maker.of_line(&json)?, location, json }))
        {
            Ok(entry) => batch.push(entry),
            Err(error) => batch.invalid.push((location, error)),
        }
    }

    fn send(&self, batch: &mut ImportBatch) -> io::Result<()> {
        self.batches.blocking_send(Ok(batch.take())).map_err(|_| ErrorKind::BrokenPipe.into())
    }
}
