//! Implements `meshwork node`: starts a node from its settings, runs it until a signal arrives, and drains
//! it.

use std::process::ExitCode;
use std::rc::Rc;

use actix_rt::System;
use futures_util::{Stream, StreamExt};
use meshwork_actors::platform::require_passes;
use meshwork_actors::platform::signals::Signal;

use crate::cli::args::NodeArgs;
use crate::cli::command::ShellCommands;
use crate::cli::digest;
use crate::cli::output;
use crate::cli::reload::Reloader;
use crate::cli::run_settings::RunSettings;
use crate::cli::settings;
use crate::cli::signals::{self, ShutdownSignals};
#[cfg(target_os = "linux")]
use crate::cli::systemd;
use crate::cli::text;
use crate::membership::{Change, MembershipDelivery};
use crate::node::control::service::{ControlService, Reload};
use crate::node::control::socket::{self, BoundSocket, SocketError};
use crate::web::{self, Access, Dashboard, Listener, Serving, WebError};
use crate::{Delivery, Mesh, MeshBuilder, NodeId, StartError};

/// Runs the node.
pub(crate) fn run(args: &NodeArgs) -> ExitCode {
    let (builder, run) = match args.configure() {
        Ok(configured) => configured,
        Err(error) => {
            output::err(&format!("error: {error}"));
            #[cfg(target_os = "linux")]
            systemd::failed(&error);
            return ExitCode::from(2);
        }
    };
    let done = if args.print_config {
        let config = builder.to_toml().map_err(|e| format_start_error(e.into()));
        let config = config.map(|config| run.to_toml() + &config);
        config.and_then(|config| text::print_exactly(config.as_bytes())).map(|_| ExitCode::SUCCESS)
    } else {
        System::new().block_on(run_node(builder, &run, args))
    };
    match done {
        Ok(code) => code,
        Err(error) => {
            output::err(&format!("error: {error}"));
            #[cfg(target_os = "linux")]
            systemd::failed(&error);
            ExitCode::FAILURE
        }
    }
}

async fn run_node(
    builder: MeshBuilder,
    run: &RunSettings,
    args: &NodeArgs,
) -> Result<ExitCode, String> {
    if args.http_passes.is_some() {
        require_passes().map_err(|e| format!("--http-passes: {e}"))?;
    }
    // From here on, a signal shuts the node down gracefully, even during startup.
    let mut signals =
        ShutdownSignals::new().map_err(|e| format!("failed to install signal handlers: {e}"))?;
    let reloader =
        Rc::new(Reloader::new(args, &builder, run).map_err(|e| format_start_error(e.into()))?);
    let hangup = reloader.has_file().then(|| signals.take_hangup()).transpose();
    let hangup = hangup.map_err(|e| format!("failed to install signal handlers: {e}"))?;
    let id = NodeId::new(builder.node_id()).map_err(|e| format!("id: {e}"))?;
    let socket = bind_socket(args, &id).await?;
    let http = args.http.http.is_some().then(|| args.http.bind()).transpose()?;
    args.http.warn_of_single_token();
    warn_of_ignored_url(&builder);
    let mut waiting = builder.program.waiting.0.subscribe();
    let (builder, commands) = ShellCommands::register(builder, run);
    let builder = if run.is_empty() { builder.job(digest::handle) } else { builder };
    let mut start = std::pin::pin!(builder.status_socket(None).start());
    let mesh = tokio::select! {
        mesh = &mut start => mesh.map_err(format_start_error)?,
        _ = signals.next() => {
            // Handlers may already be running while the node waits for a seed to respond, so finish
            // starting and then drain.
            let mesh = tokio::select! {
                mesh = &mut start => mesh.map_err(format_start_error)?,
                Ok(_) = waiting.wait_for(|is_waiting| *is_waiting) => return Ok(ExitCode::SUCCESS),
                signal = signals.next() => return Ok(ExitCode::from(signals::exit_status(signal))),
            };
            return Ok(leave(&mesh, &commands, &mut signals, LeaveCause::Signal).await);
        }
    };
    commands.start_workers();
    let mut drain = mesh.watch_drain();
    // Subscribe before printing the first line, because a script that reads it may start a peer at
    // once.
    let members = mesh.events();
    output::out(&format!(
        "{}: generation {}, gossip {}, steal {}, socket {}",
        mesh.id(),
        mesh.generation(),
        mesh.gossip_addr(),
        mesh.steal_addr(),
        socket.as_ref().map_or_else(|| "none".to_owned(), |it| it.path().display().to_string()),
    ));
    // Keep serving until the node has drained, so that /readyz can report the drain.
    let _page = match http.map(|http| serve_page(&mesh, args, http)).transpose() {
        Ok(page) => page.inspect(|page| output::out(&format!("page {}", page.url()))),
        Err(error) => {
            let _ = leave(&mesh, &commands, &mut signals, LeaveCause::Signal).await;
            return Err(format!("--http: {error}"));
        }
    };
    #[cfg(target_os = "linux")]
    systemd::started(&mesh);
    actix_rt::spawn(print_membership_changes(members));
    let reload: Reload = Rc::new({
        let mesh = mesh.clone();
        move || {
            let (reloader, mesh) = (reloader.clone(), mesh.clone());
            Box::pin(async move { reloader.reload(&mesh).await })
        }
    });
    if let Some(hangup) = hangup {
        actix_rt::spawn(reload_on_hangup(hangup, reload.clone()));
    }
    // Dropping this future removes the socket file, before this function returns.
    let serve = async {
        match socket {
            Some(socket) => {
                socket::serve(socket, ControlService::new(mesh.clone(), Some(reload))).await;
            }
            None => std::future::pending().await,
        }
    };
    let ended = async {
        tokio::select! {
            biased;
            _ = signals.next() => Ok(LeaveCause::Signal),
            () = drain.requested() => Ok(LeaveCause::Request),
            reason = mesh.stopped() => Err(reason),
            () = mesh.idle_for(args.until_idle.unwrap_or_default()), if args.until_idle.is_some() => {
                Ok(LeaveCause::Request)
            }
        }
    };
    tokio::select! {
        () = serve => Err("the control socket stopped accepting connections".into()),
        ended = ended => match ended {
            Err(reason) => Err(format!("the node has stopped: {reason}")),
            Ok(cause) => Ok(leave(&mesh, &commands, &mut signals, cause).await),
        },
    }
}

