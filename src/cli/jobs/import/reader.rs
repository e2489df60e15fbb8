//! Reads the input and sends its jobs in batches. This blocks, so it runs on a thread of its own.

use std::io::{self, BufReader, Chain, Cursor, ErrorKind, Read};
use std::sync::Arc;

use encoding_rs::Encoding;
use encoding_rs_io::DecodeReaderBytesBuilder;
use indicatif::ProgressBar;
use tokio::sync::mpsc::Sender;

use super::batch::{ImportBatch, ImportEntry};
use super::format::{Format, detect};
use super::lines::{has_line, read_line};
use super::objects::Objects;
use super::record::{InputRecord, RECORD_BYTES_MAX};
use super::spool::Spool;
use super::{array, table};
use crate::cli::jobs::args::{InputFormat, SuspectRowAction};
use crate::cli::jobs::spec::JobFactory;
use crate::cli::output;

/// The number of bytes that are read at once.
const BUFFER_BYTES: usize = 1 << 20;

/// The input, with the command-line options that describe it.
pub(super) struct ImportSource {
    pub(super) bytes: Box<dyn Read + Send>,
    /// Whether a read can wait for another program, as it does on a pipe.
    pub(super) may_wait: bool,
    pub(super) encoding: Option<&'static Encoding>,
    pub(super) format: Option<InputFormat>,
    pub(super) suspect_rows: Option<SuspectRowAction>,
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
        let decoder = DecodeReaderBytesBuilder::new()
            .encoding(source.encoding)
            .bom_override(true)
            .strip_bom(true)
            .build_with_buffer(self.bar.wrap_read(source.bytes), vec![0; BUFFER_BYTES])?;
        let mut text = BufReader::with_capacity(BUFFER_BYTES, decoder);
        let (format, sample) = detect(&mut text, source.format, source.is_named_csv)?;
        let text = Cursor::new(sample).chain(text);
        let mut batch = ImportBatch::default();
        let spool = match format {
            Format::Objects => return self.stream(text, source.may_wait),
            Format::Array => {
                batch.counts_items = true;
                let mut spool = Spool::new()?;
                array::split(text, &mut spool)?;
                spool
            }
            Format::Table(_) if !self.maker.has_handler() => {
                return Err(io::Error::other(
                    "the input is CSV, whose rows need a handler: meshwork enqueue HANDLER --from FILE",
                ));
            }
            Format::Table(layout) => {
                let mut spool = Spool::new()?;
                let notify = |note: &str| self.bar.suspend(|| output::err(note));
                table::split(text, &layout, source.suspect_rows, &mut spool, notify)?;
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
    fn stream(
        &self,
        mut input: Chain<Cursor<Vec<u8>>, BufReader<impl Read>>,
        may_wait: bool,
    ) -> io::Result<()> {
        let (mut objects, mut batch, mut line) =
            (Objects::default(), ImportBatch::default(), Vec::new());
        loop {
            line.clear();
            let is_cut = read_line(&mut input, &mut line, RECORD_BYTES_MAX)? > RECORD_BYTES_MAX;
            let is_end = line.is_empty();
            let records =
                if is_end { [objects.finish(), None] } else { objects.push(&line, is_cut) };
            for record in records.into_iter().flatten() {
                self.add(record, &mut batch);
            }
            batch.end = objects.end();
            // Send the batch early if the next line may be a long time in coming.
            let (sample, text) = input.get_ref();
            let unread = &sample.get_ref()[sample.position() as usize..];
            let is_idle = may_wait && !has_line(unread) && !has_line(text.buffer());
            if is_end || is_idle || batch.is_full() {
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
