//! Streams between the processes of one user, addressed by a path.
//!
//! A listener removes its file when it is dropped. If its process was killed, the file remains, and
//! connecting to it fails with `ConnectionRefused`.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub use self::unix::*;
#[cfg(windows)]
pub use self::windows::*;

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::ErrorKind;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn concurrent_clients_each_get_their_own_stream() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.sock");
        let mut listener = Listener::bind(&path).unwrap();
        let echo = async {
            let mut streams = Vec::new();
            for _ in 0..3 {
                let mut stream = listener.accept().await.unwrap();
                let byte = stream.read_u8().await.unwrap();
                stream.write_u8(byte).await.unwrap();
                streams.push(stream);
            }
            streams
        };
        let ask = async |byte| {
            let mut stream = connect(&path).await.unwrap();
            stream.write_u8(byte).await.unwrap();
            assert_eq!(stream.read_u8().await.unwrap(), byte);
        };
        tokio::join!(ask(1), ask(2), ask(3), echo);
        assert!(is_socket(&path).unwrap() && is_listening(&path));
        drop(listener);
        assert_eq!(connect(&path).await.unwrap_err().kind(), ErrorKind::NotFound);
    }

    #[tokio::test]
    async fn dropping_a_listener_does_not_remove_a_file_that_replaced_its_socket() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.sock");
        let listener = Listener::bind(&path).unwrap();
        fs::rename(&path, path.with_extension("old")).unwrap();
        fs::write(&path, "precious").unwrap();
        drop(listener);
        assert!(!is_socket(&path).unwrap() && !is_listening(&path));
        assert_eq!(fs::read(&path).unwrap(), b"precious");
    }
}
