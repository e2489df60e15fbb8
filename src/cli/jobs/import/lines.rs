//! Splits text into lines that end with LF, CRLF or CR.
//!
//! The line ends are kept, because they are data within a quoted CSV value.

use std::io::{self, BufRead, ErrorKind};

pub(super) fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

/// Consumes the next line, and appends it to `kept` until that holds `limit` bytes. Returns the
/// length of the whole line, which is 0 at the end of the input.
pub(super) fn read_line(
    mut input: impl BufRead,
    kept: &mut Vec<u8>,
    limit: usize,
) -> io::Result<usize> {
    let (mut length, mut is_after_cr) = (0, false);
    loop {
        let text = match input.fill_buf() {
            Err(e) if e.kind() == ErrorKind::Interrupted => continue,
            text => text?,
        };
        let taken = match is_after_cr {
            true => usize::from(text.starts_with(b"\n")),
            false => text.iter().position(is_line_end).map_or(text.len(), |at| at + 1),
        };
        let last = text[..taken].last().copied();
        kept.extend_from_slice(&text[..taken.min(limit - kept.len())]);
        input.consume(taken);
        length += taken;
        if matches!(last, None | Some(b'\n')) {
            return Ok(length);
        }
        is_after_cr = last == Some(b'\r');
    }
}

/// Returns `true` if [`read_line`] needs no more than `text`. A final CR may be half of a CRLF.
pub(super) fn has_line(text: &[u8]) -> bool {
    text.trim_suffix(b"\r").iter().any(is_line_end)
}
