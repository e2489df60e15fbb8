//! A node beside its user's server: who stops first.

use std::future::Future;
use std::io;
use std::time::Duration;

use meshwork_actors::runtime::clock::Clock;

use crate::node::handle::mesh::Mesh;
use crate::node::lifecycle::drain::ShutdownReport;

impl Mesh {
    /// Runs `server` beside the node until the program is asked to end, and ends both in order.
    ///
    /// At SIGINT or SIGTERM, or when the node stops, `stop` asks the server to take no more and to
    /// finish what it has, while the node still runs; then the node shuts down
    /// ([`Mesh::shutdown`]). Both together have until `deadline`, of which the server may use one half: a
    /// client that never hangs up must not cost the handlers their time. A second signal ends both at
    /// once. When the server ends by itself, the node shuts down.
    ///
    /// The signals must be the node's alone: a server that handles them itself may end the `System`
    /// first, and every handler with it. With actix-web:
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use actix_web::{App, HttpServer};
    /// # async fn run(mesh: meshwork::Mesh) -> std::io::Result<()> {
    /// let server = HttpServer::new(App::new).bind("127.0.0.1:8080")?.disable_signals().run();
    /// let handle = server.handle();
    /// let (served, report) =
    ///     mesh.serve(server, move || handle.stop(true), Duration::from_secs(30)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Returns what the server returned, `None` if it did not end in time, and how the shutdown went.
    ///
    /// # Errors
    /// The system's, when signals cannot be waited for. Nothing was begun then.
    pub async fn serve<S, F>(
        &self,
        server: S,
        stop: impl FnOnce() -> F,
        deadline: Duration,
    ) -> io::Result<(Option<S::Output>, ShutdownReport)>
    where
        S: Future,
        F: Future,
    {
        let mut signals = Signals::new()?;
        let mut server = std::pin::pin!(server);
        let served = tokio::select! {
            served = &mut server => Some(served),
            () = signals.next() => None,
            _ = self.stopped() => None,
        };
        let until = Clock.now() + deadline;
        let served = match served {
            Some(served) => Some(served),
            None => tokio::select! {
                (_, served) = futures_util::future::join(stop(), &mut server) => Some(served),
                () = actix_rt::time::sleep(deadline / 2) => None,
                () = signals.next() => {
                    return Ok((None, self.shutdown(Duration::ZERO).await));
                }
            },
        };
        let left = until.saturating_since(Clock.now());
        let report = tokio::select! {
            report = self.shutdown(left) => report,
            () = signals.next() => self.shutdown(Duration::ZERO).await,
        };
        Ok((served, report))
    }
}

/// The signals that ask a program to end.
#[cfg(unix)]
struct Signals {
    interrupt: actix_rt::signal::unix::Signal,
    terminate: actix_rt::signal::unix::Signal,
}

#[cfg(unix)]
impl Signals {
    fn new() -> io::Result<Self> {
        use actix_rt::signal::unix::{SignalKind, signal};

        let (interrupt, terminate) = (SignalKind::interrupt(), SignalKind::terminate());
        Ok(Self { interrupt: signal(interrupt)?, terminate: signal(terminate)? })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

#[cfg(not(unix))]
struct Signals;

#[cfg(not(unix))]
impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self)
    }

    async fn next(&mut self) {
        // Without a handler the system ends the program itself.
        if actix_rt::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
