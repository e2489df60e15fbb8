//! A TCP proxy in front of the server, which counts requests and can lose one or its reply.

use std::cell::Cell;
use std::rc::Rc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The message with which the server ends its reply to a transaction.
const IDLE: &[u8] = b"Z\0\0\0\x05I";

/// What happens to the next request that contains a given text.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Loss {
    /// The server never gets it.
    Request,
    /// The server commits it, and the connection breaks.
    Reply,
    /// The same, and no connection is accepted until [`Proxy::recover`] is called.
    ReplyAndServer,
}

#[derive(Default)]
struct State {
    armed: Cell<Option<(&'static str, Loss)>>,
    is_down: Cell<bool>,
    requests: Cell<usize>,
}

pub(super) struct Proxy {
    port: u16,
    state: Rc<State>,
}

impl Proxy {
    pub(super) async fn start(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self { port: listener.local_addr().unwrap().port(), state: Rc::default() };
        let state = proxy.state.clone();
        actix_rt::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                if !state.is_down.get()
                    && let Ok(server) = TcpStream::connect(("127.0.0.1", server)).await
                {
                    actix_rt::spawn(carry(client, server, state.clone()));
                }
            }
        });
        proxy
    }

    pub(super) fn url(&self, database: &str) -> String {
        format!("postgres://postgres@127.0.0.1:{}/{database}?sslmode=disable", self.port)
    }

    /// Returns how often a client has sent something.
    pub(super) fn requests(&self) -> usize {
        self.state.requests.get()
    }

    pub(super) fn lose(&self, text: &'static str, loss: Loss) {
        assert_eq!(self.state.armed.replace(Some((text, loss))), None, "the last loss happened");
    }

    pub(super) fn recover(&self) {
        self.state.is_down.set(false);
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

async fn carry(mut client: TcpStream, mut server: TcpStream, state: Rc<State>) -> Option<()> {
    let (mut request, mut reply) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    let mut lost = None;
    loop {
        tokio::select! {
            read = client.read(&mut request) => {
                let bytes = &request[..read.ok().filter(|read| *read > 0)?];
                state.requests.set(state.requests.get() + 1);
                if state.armed.get().is_some_and(|(text, _)| contains(bytes, text.as_bytes())) {
                    lost = state.armed.take().map(|(_, loss)| loss);
                }
                if lost == Some(Loss::Request) {
                    return None;
                }
                server.write_all(bytes).await.ok()?;
            }
            read = server.read(&mut reply) => {
                let bytes = &reply[..read.ok().filter(|read| *read > 0)?];
                if lost.is_none() {
                    client.write_all(bytes).await.ok()?;
                } else if contains(bytes, IDLE) {
                    state.is_down.set(lost == Some(Loss::ReplyAndServer));
                    return None;
                }
            }
        }
    }
}
