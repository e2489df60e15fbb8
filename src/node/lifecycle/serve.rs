//! Runs the user's server alongside a node. On a signal or a drain request, stops the server first
//! and the node second.

use std::future::Future;
use std::io;
use std::time::Duration;

use meshwork_actors::platform::signals::{Signal, SignalKind};
use meshwork_actors::runtime::clock::Clock;

use crate::node::lifecycle::remote_drain::DrainWatch;
use crate::node::lifecycle::shutdown::{Shutdown, ShutdownReport};

/// Implements [`Mesh::serve`](crate::Mesh::serve).
pub(crate) async fn serve<S: Future, F: Future>(
    shutdown: &Shutdown,
    mut drain: DrainWatch,
    server: S,
    stop: impl FnOnce() -> F,
    deadline: Duration,
) -> io::Result<(Option<S::Output>, ShutdownReport)> {
    let mut signals = Signals::new()?;
    let mut server = std::pin::pin!(server);
    let mut awaits_first_signal = false;
    let served = tokio::select! {
        served = &mut server => Some(served),
        () = signals.next() => None,
        () = drain.requested() => {
            awaits_first_signal = true;
            None
        }
        _ = shutdown.wait() => None,
    };
    let second_signal = async {
        if awaits_first_signal {
            signals.next().await;
        }
        signals.next().await;
    };
    let mut second_signal = std::pin::pin!(second_signal);
    let until = Clock.now() + deadline;
    let served = match served {
        Some(served) => Some(served),
        None => tokio::select! {
            (_, served) = futures_util::future::join(stop(), &mut server) => Some(served),
            () = actix_rt::time::sleep(deadline / 2) => None,
            () = &mut second_signal => {
                return Ok((None, shutdown.run(Duration::ZERO).await.into_result()?));
            }
        },
    };
    let left = until.saturating_since(Clock.now());
    let report = tokio::select! {
        report = shutdown.run(left) => report,
        () = second_signal => shutdown.run(Duration::ZERO).await,
    };
    Ok((served, report.into_result()?))
}

/// The signals that ask a program to end.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        let (interrupt, terminate) = (SignalKind::Interrupt, SignalKind::Terminate);
        Ok(Self { interrupt: Signal::new(interrupt)?, terminate: Signal::new(terminate)? })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
