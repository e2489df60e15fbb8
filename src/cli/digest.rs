//! Implements the example job `digest`, which computes the hash, size and line count of one file. The demo
//! runs it, and so does a node started without commands.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use meshwork_actors::platform::files::path_from_bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use xxhash_rust::xxh3::Xxh3;

use crate::{Job, JobError};

/// Bytes read at a time.
const CHUNK_BYTES: usize = 64 << 10;

/// A job that digests a file and then sleeps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    pub(crate) path: FilePath,
    /// How long to sleep, to simulate the I/O of a real job.
    #[serde(default)]
    pub(crate) wait_ms: u32,
}

impl Job for Digest {
    const NAME: &'static str = "digest";
    type Output = FileDigest;
}

/// The hash, size and line count of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileDigest {
    pub(crate) xxh3: Xxh3Digest,
    pub(crate) bytes: u64,
    /// The number of newline characters.
    pub(crate) lines: u64,
}

/// An XXH3-64, written as 16 hex digits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Xxh3Digest(pub(crate) u64);

impl fmt::Display for Xxh3Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for Xxh3Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Xxh3Digest {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Xxh3Digest {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = String::deserialize(d)?;
        let digits = text.len() == 16 && text.bytes().all(|b| b.is_ascii_hexdigit());
        let value = digits.then(|| u64::from_str_radix(&text, 16).ok()).flatten();
        value
            .map(Self)
            .ok_or_else(|| serde::de::Error::custom("expected a digest of 16 hex digits"))
    }
}

/// A path that is serialized as a string if it is valid UTF-8, and otherwise as bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FilePath(pub(crate) PathBuf);

#[derive(Deserialize)]
#[serde(untagged)]
enum PathForm {
    Text(String),
    Bytes(Vec<u8>),
}

impl Serialize for FilePath {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        match self.0.to_str() {
            Some(text) => s.serialize_str(text),
            None => s.collect_seq(self.0.as_os_str().as_encoded_bytes()),
        }
    }
}

impl<'de> Deserialize<'de> for FilePath {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Ok(Self(match PathForm::deserialize(d)? {
            PathForm::Text(text) => text.into(),
            PathForm::Bytes(bytes) => path_from_bytes(bytes)
                .ok_or_else(|| serde::de::Error::custom("the path is not valid Unicode"))?,
        }))
    }
}

/// Computes the digest of a regular file.
///
/// # Errors
/// Returns any I/O error, or `InvalidInput` if the path is not a regular file.
pub(crate) fn digest_file(path: &Path) -> io::Result<FileDigest> {
    // Check the type first: if a FIFO has replaced the file, opening it would block indefinitely.
    if !std::fs::metadata(path)?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file"));
    }
    let mut file = File::open(path)?;
    let mut hash = Xxh3::new();
    let mut bytes = 0;
    let mut lines = 0;
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match file.read(&mut chunk) {
            Ok(0) => break,
            Ok(n) => {
                hash.update(&chunk[..n]);
                bytes += n as u64;
                lines += chunk[..n].iter().filter(|&&b| b == b'\n').count() as u64;
            }
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(FileDigest { xxh3: Xxh3Digest(hash.digest()), bytes, lines })
}

/// Handles a `digest` job. An unreadable file is unlikely to become readable, so the job fails
/// permanently.
pub(crate) async fn handle(job: Digest) -> Result<FileDigest, JobError> {
    let path = job.path.0;
    let shown = path.display().to_string();
    let answer = actix_rt::task::spawn_blocking(move || digest_file(&path))
        .await?
        .map_err(|e| JobError::permanent(format!("{shown}: {e}")))?;
    if job.wait_ms > 0 {
        actix_rt::time::sleep(Duration::from_millis(u64::from(job.wait_ms))).await;
    }
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt;

    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    #[test]
    fn chunked_digest_equals_one_shot_digest() {
        let dir = tempfile::tempdir().unwrap();
        for len in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 3 * CHUNK_BYTES + 7] {
            let bytes: Vec<u8> = (0..len).map(|i| (i % 251) as u8).collect();
            let path = dir.path().join(len.to_string());
            std::fs::write(&path, &bytes).unwrap();
            let lines = bytes.iter().filter(|&&b| b == b'\n').count() as u64;
            let xxh3 = Xxh3Digest(xxh3_64(&bytes));
            assert_eq!(
                digest_file(&path).unwrap(),
                FileDigest { xxh3, bytes: len as u64, lines },
                "{len} bytes"
            );
        }
    }

    #[test]
    fn directory_or_missing_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(digest_file(dir.path()).unwrap_err().kind(), io::ErrorKind::InvalidInput);
        let gone = dir.path().join("gone");
        assert_eq!(digest_file(&gone).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn hash_is_serialized_as_16_hex_digits() {
        let answer = FileDigest { xxh3: Xxh3Digest(0xab), bytes: 3, lines: 1 };
        let json = r#"{"xxh3":"00000000000000ab","bytes":3,"lines":1}"#;
        assert_eq!(serde_json::to_string(&answer).unwrap(), json);
        assert_eq!(serde_json::from_str::<FileDigest>(json).unwrap(), answer);
        for bad in ["ab", "+0000000000000ab", "00000000000000xy"] {
            assert!(serde_json::from_value::<Xxh3Digest>(bad.into()).is_err(), "{bad}");
        }
    }

    #[test]
    fn non_utf8_paths_round_trip() {
        for bytes in [&b"src/a b.rs"[..], b"\xff\xfe", b""] {
            let path = FilePath(OsString::from_vec(bytes.to_vec()).into());
            let json = serde_json::to_string(&path).unwrap();
            assert_eq!(serde_json::from_str::<FilePath>(&json).unwrap(), path, "{json}");
        }
    }

    #[tokio::test]
    async fn job_for_a_missing_file_fails_with_the_path_and_the_os_error() {
        let job = Digest { path: FilePath("/nowhere/at/all".into()), wait_ms: 0 };
        let error = handle(job).await.unwrap_err().to_string();
        assert_eq!(error, "/nowhere/at/all: No such file or directory (os error 2)");
    }
}
