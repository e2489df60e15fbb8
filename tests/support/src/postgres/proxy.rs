//! A TCP proxy in front of a server. It counts requests, and can lose a request or its reply, stall
//! all connections or close them.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The message with which the server ends its reply to a transaction.
const IDLE: &[u8] = b"Z\0\0\0\x05I";

/// The fault to inject into the next request that contains a given text.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Loss {
    /// The request never reaches the server.
    Request,
    /// The server commits the request, and the connection breaks before the reply.
    Reply,
    /// Like `Reply`, and no connection is accepted until [`Proxy::recover`] is called.
    ReplyAndServer,
    /// The request never reaches the server, and the connection stays open.
    Silent,
}

#[derive(Default)]
struct Network {
    /// Incrementing this counter closes all existing connections.
    era: u64,
    is_silent: bool,
}

#[derive(Default)]
struct State {
    armed: Mutex<Option<(&'static str, Loss)>>,
    is_down: AtomicBool,
    requests: AtomicUsize,
    network: watch::Sender<Network>,
}

pub struct Proxy {
    port: u16,
    state: Arc<State>,
}

impl Proxy {
    /// Starts a proxy for a port of 127.0.0.1 on the current arbiter.
    pub async fn start(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self { port: listener.local_addr().unwrap().port(), state: Arc::default() };
        let state = proxy.state.clone();
        actix::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                if !state.is_down.load(SeqCst) {
                    actix::spawn(forward(client, server, state.clone()));
                }
            }
        });
        proxy
    }

    /// Starts a proxy on a new thread, which runs until the process exits.
    pub fn start_on_own_thread(server: u16) -> Self {
        let (started, proxy) = mpsc::channel();
        thread::spawn(move || {
            let system = actix::System::new();
            started.send(system.block_on(Self::start(server))).unwrap();
            system.run()
        });
        proxy.recv().unwrap()
    }

    pub fn url(&self, database: &str) -> String {
        format!("postgres://postgres@127.0.0.1:{}/{database}?sslmode=disable", self.port)
    }

    /// Returns the number of times that clients have sent data.
    pub fn requests(&self) -> usize {
        self.state.requests.load(SeqCst)
    }

    /// Applies `loss` to the next request that contains `text`.
    pub fn lose(&self, text: &'static str, loss: Loss) {
        let pending = self.state.armed.lock().unwrap().replace((text, loss));
        assert_eq!(pending, None, "the last loss happened");
    }

    /// Returns `true` once the last loss has happened.
    pub fn has_lost(&self) -> bool {
        self.state.armed.lock().unwrap().is_none()
    }

    /// Accepts connections again after [`Loss::ReplyAndServer`].
    pub fn recover(&self) {
        self.state.is_down.store(false, SeqCst);
    }

    /// Closes all connections.
    pub fn cut(&self) {
        self.state.network.send_modify(|network| network.era += 1);
    }

    /// Forwards nothing from now on.
    pub fn fall_silent(&self) {
        self.state.network.send_modify(|network| network.is_silent = true);
    }

    /// Forwards nothing for `time`, and then closes all connections. Blocks the calling thread.
    pub fn silence(&self, time: Duration) {
        self.fall_silent();
        thread::sleep(time);
        self.state.network.send_modify(|it| *it = Network { era: it.era + 1, is_silent: false });
    }
}

impl State {
    async fn until(&self, holds: impl FnMut(&Network) -> bool) {
        self.network.subscribe().wait_for(holds).await.expect("`self` has the sender");
    }

    fn take_loss(&self, request: &[u8]) -> Option<Loss> {
        let mut armed = self.armed.lock().unwrap();
        armed.take_if(|(text, _)| contains(request, text.as_bytes())).map(|(_, loss)| loss)
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

async fn forward(mut client: TcpStream, server: u16, state: Arc<State>) {
    let era = state.network.borrow().era;
    let Ok(mut server) = TcpStream::connect(("127.0.0.1", server)).await else { return };
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let lost = Cell::new(None);
    let requests = async {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(read @ 1..) = from_client.read(&mut buffer).await {
            let bytes = &buffer[..read];
            state.until(|network| !network.is_silent).await;
            state.requests.fetch_add(1, SeqCst);
            lost.set(state.take_loss(bytes).or(lost.get()));
            if lost.get() == Some(Loss::Silent) {
                continue;
            }
            if lost.get() == Some(Loss::Request) || to_server.write_all(bytes).await.is_err() {
                break;
            }
        }
    };
    let replies = async {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(read @ 1..) = from_server.read(&mut buffer).await {
            let bytes = &buffer[..read];
            state.until(|network| !network.is_silent).await;
            if let Some(loss) = lost.get() {
                if contains(bytes, IDLE) {
                    state.is_down.store(loss == Loss::ReplyAndServer, SeqCst);
                    break;
                }
            } else if to_client.write_all(bytes).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        () = requests => {}
        () = replies => {}
        () = state.until(|network| network.era != era) => {}
    }
}
