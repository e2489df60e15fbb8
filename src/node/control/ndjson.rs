//! Reads and writes newline-delimited JSON, with a limit on the length of a line.

use std::io;

use serde::Serialize;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncWrite, AsyncWriteExt};

/// The maximum length of a line in bytes, including the newline. This leaves ample room for a batch
/// of jobs with a file path each, or a batch of job events with a 4 KiB error each.
pub(crate) const LINE_BYTES_MAX: usize = 4 << 20;

/// Reads one line into `line`, without the newline. Returns `None` at the end of the stream, even
/// if an unterminated line precedes it.
///
/// # Errors
///
/// Returns the stream's error, or `InvalidData` if the line exceeds [`LINE_BYTES_MAX`]. The stream
/// is unusable afterwards.
pub(crate) async fn read_line<R>(reader: &mut R, line: &mut Vec<u8>) -> io::Result<Option<()>>
where
    R: AsyncBufRead + Unpin,
{
    line.clear();
    loop {
        let available = reader.fill_buf().await?;
        if available.is_empty() {
            return Ok(None);
        }
        let (taken, is_whole) = take(available, line)?;
        reader.consume(taken);
        if is_whole {
            return Ok(Some(()));
        }
    }
}

/// Reads one line like [`read_line`], but blocks the thread.
///
/// # Errors
///
/// Returns the same errors as [`read_line`].
pub(crate) fn read_line_blocking<R>(reader: &mut R, line: &mut Vec<u8>) -> io::Result<Option<()>>
where
    R: io::BufRead,
{
    line.clear();
    loop {
        let available = match reader.fill_buf() {
            Ok(available) => available,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
            Err(e) => return Err(e),
        };
        if available.is_empty() {
            return Ok(None);
        }
        let (taken, is_whole) = take(available, line)?;
        reader.consume(taken);
        if is_whole {
            return Ok(Some(()));
        }
    }
}

/// Appends the bytes of `available` up to the next newline to `line`. Returns the number of bytes
/// consumed, and whether the line is complete.
pub(crate) fn take(available: &[u8], line: &mut Vec<u8>) -> io::Result<(usize, bool)> {
    let end = available.iter().position(|&b| b == b'\n');
    let length = end.unwrap_or(available.len());
    if line.len() + length >= LINE_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a line is longer than 4 MiB"));
    }
    line.extend_from_slice(&available[..length]);
    Ok((length + usize::from(end.is_some()), end.is_some()))
}

/// Serializes a value as one line of JSON, including the newline.
pub(crate) fn to_line<T: Serialize>(value: &T) -> Vec<u8> {
    let mut line = serde_json::to_vec(value).expect("the protocol's types are JSON");
    line.push(b'\n');
    line
}

/// Writes a value as one line of JSON and flushes the stream.
///
/// # Errors
///
/// Returns the stream's error.
pub(crate) async fn write_line<W, T>(writer: &mut W, value: &T) -> io::Result<()>
where
    W: AsyncWrite + Unpin,
    T: Serialize,
{
    writer.write_all(&to_line(value)).await?;
    writer.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn lines(bytes: &[u8]) -> (Vec<String>, Option<io::ErrorKind>) {
        let mut reader = tokio::io::BufReader::with_capacity(3, bytes);
        let mut line = Vec::new();
        let mut lines = Vec::new();
        loop {
            match read_line(&mut reader, &mut line).await {
                Ok(Some(())) => lines.push(String::from_utf8(line.clone()).unwrap()),
                Ok(None) => return (lines, None),
                Err(e) => return (lines, Some(e.kind())),
            }
        }
    }

    fn lines_blocking(bytes: &[u8]) -> (Vec<String>, Option<io::ErrorKind>) {
        let mut reader = io::BufReader::with_capacity(3, bytes);
        let mut line = Vec::new();
        let mut lines = Vec::new();
        loop {
            match read_line_blocking(&mut reader, &mut line) {
                Ok(Some(())) => lines.push(String::from_utf8(line.clone()).unwrap()),
                Ok(None) => return (lines, None),
                Err(e) => return (lines, Some(e.kind())),
            }
        }
    }

    #[tokio::test]
    async fn reader_returns_only_terminated_lines_within_the_length_limit() {
        let long = vec![b'x'; LINE_BYTES_MAX];
        let longest = [&long[1..], b"\nb\n"].concat();
        for (bytes, expected, error) in [
            (&b""[..], vec![], None),
            (b"a\n\nbcdef\n", vec!["a".to_owned(), String::new(), "bcdef".to_owned()], None),
            (b"a\ncut", vec!["a".to_owned()], None),
            (&longest, vec!["x".repeat(LINE_BYTES_MAX - 1), "b".to_owned()], None),
            (&long, vec![], Some(io::ErrorKind::InvalidData)),
        ] {
            assert_eq!(lines(bytes).await, (expected.clone(), error));
            assert_eq!(lines_blocking(bytes), (expected, error));
        }
    }
}
