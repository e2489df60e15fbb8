//! A proxy between the nodes and a database server, which can drop their connections or stall them.

use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// What is done to connections.
#[derive(Clone, Copy, Default)]
struct State {
    /// Those of earlier eras are cut.
    era: u64,
    is_silent: bool,
}

pub(crate) struct Proxy {
    port: u16,
    state: watch::Sender<State>,
}

impl Proxy {
    /// In front of a port of 127.0.0.1, until this process ends.
    pub(crate) fn start(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        listener.set_nonblocking(true).expect("a listener");
        let (state, changes) = watch::channel(State::default());
        thread::spawn(move || {
            actix::System::new().block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).expect("a listener");
                while let Ok((client, _)) = listener.accept().await {
                    actix_rt::spawn(carry(client, server, changes.clone()));
                }
            });
        });
        Self { port, state }
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// Cuts all connections.
    pub(crate) fn cut(&self) {
        self.state.send_modify(|state| state.era += 1);
    }

    /// Lets nothing through for this long, and then cuts what was there.
    pub(crate) fn silence(&self, time: Duration) {
        self.state.send_modify(|state| state.is_silent = true);
        thread::sleep(time);
        self.state.send_modify(|state| *state = State { era: state.era + 1, is_silent: false });
    }
}

async fn carry(client: TcpStream, server: u16, mut changes: watch::Receiver<State>) {
    let era = changes.borrow_and_update().era;
    let Ok(server) = TcpStream::connect(("127.0.0.1", server)).await else { return };
    let (of_client, of_server) = (client.into_split(), server.into_split());
    let there = pump(of_client.0, of_server.1, changes.clone());
    let back = pump(of_server.0, of_client.1, changes.clone());
    tokio::select! {
        () = there => {}
        () = back => {}
        _ = changes.wait_for(|state| state.era != era) => {}
    }
}

async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut changes: watch::Receiver<State>,
) {
    let mut bytes = vec![0; 64 << 10];
    while let Ok(read @ 1..) = from.read(&mut bytes).await {
        if changes.wait_for(|state| !state.is_silent).await.is_err() {
            return;
        }
        if to.write_all(&bytes[..read]).await.is_err() {
            return;
        }
    }
}
