//! Models a proxy: one popular tenant sends small, frequent messages while another sends requests.
//!
//! Uses real loopback sockets. The clients run on their own threads and the server on a single
//! thread. To model middleware and protocol overhead, the server's work per message is ten times
//! the cost of its socket I/O.

use std::io::{Read, Write};
use std::net::TcpStream as Client;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use meshwork::fair::{ChargedExt, ExecutorOptions, FairExecutor};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::Measured;
use super::bystander::{TICK, quantile, spin};

const CONNECTIONS: usize = 2_000;
const REQUESTS: usize = 200;
const MESSAGE: [u8; 32] = [7; 32];

/// The way that the server runs its connections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Server {
    Tasks,
    Executor,
}

pub(crate) async fn measure(server: Server) -> Measured {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("it is bound");
    let executor = FairExecutor::start(ExecutorOptions::default());
    actix_rt::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let serve = async move {
                let mut stream = stream;
                // A client's first byte identifies its tenant.
                let tenant = stream.read_u8().await;
                (stream, tenant)
            };
            let executor = executor.clone();
            actix_rt::spawn(async move {
                let (stream, Ok(tenant)) = serve.await else { return };
                match server {
                    Server::Tasks => drop(actix_rt::spawn(echo(stream))),
                    Server::Executor => {
                        executor.spawn(tenant, echo(stream).charged(1)).expect("there is room");
                    }
                }
            });
        }
    });
    // Each tenant's clients run on a thread of their own. The server runs on the current thread.
    let idle = in_a_thread(move || requests(addr)).await;
    let is_over = Arc::new(AtomicBool::new(false));
    let over = is_over.clone();
    let (ready, is_ready) = tokio::sync::oneshot::channel();
    let flood = std::thread::spawn(move || flood(addr, &over, ready));
    is_ready.await.expect("all are connected");
    let beside = in_a_thread(move || requests(addr)).await;
    is_over.store(true, Ordering::Relaxed);
    let messages_per_s = in_a_thread(move || flood.join().expect("it ends")).await;
    Measured {
        bystander_p99_us: quantile(beside.clone(), 0.99),
        messages_per_s,
        over_idle_ms: (quantile(beside.clone(), 0.99) - quantile(idle, 0.99)) / 1e3,
        bystander_max_us: quantile(beside, 1.0),
        ..Measured::default()
    }
}

async fn in_a_thread<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> T {
    actix_rt::task::spawn_blocking(run).await.expect("it ends")
}

async fn echo(mut stream: TcpStream) {
    let mut message = MESSAGE;
    while stream.read_exact(&mut message).await.is_ok() {
        spin(Duration::from_micros(20));
        if stream.write_all(&message).await.is_err() {
            break;
        }
    }
}

fn connect(addr: std::net::SocketAddr, tenant: u8) -> Client {
    let mut client = Client::connect(addr).expect("the server listens");
    client.set_nodelay(true).expect("it is TCP");
    client.write_all(&[tenant]).expect("it is open");
    client
}

/// Sends a request every 10 ms, and returns the latencies in microseconds.
fn requests(addr: std::net::SocketAddr) -> Vec<f64> {
    let mut client = connect(addr, 0);
    let mut times = Vec::new();
    for _ in 0..REQUESTS {
        std::thread::sleep(TICK);
        let began = Instant::now();
        client.write_all(&MESSAGE).expect("it is open");
        client.read_exact(&mut [0; MESSAGE.len()]).expect("it is answered");
        times.push(began.elapsed().as_secs_f64() * 1e6);
    }
    times
}

/// Sends on all connections repeatedly, and returns the messages per second.
fn flood(
    addr: std::net::SocketAddr,
    is_over: &AtomicBool,
    ready: tokio::sync::oneshot::Sender<()>,
) -> f64 {
    let mut clients: Vec<Client> = (0..CONNECTIONS).map(|_| connect(addr, 1)).collect();
    ready.send(()).expect("somebody waits");
    let (began, mut messages) = (Instant::now(), 0);
    while !is_over.load(Ordering::Relaxed) {
        for client in &mut clients {
            client.write_all(&MESSAGE).expect("it is open");
        }
        for client in &mut clients {
            client.read_exact(&mut [0; MESSAGE.len()]).expect("it is answered");
            messages += 1;
        }
    }
    f64::from(messages) / began.elapsed().as_secs_f64()
}
