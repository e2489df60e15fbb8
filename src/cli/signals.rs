//! Listens for the signals that request a shutdown: SIGINT, SIGTERM and SIGHUP.

use std::io;

use futures_util::future::OptionFuture;
use meshwork_actors::platform::signals::{Signal, SignalKind, ignores_hangup};

/// Receives SIGINT, SIGTERM and SIGHUP from the moment it is created.
#[derive(Debug)]
pub(crate) struct ShutdownSignals {
    interrupt: Signal,
    terminate: Signal,
    /// `None` if SIGHUP is ignored, as under `nohup`.
    hangup: Option<Signal>,
}

impl ShutdownSignals {
    /// # Errors
    /// Returns the operating system's error if a signal handler cannot be installed.
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: Signal::new(SignalKind::Interrupt)?,
            terminate: Signal::new(SignalKind::Terminate)?,
            hangup: (!ignores_hangup()).then(|| Signal::new(SignalKind::Hangup)).transpose()?,
        })
    }

    /// Hands the SIGHUP listener to the caller, even under `nohup`. From then on, SIGHUP no longer
    /// requests a shutdown.
    pub(crate) fn take_hangup(&mut self) -> io::Result<Signal> {
        self.hangup.take().map_or_else(|| Signal::new(SignalKind::Hangup), Ok)
    }

    /// Waits for the next signal and returns its number.
    pub(crate) async fn next(&mut self) -> i32 {
        let hangup = OptionFuture::from(self.hangup.as_mut().map(Signal::recv));
        let kind = tokio::select! {
            _ = self.interrupt.recv() => SignalKind::Interrupt,
            _ = self.terminate.recv() => SignalKind::Terminate,
            Some(_) = hangup => SignalKind::Hangup,
        };
        kind as i32
    }
}

/// Returns the exit status that shells report for a program terminated by `signal`.
pub(crate) fn exit_status(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}
