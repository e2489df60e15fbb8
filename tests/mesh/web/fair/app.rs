//! The web app under test. It counts the steps (small units of blocking work) that the tenant
//! `loud` has taken.

use std::any::Any;
use std::future::{pending, poll_fn};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use actix_web::dev::{Extensions, ServerHandle};
use actix_web::http::KeepAlive;
use actix_web::middleware::Condition;
use actix_web::web::{self, Bytes, Data, Payload, ServiceConfig};
use actix_web::{App, HttpRequest, HttpResponse, HttpServer};
use futures_util::{Stream, StreamExt, stream};
use meshwork::fair::{ExecutorOptions, Ledger};
use meshwork::web::fair::{self, FairServer, Tenants};
use meshwork_test_support::wait::until;

use super::client::Client;

/// The duration of a step. It exceeds the executor's time slice, so each time slice runs exactly
/// one step on any machine.
const STEP: Duration = Duration::from_micros(200);

/// The limits of a server that is started with [`Server::limited`].
const TENANT_MAX: usize = 2;
const MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    /// `HttpServer` alone.
    Stock,
    /// `HttpServer` with `Tenants`.
    Middleware,
    /// `FairServer` alone.
    ByPeer,
    /// `FairServer` with `Tenants`.
    Fair,
}

pub(super) const WITH_TENANTS: [Setup; 2] = [Setup::Middleware, Setup::Fair];

#[derive(Default)]
pub(super) struct State {
    /// The number of steps that `loud` has taken since the test last unblocked the server's worker
    /// thread.
    steps: AtomicUsize,
    is_held: AtomicBool,
    /// A second handle to the server's end of each connection, or `None` if the test does not
    /// record connections.
    pub(super) sockets: Mutex<Option<Vec<TcpStream>>>,
    /// The number of request handlers and response bodies that wait forever and have not been
    /// dropped.
    pub(super) waiting: AtomicUsize,
    pub(super) ledger: Arc<Mutex<Ledger<String>>>,
}

impl State {
    /// Takes a step for `tenant`, and returns the number of steps that `loud` took before it.
    fn step(&self, tenant: &str) -> usize {
        if tenant != "loud" {
            return self.steps.load(SeqCst);
        }
        thread::sleep(STEP);
        self.steps.fetch_add(1, SeqCst)
    }

    /// Returns the number of connections that have input which the server has not read.
    fn unread_sockets(&self) -> usize {
        let sockets = self.sockets.lock().unwrap();
        sockets.iter().flatten().filter(|socket| socket.peek(&mut [0]).is_ok()).count()
    }
}

pub(super) struct Server {
    pub(super) address: SocketAddr,
    pub(super) state: Data<State>,
    pub(super) handle: ServerHandle,
    pub(super) thread: Option<JoinHandle<()>>,
}

impl Server {
    pub(super) fn start(setup: Setup) -> Self {
        Self::with_options(setup, ExecutorOptions::default)
    }

    /// Starts a server that allows two unfinished futures per tenant, and three in total.
    pub(super) fn limited(setup: Setup) -> Self {
        let options = || ExecutorOptions { tenant_max: TENANT_MAX, max: MAX, ..Default::default() };
        Self::with_options(setup, options)
    }

    fn with_options(setup: Setup, options: fn() -> ExecutorOptions<String>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let state = Data::new(State::default());
        let (for_app, for_sockets) = (state.clone(), state.clone());
        let app = move || {
            let tenants = Tenants::new(|request| tenant(request.request()));
            let tenants = tenants.options(options()).ledger(for_app.ledger.clone());
            let tenants = Condition::new(WITH_TENANTS.contains(&setup), tenants);
            App::new().wrap(tenants).app_data(for_app.clone()).configure(routes)
        };
        let record = move |socket: &dyn Any, _: &mut Extensions| {
            if let Some(sockets) = &mut *for_sockets.sockets.lock().unwrap() {
                let socket = socket.downcast_ref::<actix_web::rt::net::TcpStream>().unwrap();
                sockets.push(socket.as_fd().try_clone_to_owned().unwrap().into());
            }
        };
        // The servers have the same methods but no common trait.
        macro_rules! run {
            ($server:expr) => {
                $server
                    .workers(1)
                    .disable_signals()
                    .on_connect(record)
                    .keep_alive(KeepAlive::Os)
                    .client_request_timeout(Duration::ZERO)
                    .shutdown_timeout(3_600)
                    .listen(listener)
                    .unwrap()
                    .run()
            };
        }
        let server = match setup {
            Setup::Stock | Setup::Middleware => run!(HttpServer::new(app).tcp_nodelay(true)),
            Setup::ByPeer | Setup::Fair => run!(FairServer::new(app)),
        };
        let handle = server.handle();
        let thread = thread::spawn(|| actix::System::new().block_on(server).unwrap());
        Self { address, state, handle, thread: Some(thread) }
    }

    pub(super) fn connect(&self) -> Client {
        Client::new(TcpStream::connect(self.address).unwrap())
    }

