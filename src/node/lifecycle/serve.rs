//! Runs the user's server alongside a node. On a signal or a drain request, stops the server first
//! and the node second. Before it stops an actix-web server, it lets the running jobs finish.

use std::any::type_name;
use std::future::Future;
use std::io;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join, join3};
use meshwork_actors::live::handle::Live;
use meshwork_actors::platform::signals::{Signal, SignalKind};
use meshwork_actors::runtime::clock::Clock;

use crate::node::lifecycle::pause::StartPause;
use crate::node::lifecycle::remote_drain::DrainWatch;
use crate::node::lifecycle::shutdown::ShutdownReport;

/// How long a stopping server's requests can still use the node's streams. A response that streams
/// to a browser never ends by itself, and would keep the server from stopping.
const STREAM_GRACE: Duration = Duration::from_secs(1);

/// Implements [`Mesh::serve`](crate::Mesh::serve).
pub(crate) async fn serve<S: Future, F: Future>(
    pause: StartPause<'_>,
    mut drain: DrainWatch,
    live: &Live,
    server: S,
    stop: impl FnOnce() -> F,
    deadline: Duration,
) -> io::Result<(Option<S::Output>, ShutdownReport)> {
    let shutdown = pause.shutdown;
    let mut signals = ExitSignals::new()?;
    let mut server = std::pin::pin!(server);
    let mut awaits_first_signal = false;
    let mut served = tokio::select! {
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
    if served.is_none() && may_be_actix_web::<S, F>() {
        tokio::select! {
            output = &mut server => served = Some(output),
            () = pause.begin(until) => {}
            () = actix_rt::time::sleep(deadline / 4 * 3) => {}
            _ = shutdown.wait() => {}
            () = &mut second_signal => {
                _ = join(stop(), &mut server).now_or_never();
                return Ok((None, shutdown.run(Duration::ZERO).await.into_result()?));
            }
        }
    }
    let limit = (deadline / 2).min(until.saturating_since(Clock.now()) / 4 * 3);
    let end_streams =
        actix_rt::time::sleep(STREAM_GRACE.min(limit / 2)).map(|()| live.end_streams());
    let served = match served {
        Some(served) => Some(served),
        None => tokio::select! {
            (_, served) = join(stop(), &mut server) => Some(served),
            _ = join3(end_streams, actix_rt::time::sleep(limit), pause.end_on_demand(limit / 2)) => None,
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

/// Guesses whether the server, an opaque future, is an actix-web server. A false positive only
/// delays stopping the server.
fn may_be_actix_web<S, F>() -> bool {
    actix_rt::System::is_registered() || type_name::<(S, F)>().contains("actix_server::")
}

/// The signals that request a shutdown: SIGINT and SIGTERM.
struct ExitSignals {
    interrupt: Signal,
    terminate: Signal,
}

impl ExitSignals {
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
