//! A blocking client, which does as little as possible so that the server is the bottleneck.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::server::{FRAME_BYTES, MESSAGE_BYTES};

/// The kind of traffic that both tenants send.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    Requests,
    EmptyRequests,
    Streams,
    WebSockets,
}

impl Load {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::EmptyRequests => "empty requests",
            Self::Streams => "streams",
            Self::WebSockets => "websockets",
        }
    }

    /// Returns the number of connections in a flood.
    pub(crate) fn connections(self) -> usize {
        match self {
            Self::Requests | Self::EmptyRequests => 500,
            Self::Streams => 16,
            Self::WebSockets => 2_000,
        }
    }
}

pub(crate) struct Client {
    socket: TcpStream,
    tenant: &'static str,
    /// A request or a WebSocket frame.
    message: Vec<u8>,
    /// The bytes with which each answer ends.
    answer_end: &'static [u8],
}

impl Client {
    pub(crate) fn connect(address: SocketAddr, tenant: &'static str, load: Load) -> Self {
        let socket = TcpStream::connect(address).expect("connect");
        socket.set_nodelay(true).expect("set TCP_NODELAY");
        socket.set_read_timeout(Some(Duration::from_secs(60))).expect("set a timeout");
        let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n";
        let (message, answer_end): (_, &[u8]) = match load {
            Load::Requests => (request("/work", tenant, ""), b"done"),
            Load::EmptyRequests => (request("/empty", tenant, ""), b"done"),
            Load::Streams => (request("/stream/4", tenant, ""), b"\r\n0\r\n\r\n"),
            Load::WebSockets => (request("/socket", tenant, upgrade), b"\r\n\r\n"),
        };
        let mut client = Self { socket, tenant, message, answer_end };
        if load == Load::WebSockets {
            client.exchange();
            // A binary frame whose mask is zero.
            client.message = vec![0x82, 0x80 | MESSAGE_BYTES as u8, 0, 0, 0, 0];
            client.message.resize(FRAME_BYTES, b'm');
            client.answer_end = &[b'm'; MESSAGE_BYTES];
        }
        client
    }

    pub(crate) fn exchange(&mut self) {
        self.send();
        self.receive();
    }

    pub(crate) fn send(&mut self) {
        self.socket.write_all(&self.message).expect("send");
    }

    pub(crate) fn receive(&mut self) {
        let (mut answer, mut len) = ([0; 8 << 10], 0);
        while !answer[..len].ends_with(self.answer_end) {
            let read = self.socket.read(&mut answer[len..]).expect("receive");
            assert!(read > 0, "unexpected answer: {}", String::from_utf8_lossy(&answer[..len]));
            len += read;
        }
    }

    /// Requests an endless body, which [`discard_input`](Self::discard_input) reads.
    pub(crate) fn start_download(&mut self) {
        self.message = request(&format!("/stream/{}", usize::MAX), self.tenant, "");
        self.send();
        self.socket.set_nonblocking(true).expect("make the socket non-blocking");
    }

    pub(crate) fn discard_input(&mut self) {
        let mut buffer = [0; 64 << 10];
        while self.socket.read(&mut buffer).is_ok_and(|read| read == buffer.len()) {}
    }
}

fn request(path: &str, tenant: &str, headers: &str) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nhost: bench\r\nx-tenant: {tenant}\r\n{headers}\r\n").into()
}