    /// Blocks the server's worker thread while `send` runs. The worker then receives all the sent
    /// data at once.
    pub(super) fn hold(&self, send: impl FnOnce()) {
        let mut holder = self.connect();
        holder.send("holder", "/hold");
        until("the worker is held", || self.state.is_held.load(SeqCst));
        send();
        self.state.is_held.store(false, SeqCst);
        assert_eq!(holder.response().status, 200);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.state.is_held.store(false, SeqCst);
        // Calling `stop` sends the command, so its future need not be awaited.
        drop(self.handle.stop(false));
        self.thread.take().map(JoinHandle::join);
    }
}

fn tenant(request: &HttpRequest) -> String {
    request.headers().get("x-tenant").unwrap().to_str().unwrap().to_owned()
}

/// Returns a pattern of `len` bytes that reveals lost, duplicated or reordered data.
pub(super) fn pattern(len: usize) -> Vec<u8> {
    (0..len).map(|n| (n % 251) as u8).collect()
}

fn routes(config: &mut ServiceConfig) {
    let failing = |fail: fn() -> std::io::Result<Bytes>| {
        let chunks =
            move || stream::iter(0..2).map(move |n| if n == 0 { Ok("a".into()) } else { fail() });
        web::to(move || async move { HttpResponse::Ok().streaming(chunks()) })
    };
    config
        .route("/hold", web::to(hold))
        .route("/step", web::to(step))
        .route("/endless", web::to(endless))
        .route("/socket", web::to(socket))
        .route("/spawn", web::to(spawn))
        .route("/upload", web::to(upload))
        .route("/tenant", web::to(async |request: HttpRequest| tenant(&request)))
        .route("/bytes/{len}", web::to(async |len: web::Path<usize>| pattern(*len)))
        .route("/echo", web::to(async |body: Payload| HttpResponse::Ok().streaming(body)))
        .route("/no-content", web::to(HttpResponse::NoContent))
        .route("/wait", web::to(wait))
        .route("/wait-in-body", web::to(wait_in_body))
        .route("/panic", web::to(async || -> String { panic!("this handler panics") }))
        .route("/panic-in-body", failing(|| panic!("this body panics")))
        .route("/error-in-body", failing(|| Err(std::io::Error::other("this body fails"))));
}

fn streaming(chunks: impl Stream<Item = Bytes> + 'static) -> HttpResponse {
    HttpResponse::Ok().streaming(chunks.map(Ok::<_, !>))
}

async fn hold(state: Data<State>) -> &'static str {
    state.is_held.store(true, SeqCst);
    until("the worker is released", || !state.is_held.load(SeqCst));
    state.steps.store(0, SeqCst);
    "released"
}

async fn step(request: HttpRequest, state: Data<State>) -> String {
    state.step(&tenant(&request)).to_string()
}

/// Streams a body that is always ready, with one step for each byte.
async fn endless(request: HttpRequest, state: Data<State>) -> HttpResponse {
    let tenant = tenant(&request);
    streaming(stream::repeat(Bytes::from("x")).inspect(move |_| _ = state.step(&tenant)))
}

/// Upgrades the connection, and takes one step per message. Each reply has two bytes: the number of
/// earlier steps of `loud`, and the number of sockets with unread input. Messages are not framed,
/// because the server does not parse WebSocket frames.
async fn socket(request: HttpRequest, state: Data<State>, messages: Payload) -> HttpResponse {
    let tenant = tenant(&request);
    let answers = messages.map(move |message| {
        message.map(|_| Bytes::from(vec![state.step(&tenant) as u8, state.unread_sockets() as u8]))
    });
    HttpResponse::SwitchingProtocols().upgrade("websocket").streaming(answers)
}

/// Spawns a future that spawns another, which takes steps forever.
async fn spawn(request: HttpRequest, state: Data<State>) -> String {
    let tenant = tenant(&request);
    let busy = poll_fn(move |cx| {
        state.step(&tenant);
        cx.waker().wake_by_ref();
        std::task::Poll::Pending
    });
    format!("{:?}", fair::spawn(async { fair::spawn(busy).unwrap() }))
}

/// Takes a step for each chunk of the upload, and returns the most bytes handled in one poll.
async fn upload(state: Data<State>, mut body: Payload) -> String {
    let in_this_poll = std::cell::Cell::new(0);
    let mut read = pin!(async {
        while let Some(chunk) = body.next().await {
            state.step("loud");
            in_this_poll.set(in_this_poll.get() + chunk.unwrap().len());
        }
    });
    let mut most = 0;
    poll_fn(|cx| {
        let poll = read.as_mut().poll(cx);
        most = most.max(in_this_poll.take());
        poll
    })
    .await;
    most.to_string()
}

/// Counts towards [`State::waiting`] until it is dropped.
struct Waiting(Data<State>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, SeqCst);
    }
}

async fn wait(state: Data<State>) -> Bytes {
    state.waiting.fetch_add(1, SeqCst);
    let _waiting = Waiting(state);
    pending().await
}

async fn wait_in_body(state: Data<State>) -> HttpResponse {
    streaming(stream::once(wait(state)))
}
