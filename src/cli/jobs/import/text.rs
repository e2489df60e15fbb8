//! Decodes the input to UTF-8 as it arrives. Line ends become LF, except [for CSV](TextDecoder::into_verbatim).
//!
//! Invalid input stays invalid in the output. A job that contains it is then rejected with its line
//! number, instead of being stored with replacement characters.

use std::io::{self, BufRead, ErrorKind, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// The number of bytes that are read at once.
const BUFFER_BYTES: usize = 1 << 20;
/// Replaces input that cannot be decoded. This byte never occurs in UTF-8.
const INVALID: u8 = 0xff;

/// The first bytes of files that cannot be imported, each with its error.
const SIGNATURES: [(&[u8], &str); 7] = [
    (b"\xff\xfe\0\0", "the input is UTF-32; save it as UTF-8"),
    (b"\0\0\xfe\xff", "the input is UTF-32; save it as UTF-8"),
    (b"\x1f\x8b", "the input is compressed with gzip; pipe it through zcat"),
    (b"\x28\xb5\x2f\xfd", "the input is compressed with zstd; pipe it through zstdcat"),
    (b"PK\x03\x04", "the input is a ZIP archive or a workbook; unpack it, or save it as CSV"),
    (b"\xd0\xcf\x11\xe0", "the input is an Office document; save it as CSV"),
    (b"SQLite format 3\0", "the input is a SQLite database; pass a database with --db"),
];

/// A reader of decoded text.
pub(super) struct TextDecoder<R> {
    input: R,
    /// `None` for UTF-8, which needs no decoding.
    decoder: Option<Decoder>,
    raw: Vec<u8>,
    decoded: Vec<u8>,
    consumed: usize,
    /// A copy of the text so far with its original line endings, kept until the format is known.
    verbatim: Option<Vec<u8>>,
    keeps_line_ends: bool,
    is_after_cr: bool,
    has_ended: bool,
}

impl<R: Read> TextDecoder<R> {
    /// Reads the first bytes to detect the encoding. A byte order mark overrides `declared`.
    pub(super) fn new(mut input: R, declared: Option<&'static Encoding>) -> io::Result<Self> {
        let (mut raw, mut length, mut has_ended) = (vec![0; BUFFER_BYTES], 0, false);
        // Wait for only three bytes, the length of the shortest line that holds a job.
        while length < 3 && !has_ended {
            let more = read(&mut input, &mut raw[length..])?;
            (length, has_ended) = (length + more, more == 0);
        }
        let head = &raw[..length];
        if let Some((_, error)) = SIGNATURES.iter().find(|(start, _)| head.starts_with(start)) {
            return Err(io::Error::other(*error));
        }
        // Without a byte order mark, detect UTF-16 by the zero bytes in its ASCII characters.
        let guessed = match head {
            [1..=0x7f, 0, 1..=0xff, ..] => UTF_16LE,
            [0, 1..=0x7f, 0, ..] => UTF_16BE,
            _ => UTF_8,
        };
        let (encoding, mark) = Encoding::for_bom(head).unwrap_or((declared.unwrap_or(guessed), 0));
        let decoder = (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling());
        let mut text = Self {
            input,
            decoder,
            raw,
            decoded: Vec::new(),
            consumed: 0,
            verbatim: Some(Vec::new()),
            keeps_line_ends: false,
            is_after_cr: false,
            has_ended,
        };
        text.decode(mark, length);
        Ok(text)
    }

    /// Returns a reader that restarts at the beginning of the input and keeps the original line
    /// endings.
    pub(super) fn into_verbatim(mut self) -> Self {
        let decoded = self.verbatim.take().unwrap_or_default();
        Self { decoded, consumed: 0, keeps_line_ends: true, ..self }
    }

    /// Returns a reader of the remaining input that no longer keeps a verbatim copy.
    pub(super) fn into_rest(self) -> Self {
        Self { verbatim: None, ..self }
    }

    /// Returns `true` if a whole line can be read without waiting for input.
    pub(super) fn has_line(&self) -> bool {
        self.decoded[self.consumed..].contains(&b'\n')
    }

    /// Replaces the decoded text with that of `raw[from..to]`.
    fn decode(&mut self, from: usize, to: usize) {
        let mut raw = &self.raw[from..to];
        self.decoded.clear();
        self.consumed = 0;
        if let Some(decoder) = &mut self.decoder {
            let mut part = [0; 4_096];
            loop {
                let (result, read, written) =
                    decoder.decode_to_utf8_without_replacement(raw, &mut part, self.has_ended);
                self.decoded.extend_from_slice(&part[..written]);
                raw = &raw[read..];
                match result {
                    DecoderResult::InputEmpty => break,
                    DecoderResult::OutputFull => {}
                    DecoderResult::Malformed(..) => self.decoded.push(INVALID),
                }
            }
        } else {
            self.decoded.extend_from_slice(raw);
        }
        if let Some(verbatim) = &mut self.verbatim {
            verbatim.extend_from_slice(&self.decoded);
        }
        if !self.keeps_line_ends && (self.is_after_cr || self.decoded.contains(&b'\r')) {
            self.decoded.retain_mut(|byte| {
                let is_kept = !(self.is_after_cr && *byte == b'\n');
                self.is_after_cr = *byte == b'\r';
                if self.is_after_cr {
                    *byte = b'\n';
                }
                is_kept
            });
        }
    }
}

impl<R: Read> BufRead for TextDecoder<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.decoded.len() && !self.has_ended {
            let length = read(&mut self.input, &mut self.raw)?;
            self.has_ended = length == 0;
            self.decode(0, length);
        }
        Ok(&self.decoded[self.consumed..])
    }

    fn consume(&mut self, bytes: usize) {
        self.consumed += bytes;
    }
}

impl<R: Read> Read for TextDecoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}

fn read(input: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        match input.read(buffer) {
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
