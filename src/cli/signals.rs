//! Listens for the signals that request a shutdown: SIGINT, SIGTERM and SIGHUP.

use std::io;

use actix_rt::signal::unix::{Signal, SignalKind, signal};
use futures_util::future::OptionFuture;

/// SIGINT, SIGTERM and SIGHUP, from the moment this is made.
#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` where the program was started to outlive its terminal.
    hangup: Option<Signal>,
}

impl Signals {
    /// # Errors
    /// The system's.
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: (!ignores_hangup()).then(|| signal(SignalKind::hangup())).transpose()?,
        })
    }

    /// SIGHUP ends the program no more: it is the caller's, under `nohup` too.
    pub(crate) fn take_hangup(&mut self) -> io::Result<Signal> {
        self.hangup.take().map_or_else(|| signal(SignalKind::hangup()), Ok)
    }

    /// Waits for the next one and returns its number.
    pub(crate) async fn next(&mut self) -> i32 {
        let hangup = OptionFuture::from(self.hangup.as_mut().map(Signal::recv));
        let kind = tokio::select! {
            _ = self.interrupt.recv() => SignalKind::interrupt(),
            _ = self.terminate.recv() => SignalKind::terminate(),
            Some(_) = hangup => SignalKind::hangup(),
        };
        kind.as_raw_value()
    }
}

/// Whether SIGHUP was ignored when the program was started, as `nohup` has it: to take it would end what was
/// to go on. Where there is no `/proc`, nobody can tell.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // SIGHUP is number 1, the lowest bit.
    ignored.and_then(|set| u64::from_str_radix(set.trim(), 16).ok()).is_some_and(|set| set & 1 == 1)
}

/// The exit status of a program that ended for a signal, as shells report it.
pub(crate) fn exit_status(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}
