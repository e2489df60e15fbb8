//! A blocking HTTP/1.1 client that sends and receives in separate calls.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

pub(super) struct Client(BufReader<TcpStream>);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) content_length: Option<usize>,
    pub(super) body: Vec<u8>,
}

impl Response {
    pub(super) fn text(&self) -> &str {
        str::from_utf8(&self.body).unwrap()
    }
}

impl Client {
    pub(super) fn new(socket: TcpStream) -> Self {
        socket.set_nodelay(true).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        Self(BufReader::new(socket))
    }

    pub(super) fn write(&mut self, bytes: &[u8]) {
        self.0.get_mut().write_all(bytes).unwrap();
    }

    pub(super) fn read(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.0.read_exact(&mut bytes).unwrap();
        bytes
    }

    /// Returns everything that arrives until the server closes the connection.
    pub(super) fn rest(&mut self) -> String {
        let mut rest = String::new();
        self.0.read_to_string(&mut rest).unwrap();
        rest
    }

    /// Resets the connection, because the server would treat a normal close as a half-close.
    pub(super) fn reset(self) {
        rustix::net::sockopt::set_socket_linger(self.0.get_ref(), Some(Duration::ZERO)).unwrap();
    }

    pub(super) fn send(&mut self, tenant: &str, path: &str) {
        self.write(
            format!("GET {path} HTTP/1.1\r\nhost: t\r\nx-tenant: {tenant}\r\n\r\n").as_bytes(),
        );
    }

    pub(super) fn post(&mut self, path: &str, body: &[u8]) {
        let len = body.len();
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: t\r\nx-tenant: a\r\ncontent-length: {len}\r\n\r\n"
        );
        self.write(&[head.as_bytes(), body].concat());
    }

    pub(super) fn get(&mut self, tenant: &str, path: &str) -> Response {
        self.send(tenant, path);
        self.response()
    }

    /// Sends a request, and reads only the head of its response.
    pub(super) fn open(mut self, tenant: &str, path: &str) -> Self {
        self.send(tenant, path);
        assert_eq!(self.head().0, 200);
        self
    }

    pub(super) fn upgrade(mut self, tenant: &str) -> Self {
        let upgrade = "connection: upgrade\r\nupgrade: websocket";
        let request =
            format!("GET /socket HTTP/1.1\r\nhost: t\r\nx-tenant: {tenant}\r\n{upgrade}\r\n\r\n");
        self.write(request.as_bytes());
        assert_eq!(self.head().0, 101);
        self
    }

    pub(super) fn response(&mut self) -> Response {
        let (status, headers) = self.head();
        let content_length = headers.iter().find_map(|it| it.strip_prefix("content-length: "));
        let content_length = content_length.map(|len| len.parse().unwrap());
        let mut body = self.read(content_length.unwrap_or(0));
        let mut has_chunks = headers.iter().any(|it| it == "transfer-encoding: chunked");
        while has_chunks {
            let len = usize::from_str_radix(&self.line(), 16).unwrap();
            body.extend(self.read(len));
            assert_eq!(self.line(), "");
            has_chunks = len > 0;
        }
        Response { status, content_length, body }
    }

    fn head(&mut self) -> (u16, Vec<String>) {
        let status = self.line().split(' ').nth(1).unwrap().parse().unwrap();
        (status, std::iter::repeat_with(|| self.line()).take_while(|it| !it.is_empty()).collect())
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        assert!(self.0.read_line(&mut line).unwrap() > 0, "the connection was closed");
        line.trim_end().to_owned()
    }
}
