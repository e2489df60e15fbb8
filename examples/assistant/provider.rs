//! A mock of a language model's provider, which enforces its own limits.
//!
//! A request is the line `CUSTOMER TOKENS`. The reply is `200`, or `429` if a limit is exceeded.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The tokens per second, over all customers.
pub(crate) const TOKENS: u32 = 50_000;

/// The requests per second of each customer.
pub(crate) const REQUESTS: u32 = 2;

/// Each limit has a burst of this much of its rate.
const BURST: Duration = Duration::from_secs(2);

/// A request, as the provider has logged it.
#[derive(Clone, Copy)]
pub(crate) struct Call {
    pub(crate) at: Instant,
    pub(crate) tokens: u32,
    pub(crate) is_refused: bool,
}

#[derive(Default)]
pub(crate) struct State {
    /// When each token bucket is full again. The empty name is the bucket of all customers.
    full_at: HashMap<String, Instant>,
    /// The provider refuses every request until this time.
    pub(crate) overloaded_until: Option<Instant>,
    pub(crate) calls: Vec<Call>,
}

impl State {
    fn admit(&mut self, customer: &str, tokens: u32) -> bool {
        let (at, second) = (Instant::now(), Duration::from_secs(1));
        let buckets = [("", second * tokens / TOKENS), (customer, second / REQUESTS)]
            .map(|(name, cost)| (name, self.full_at.get(name).map_or(at, |it| at.max(*it)) + cost));
        let is_refused =
            self.overloaded_until > Some(at) || buckets.iter().any(|it| it.1 > at + BURST);
        if !is_refused {
            self.full_at.extend(buckets.map(|(name, full_at)| (name.to_owned(), full_at)));
        }
        self.calls.push(Call { at, tokens, is_refused });
        !is_refused
    }
}

#[derive(Clone)]
pub(crate) struct Provider {
    pub(crate) address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Provider {
    pub(crate) fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let provider = Self { address: listener.local_addr()?, state: Arc::default() };
        let server = provider.clone();
        // A request fails only if its node was killed.
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|it| _ = server.serve(&it));
        });
        Ok(provider)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics")
    }

    fn serve(&self, mut stream: &TcpStream) -> anyhow::Result<()> {
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line)?;
        let (customer, tokens) = line.trim().split_once(' ').unwrap_or_default();
        let is_admitted = self.state().admit(customer, tokens.parse()?);
        Ok(stream.write_all(if is_admitted { b"200" } else { b"429" })?)
    }
}
