//! A loopback TCP proxy that counts round trips and adds latency.
//!
//! It uses blocking threads, because tokio's timers are only accurate to a millisecond.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// A proxy that runs until the process exits.
pub struct Proxy {
    /// The URL of the database through the proxy.
    pub url: String,
    round_trips: Arc<AtomicU64>,
}

impl Proxy {
    /// Starts a proxy for the database at `url`. The proxy holds back the server's data for
    /// `delay`.
    pub fn start(url: &str, delay: Duration) -> Result<Self> {
        const FORM: &str = "the proxy needs a URL of the form postgres://USER@HOST:PORT/DATABASE";
        let (user, rest) = url.split_once('@').context(FORM)?;
        let (server, database) = rest.split_once('/').context(FORM)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let url = format!("{user}@{}/{database}", listener.local_addr()?);
        let round_trips = Arc::new(AtomicU64::new(0));
        let (server, counter) = (server.to_owned(), Arc::clone(&round_trips));
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (server, counter) = (server.clone(), Arc::clone(&counter));
                thread::spawn(move || {
                    if let Err(error) = relay(&client, &server, delay, &counter) {
                        eprintln!("proxy failed to connect to {server}: {error}");
                    }
                });
            }
        });
        Ok(Self { url, round_trips })
    }

    /// Returns how often a client has sent data after receiving some, over all connections.
    /// Pipelined statements therefore count once.
    pub fn round_trips(&self) -> u64 {
        self.round_trips.load(Ordering::Relaxed)
    }
}

fn relay(client: &TcpStream, server: &str, delay: Duration, trips: &AtomicU64) -> io::Result<()> {
    let server = &TcpStream::connect(server)?;
    server.set_nodelay(true)?;
    client.set_nodelay(true)?;
    let is_answered = &AtomicBool::new(true);
    let (replies, delayed) = mpsc::sync_channel::<(Instant, Vec<u8>)>(1_024);
    thread::scope(|scope| {
        scope.spawn(move || {
            read_all(server, |data| replies.send((Instant::now() + delay, data.to_vec())).is_ok());
        });
        scope.spawn(move || {
            for (due, data) in delayed {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                is_answered.store(true, Ordering::SeqCst);
                if Write::write_all(&mut &*client, &data).is_err() {
                    break;
                }
            }
            let _ = client.shutdown(Shutdown::Both);
        });
        read_all(client, |data| {
            trips.fetch_add(is_answered.swap(false, Ordering::SeqCst).into(), Ordering::Relaxed);
            Write::write_all(&mut &*server, data).is_ok()
        });
        let _ = server.shutdown(Shutdown::Both);
    });
    Ok(())
}

/// Passes the data of `stream` to `forward` until the stream ends or `forward` returns false.
fn read_all(mut stream: &TcpStream, mut forward: impl FnMut(&[u8]) -> bool) {
    let mut buffer = vec![0; 64 * 1_024];
    while let Ok(length @ 1..) = stream.read(&mut buffer) {
        if !forward(&buffer[..length]) {
            break;
        }
    }
}
