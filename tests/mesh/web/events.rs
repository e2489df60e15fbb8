//! Tests the dashboard's event stream.

use meshwork_test_support::wait::LIMIT;
use meshwork_test_support::web::{send, synthetic_mesh};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy, sink};
use tokio::net::TcpSocket;
use tokio::time::timeout;

/// Twice the combined capacity of the socket buffers and the server's write buffer.
const OVERFLOW_BYTES: u64 = 256 << 10;

#[test_macros::actix]
async fn stalled_reader_gets_the_number_of_missed_events_instead_of_a_backlog() {
    let page = synthetic_mesh::serve().await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4 << 10).unwrap();
    let mut stalled = socket.connect(page.address()).await.unwrap();
    let token = page.url().rsplit('=').next().unwrap().to_owned();
    let headers = format!("Host: localhost\r\nAuthorization: Bearer {token}");
    let request = format!("GET /api/v1/dashboard/events HTTP/1.1\r\n{headers}\r\n\r\n");
    stalled.write_all(request.as_bytes()).await.unwrap();
    stalled.peek(&mut [0]).await.unwrap();

    let mut steady =
        send(page.address(), "GET /api/v1/dashboard/events", &[]).await.take(OVERFLOW_BYTES);
    let read = timeout(LIMIT, copy(&mut steady, &mut sink())).await.unwrap().unwrap();
    assert_eq!(read, OVERFLOW_BYTES);

    let mut lines = BufReader::new(stalled).lines();
    let gap = async {
        loop {
            let line = lines.next_line().await.unwrap().expect("the stream closed without a gap");
            if line.strip_prefix("data: {\"missed\":").is_some_and(|it| !it.starts_with('0')) {
                return;
            }
        }
    };
    timeout(LIMIT, gap).await.expect("the server kept every event for the stalled reader");
}