/// Binds the control socket. An I/O error at the default path is not fatal, because a container may
/// have no writable folder.
async fn bind_socket(args: &NodeArgs, id: &NodeId) -> Result<Option<BoundSocket>, String> {
    let path = args.socket.clone().unwrap_or_else(|| socket::default_path(id));
    match socket::bind(&path).await {
        Ok(socket) => Ok(Some(socket)),
        Err(error @ SocketError::Io { .. }) if args.socket.is_none() => {
            tracing::info!(
                %error,
                "running without a control socket, so `meshwork status` and `meshwork reload` \
                 cannot reach this node",
            );
            Ok(None)
        }
        Err(error) => Err(format!("--socket: {error}")),
    }
}

/// Warns if `DATABASE_URL` is set but the store is a local file. Hosting platforms set that
/// variable, and discard local files at each deployment.
fn warn_of_ignored_url(builder: &MeshBuilder) {
    if builder.config.store.is_sqlite()
        && let Some(file) = builder.config.store.text()
        && std::env::var_os("DATABASE_URL").is_some_and(|url| !url.is_empty())
    {
        tracing::warn!(
            file,
            runbook = "docs/runbook/stores.md#local-store",
            "DATABASE_URL is set, but this node keeps its jobs in a local file; to use that \
             database, set MESHWORK_STORE to its URL",
        );
    }
}

/// Formats a start error, naming the relevant flag.
fn format_start_error(error: StartError) -> String {
    match error {
        StartError::Store(error) => format!("--db: {error}"),
        StartError::DuplicateHandler(kind) => format!(
            "--run: the job kind `{kind}` has more than one command; use one --run or --worker flag per kind"
        ),
        error => settings::with_flag(&error.to_string()),
    }
}

fn serve_page(
    mesh: &Mesh,
    args: &NodeArgs,
    (access, listener): (Access, Listener),
) -> Result<Serving, WebError> {
    let dashboard = match &args.http_passes {
        Some(directory) => Dashboard::with_passes(mesh, access, directory)?,
        None => Dashboard::new(mesh, access)?,
    };
    web::serve(&dashboard, listener)
}

async fn reload_on_hangup(mut hangup: Signal, reload: Reload) {
    while hangup.recv().await.is_some() {
        // A failed reload has already been logged.
        if let Ok(reloaded) = reload().await {
            output::out(&reloaded.to_string());
        }
    }
}

/// Prints a line for each membership change.
async fn print_membership_changes(mut events: impl Stream<Item = MembershipDelivery> + Unpin) {
    while let Some(delivery) = events.next().await {
        let Delivery::Event(event) = delivery else { continue };
        let change = match event.change {
            Change::Joined => "joined",
            Change::Suspected => "is suspected",
            Change::Recovered => "has recovered",
            Change::Died => "is dead",
            Change::Left => "left",
            Change::Isolated => "is isolated: no other member responds to it",
            Change::Reconnected => "has reconnected",
            // Only the member's record changed, not its state.
            _ => continue,
        };
        output::out(&format!("{} {change}", event.member.id));
    }
}

/// Why the node leaves the mesh.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaveCause {
    /// A signal or an error. The next signal stops the node immediately.
    Signal,
    /// A drain request or `--until-idle`. A SIGTERM that follows must not abort jobs.
    Request,
}

async fn leave(
    mesh: &Mesh,
    commands: &ShellCommands,
    signals: &mut ShutdownSignals,
    cause: LeaveCause,
) -> ExitCode {
    let limit = mesh.drain_limit();
    #[cfg(target_os = "linux")]
    systemd::stopping(limit);
    let to_abort = if cause == LeaveCause::Signal { "a second signal" } else { "two signals" };
    output::out(&format!(
        "draining for up to {} s; send {to_abort} to stop immediately",
        limit.as_secs()
    ));
    let abort = async {
        if cause == LeaveCause::Request {
            signals.next().await;
        }
        signals.next().await
    };
    tokio::select! {
        report = commands.drain(mesh, limit) => {
            if let Some(reason) = &report.fault {
                let error = format!("the node has stopped: {reason}");
                #[cfg(target_os = "linux")]
                systemd::failed(&error);
                return output::exit_code(Err(error));
            }
            let jobs = if report.finished { "all running jobs finished" } else { "unfinished jobs were aborted" };
            output::out(&format!("left the mesh: {jobs}, {} queued jobs were released", report.released));
            ExitCode::SUCCESS
        }
        signal = abort => ExitCode::from(signals::exit_status(signal)),
    }
}
