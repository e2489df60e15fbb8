//! The methods of [`Mesh`] that run the node until it stops, and stop it.

use std::io;
use std::time::Duration;

use meshwork_actors::runtime::overseer::StopReason;

use super::mesh::{Inner, Mesh};
use crate::node::lifecycle::pause::StartPause;
use crate::node::lifecycle::remote_drain::DrainWatch;
use crate::node::lifecycle::serve;
use crate::node::lifecycle::shutdown::ShutdownReport;

impl Mesh {
    /// Runs `server` alongside the node until the process is asked to exit, then shuts both down
    /// gracefully.
    ///
    /// On SIGINT or SIGTERM, or when the node stops, this calls `stop`. That function should make
    /// the server refuse new requests and finish the current ones, which can still use the node.
    /// The node then [shuts down](Self::shutdown). The node also shuts down if the server exits by
    /// itself.
    ///
    /// `deadline` is the total time for stopping the server and then the node. The server gets at
    /// most half of it, so that running jobs have time to finish even if a client never
    /// disconnects. A second signal stops the server and the node immediately.
    ///
    /// If the server is still running a second after `stop`, the node ends its
    /// [subscriptions](crate::live) and its other streams, so that responses with server-sent events
    /// finish. Streams that handlers and singletons have opened stay open until the node stops.
    /// So does [`job_events`](Self::job_events), because jobs still finish.
    ///
    /// An operator's request to [drain](crate::MeshHandle::drain_node) the node has the same effect as the first
    /// signal, and it still takes two signals to stop immediately.
    ///
    /// Disable the server's own signal handling. Otherwise the server may stop the actix `System`
    /// first, which aborts every running handler.
    ///
    /// Stopping an actix-web server closes the pooled connections that its requests have opened.
    /// Running jobs may be using those connections. With such a server, or in an actix `System`,
    /// the node therefore stops starting jobs, and waits for the running jobs before calling
    /// `stop`. The wait ends early after three quarters of `deadline`, or when a caller awaits an
    /// outcome. [`AppRuntime::enter`](crate::AppRuntime::enter) keeps the connections open even if
    /// the wait ends early.
    ///
    /// Returns the server's output, or `None` if the server did not finish in time, together with
    /// the shutdown report.
    ///
    /// # Errors
    ///
    /// If a failure has stopped the node, this method stops the server and then returns an error.
    /// Return that error from `main`, so that a supervisor restarts the process.
    /// [`stopped`](Self::stopped) has the reason.
    ///
    /// Also returns an error if the signal handlers cannot be installed. In that case `server` has
    /// not been polled and the node keeps running.
    ///
    /// # Examples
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
        let Inner { shutdown, wired, backend, .. } = &*self.0;
        let pause =
            StartPause { shutdown, executor: &wired.pause_starts, callers: &backend.callers };
        serve::serve(pause, self.watch_drain(), self.live(), server, stop, deadline).await
    }

    pub(crate) fn watch_drain(&self) -> DrainWatch {
        self.0.remote_drain.watch()
    }

    /// Shuts the node down gracefully, giving running handlers up to `deadline` to finish.
    ///
    /// The node stops accepting jobs, releases its unstarted jobs to the store, and waits for
    /// running handlers. It then gives up its lease, leaves the mesh and stops. Jobs that handlers
    /// [enqueue](crate::JobContext::enqueue) during this time are stored and run on other nodes.
    ///
    /// Connections that handlers have opened, and tasks that they have spawned, keep working until the last
    /// clone of this handle is dropped.
    ///
    /// The shutdown continues even if the returned future is dropped after its first poll. If this
    /// is called more than once, the earliest deadline applies and every caller receives the same
    /// report.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use std::time::Duration;
    /// # async fn example(mesh: Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let report = mesh.shutdown(Duration::from_secs(30)).await;
    /// println!("{report:?}");
    /// # Ok(()) }
    /// ```
    #[doc(alias = "drain")]
    pub async fn shutdown(&self, deadline: Duration) -> ShutdownReport {
        self.0.shutdown.run(deadline).await
    }

    /// Requests a shutdown without waiting for it.
    pub(crate) fn request_shutdown(&self, deadline: Duration) {
        self.0.shutdown.request(deadline);
    }

    /// Waits until the node has stopped and returns the reason.
    pub async fn stopped(&self) -> StopReason {
        self.0.shutdown.wait().await.reason
    }
}
