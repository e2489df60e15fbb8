//! The app under test, on a server with one worker.

use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use actix_rt::{Arbiter, ArbiterHandle, System};
use actix_web::dev::ServerHandle;
use actix_web::http::KeepAlive;
use actix_web::web::{self, Bytes, BytesMut, ServiceConfig};
use actix_web::{App, HttpRequest, HttpResponse, HttpServer};
use futures_util::{StreamExt, stream};
use meshwork::web::fair::{self, FairServer, Tenants};
use rustix::thread::{CpuSet, sched_setaffinity};
use rustix::time::{ClockId, clock_gettime};

pub(crate) const MESSAGE_BYTES: usize = 32;
/// A client's frame: two bytes of header, four of mask, and the message.
pub(crate) const FRAME_BYTES: usize = 6 + MESSAGE_BYTES;

/// The number of requests, chunks and messages that have been served to the flooding tenant.
pub(crate) static UNITS: AtomicU64 = AtomicU64::new(0);
/// The value of [`UNITS`] when the bystander was last served.
pub(crate) static UNITS_AT_BYSTANDER: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy)]
pub(crate) enum Setup {
    Stock,
    Middleware,
    Fair,
}

impl Setup {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Stock => "HttpServer",
            Self::Middleware => "HttpServer + Tenants",
            Self::Fair => "FairServer + Tenants",
        }
    }
}

/// The worker's totals so far.
pub(crate) struct Work {
    pub(crate) units: u64,
    pub(crate) cpu: Duration,
}

pub(crate) struct Running {
    pub(crate) address: SocketAddr,
    pub(crate) setup: Setup,
    handle: ServerHandle,
    worker: ArbiterHandle,
    thread: JoinHandle<()>,
}

impl Running {
    pub(crate) fn start(setup: Setup, cpu: CpuSet) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let address = listener.local_addr().expect("read the address");
        rustix::net::listen(&listener, 1_024).expect("raise the backlog");
        let (worker_sender, worker) = mpsc::channel();
        let plain = move || {
            sched_setaffinity(None, &cpu).expect("set the CPU affinity");
            worker_sender.send(Arbiter::current()).expect("the benchmark waits");
            App::new().configure(routes)
        };
        let isolated = {
            let plain = plain.clone();
            move || plain().wrap(Tenants::new(|request| request.headers().get("x-tenant").cloned()))
        };
        // The servers have the same methods but no common trait.
        macro_rules! run {
            ($server:expr) => {
                $server
                    .workers(1)
                    .disable_signals()
                    .keep_alive(KeepAlive::Os)
                    .client_request_timeout(Duration::ZERO)
                    .listen(listener)
                    .expect("listen")
                    .run()
            };
        }
        let server = match setup {
            Setup::Stock => run!(HttpServer::new(plain).tcp_nodelay(true)),
            Setup::Middleware => run!(HttpServer::new(isolated).tcp_nodelay(true)),
            Setup::Fair => run!(FairServer::new(isolated)),
        };
        let handle = server.handle();
        let thread = thread::spawn(move || System::new().block_on(server).expect("serve"));
        Self { address, setup, handle, worker: worker.recv().expect("the worker starts"), thread }
    }

    pub(crate) fn work(&self) -> Work {
        let (sender, work) = mpsc::channel();
        self.worker.spawn_fn(move || {
            let cpu = clock_gettime(ClockId::ThreadCPUTime).try_into().expect("a positive time");
            sender.send(Work { units: UNITS.load(Ordering::Relaxed), cpu }).expect("a receiver");
        });
        work.recv().expect("the worker runs")
    }

    pub(crate) fn stop(self) {
        // Calling `stop` already sends the command. The returned future would only wait for the
        // server to stop.
        drop(self.handle.stop(false));
        self.thread.join().expect("the server stops");
    }
}

fn routes(config: &mut ServiceConfig) {
    let answer = |time| {
        web::get().to(move |request: HttpRequest| async move {
            worker_for(&request, time)();
            "done"
        })
    };
    config
        .route("/work", answer(Duration::from_micros(100)))
        .route("/empty", answer(Duration::ZERO))
        .route("/stream/{chunks}", web::get().to(download))
        .route("/socket", web::get().to(socket));
}

/// Returns a function that does one unit of work for the tenant of `request`.
fn worker_for(request: &HttpRequest, time: Duration) -> impl Fn() + use<> {
    let is_flood = request.headers().get("x-tenant").is_some_and(|tenant| tenant == "loud");
    move || {
        if is_flood {
            UNITS.fetch_add(1, Ordering::Relaxed);
        } else {
            UNITS_AT_BYSTANDER.store(UNITS.load(Ordering::Relaxed), Ordering::Relaxed);
        }
        let began = Instant::now();
        while began.elapsed() < time {
            std::hint::spin_loop();
        }
    }
}

async fn download(request: HttpRequest, chunks: web::Path<usize>) -> HttpResponse {
    let work = worker_for(&request, Duration::from_micros(20));
    HttpResponse::Ok().streaming(stream::iter(0..*chunks).map(move |_| {
        work();
        Ok::<_, !>(Bytes::from_static(&[b'c'; 1 << 10]))
    }))
}

/// Echoes frames as an app on actix-ws does: a spawned task reads the request's payload, and sends
/// frames to the response's body through a channel. The handshake omits the WebSocket key.
async fn socket(request: HttpRequest, mut payload: web::Payload) -> HttpResponse {
    let work = worker_for(&request, Duration::from_micros(20));
    let (sender, mut echoes) = tokio::sync::mpsc::channel(32);
    let echo = async move {
        let mut input = BytesMut::new();
        while let Some(Ok(bytes)) = payload.next().await {
            input.extend_from_slice(&bytes);
            while input.len() >= FRAME_BYTES {
                let frame = input.split_to(FRAME_BYTES);
                let message = frame[6..].iter().zip(frame[2..6].iter().cycle()).map(|(a, b)| a ^ b);
                let echo: Bytes = [0x82, MESSAGE_BYTES as u8].into_iter().chain(message).collect();
                work();
                if sender.send(Ok::<_, !>(echo)).await.is_err() {
                    return;
                }
            }
        }
    };
    fair::spawn(echo).expect("the tenant is within its limit");
    let body = stream::poll_fn(move |cx| echoes.poll_recv(cx));
    HttpResponse::SwitchingProtocols().upgrade("websocket").streaming(body)
}
