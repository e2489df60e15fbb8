//! Drives one run from the parent process: starts the nodes, enqueues the jobs, processes the events that
//! the nodes send, and stops the nodes even if the run fails. A run that makes no progress times out.

mod controls;
mod page_data;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::{Instant, Interval, interval, timeout};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::job::JobState;
use meshwork_protocol::store::{CountJobs, Lookup};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

use crate::JobId;
use crate::admin::JobRow;
use crate::cli::digest::Digest;
use crate::cli::signals::ShutdownSignals;
use crate::demo::fleet::{Fleet, ProcessEvent};
use crate::demo::ledger::RunLedger;
use crate::demo::page::{Page, PageAction};
use crate::demo::plan::PlannedBatch;
use crate::demo::report::grouped;
use crate::demo::screen::Screen;
use crate::demo::tenants::TenantPlan;
use crate::node::control::protocol::{
    Change, ControlJobEvent, ControlRequest, ControlResponse, ControlStatus, JobRequest,
    RequestLine,
};
use crate::node::control::service::now_us;

/// The maximum number of enqueue requests in flight per node.
const UNANSWERED_MAX: usize = 4;
/// The maximum number of nodes that start concurrently. More would only contend for the database.
const STARTING_MAX: usize = 5;
/// The maximum number of stderr lines forwarded per node.
const STDERR_LINES_MAX: usize = 20;
/// The interval of the periodic work that no node event triggers.
const TICK: Duration = Duration::from_millis(50);
/// The backoff before a request to a busy node is retried.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The time without progress after which unreported outcomes are read from the database.
const LOOK_UP_AFTER: Duration = Duration::from_millis(500);
/// The maximum number of jobs per lookup.
const LOOK_UP_JOBS: usize = 500;
/// The timeout for a database request.
const STORE_LIMIT: Duration = Duration::from_secs(10);
/// The timeout for the nodes' status responses.
const STATUS_LIMIT: Duration = Duration::from_secs(2);
/// Time without any progress after which the run has failed.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// Why a run ended before it was done.
#[derive(Debug)]
pub(crate) enum RunError {
    /// The demo received this signal.
    Interrupted(i32),
    /// The output pipe was closed.
    OutputClosed,
    Failed(String),
}

impl From<io::Error> for RunError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::OutputClosed,
            _ => Self::Failed(format!("failed to write the output: {error}")),
        }
    }
}

/// The node to kill, and the number of finished jobs at which to kill it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KillAt {
    pub(crate) node: usize,
    pub(crate) done: usize,
}

/// The components and options of a run.
pub(crate) struct RunParts {
    pub(crate) names: Vec<String>,
    pub(crate) fleet: Fleet,
    pub(crate) screen: Screen,
    pub(crate) signals: ShutdownSignals,
    pub(crate) store: StoreHandle,
    pub(crate) ledger: RunLedger,
    /// Builds the job with a given sequence number.
    pub(crate) job: Box<dyn Fn(usize) -> Digest>,
    pub(crate) batches: Vec<VecDeque<PlannedBatch>>,
    /// The assignment of jobs to tenants, with `--tenants`.
    pub(crate) tenants: Option<TenantPlan>,
    pub(crate) kill: Option<KillAt>,
    /// The minimum duration of a job. The progress timeout allows for it.
    pub(crate) work: Duration,
    pub(crate) stealing: bool,
    pub(crate) latency: bool,
    pub(crate) page: Option<Arc<Page>>,
    pub(crate) actions: mpsc::Receiver<PageAction>,
    /// Whether the run stays open after all jobs have finished, until a signal arrives.
    pub(crate) lingers: bool,
}

/// The parent process's state for one run.
pub(crate) struct DemoRun {
    parts: RunParts,
    nodes: Vec<DemoNode>,
    /// The enqueue requests in flight, by request id.
    unanswered: HashMap<u64, (usize, PlannedBatch)>,
    next_request: u64,
    /// The most recently killed node.
    killed: Option<usize>,
    /// The node whose view of the members the page shows.
    observer: usize,
    /// Whether stealing and emulated latency are on, as the web page shows them. This changes only
    /// after all nodes have applied the new values.
    switches: (bool, bool),
    /// When the nodes' metrics were last requested.
    read: Instant,
    /// A node with unreported events, because it was killed or fell behind.
    unreported: Option<usize>,
    started_us: u64,
    working: bool,
    progress: Instant,
    looked_up: Instant,
    ticks: Interval,
}

/// The status of a node's process.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum ProcessStatus {
    #[default]
    Starting,
    Up,
    Ending,
    Down,
}

impl ProcessStatus {
    fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Up => "up",
            Self::Ending => "ending",
            Self::Down => "down",
        }
    }
}

#[derive(Default)]
struct DemoNode {
    process_status: ProcessStatus,
    /// Whether a request for the node's metrics is in flight. `last_read` is the id of the latest
    /// such request.
    is_read: bool,
    last_read: u64,
    addresses: Option<(SocketAddr, SocketAddr)>,
    joining: bool,
    /// The id of the latest `Arrange` request to this node, or `None` once the node has applied it.
    arranging: Option<u64>,
    present: usize,
    /// The time since which this node has seen all nodes.
    converged_us: Option<u64>,
    /// The node's response to the latest status request.
    status: Option<Box<ControlStatus>>,
    unanswered: usize,
    /// No batch is sent to the node before this time.
    busy_until: Option<Instant>,
    stderr_lines: usize,
}

impl DemoRun {
    pub(crate) fn new(parts: RunParts) -> Self {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            nodes: parts.names.iter().map(|_| DemoNode::default()).collect(),
            unanswered: HashMap::new(),
            next_request: 1,
            killed: None,
            observer: 0,
            switches: (parts.stealing, parts.latency),
            read: Instant::now(),
            unreported: None,
            started_us: 0,
            working: false,
            progress: Instant::now(),
            looked_up: Instant::now(),
            ticks,
            parts,
        }
    }

    pub(crate) fn ledger(&self) -> &RunLedger {
        &self.parts.ledger
    }

    pub(crate) fn screen(&mut self) -> &mut Screen {
        &mut self.parts.screen
    }

    pub(crate) fn killed(&self) -> Option<usize> {
        self.killed
    }

    /// Returns the time from the start of the mesh until every node saw every other, or `None` if
    /// that has not happened yet.
    pub(crate) fn converged_ms(&self) -> Option<f64> {
        let seen = self.nodes.iter().map(|node| node.converged_us);
        let last = seen.collect::<Option<Vec<_>>>()?.into_iter().max()?;
        Some(last.saturating_sub(self.started_us) as f64 / 1_000.0)
    }

    /// Starts the nodes, joins them into a mesh, and waits until they all see each other.
    pub(crate) async fn form_mesh(&mut self) -> Result<f64, RunError> {
        for _ in 0..STARTING_MAX {
            self.start_next()?;
        }
        self.until("nodes to start", |run| run.nodes.iter().all(|n| n.addresses.is_some())).await?;
        self.started_us = now_us();
        // The first node is the seed of all others, and uses the second node as its own seed.
        self.arrange(|node| Some(usize::from(node == 0)));
        self.until("nodes to see each other", |run| {
            run.nodes.iter().all(|node| node.joining) && run.converged_ms().is_some()
        })
        .await?;
        Ok(self.converged_ms().expect("it was waited for"))
    }

    /// Enqueues the jobs, and waits until each has an outcome and the nodes have sent all their
    /// events.
    pub(crate) async fn do_work(&mut self) -> Result<(), RunError> {
        self.working = true;
        self.parts.screen.start_bar(self.parts.ledger.jobs.len());
        for node in 0..self.nodes.len() {
            self.send_batches(node);
        }
        let done = self.until("jobs to finish", |run| run.parts.ledger.is_done()).await;
        self.parts.screen.flush_steals()?;
        self.parts.screen.end_bar();
        done?;
        if self.parts.lingers {
            self.parts
                .screen
                .text("all jobs have finished; the web page stays open. Press Ctrl-C to verify and exit\n")?;
            self.until("jobs to finish", |run| !run.parts.lingers && run.parts.ledger.is_done())
                .await?;
        }
        self.ask_statuses().await
    }

    /// Reads the rows of all jobs from the database.
    pub(crate) async fn rows(&self) -> Result<HashMap<JobId, JobRow>, RunError> {
        let ids: Vec<_> = self.parts.ledger.jobs.iter().map(|job| job.id).collect();
        Ok(self.look_up(&ids).await?.into_iter().map(|row| (row.id, row)).collect())
    }

    /// Stops the nodes.
    pub(crate) async fn end_nodes(&mut self) {
        self.parts.fleet.end().await;
    }

    /// Stops the nodes and closes the database. Closing the last connection cleans up the
    /// database's auxiliary files.
    pub(crate) async fn end(mut self) {
        self.end_nodes().await;
        // An unresponsive database is left unclosed, which does not corrupt it.
        let _ = timeout(STORE_LIMIT, self.parts.store.close()).await;
    }

    /// Processes events until `done` returns `true`.
    async fn until(&mut self, what: &str, done: fn(&Self) -> bool) -> Result<(), RunError> {
        self.progress = Instant::now();
        while !done(self) {
            tokio::select! {
                (node, heard) = self.parts.fleet.next_event() => self.on_process_event(node, heard)?,
                signal = self.parts.signals.next() => self.signalled(signal).await?,
                Some(pressed) = self.parts.actions.recv(), if self.working => self.on_page_action(pressed).await?,
                _ = self.ticks.tick() => self.tick().await?,
            }
            if self.parts.ledger.is_done() {
                self.progress = Instant::now();
            }
            if self.progress.elapsed() > STUCK_AFTER + 2 * self.parts.work {
                if !self.report_blockers().await? {
                    return Err(self.stuck(what).await);
                }
                self.progress = Instant::now();
            }
        }
        Ok(())
    }

    /// Waits for the result of a background thread, while processing the nodes' events.
    pub(crate) async fn wait_for<T>(
        &mut self,
        mut receiver: tokio::sync::oneshot::Receiver<T>,
    ) -> Result<T, RunError> {
        loop {
            tokio::select! {
                value = &mut receiver => {
                    return value.map_err(|_| RunError::Failed("a background thread of the demo panicked before it returned its result".into()));
                }
                (node, heard) = self.parts.fleet.next_event() => self.on_process_event(node, heard)?,
                signal = self.parts.signals.next() => return Err(RunError::Interrupted(signal)),
            }
        }
    }

    /// Handles a shutdown signal. If `--page` keeps the run open, the first signal ends it
    /// gracefully. In all other cases, the signal interrupts the run.
    async fn signalled(&mut self, signal: i32) -> Result<(), RunError> {
        if !(self.working && std::mem::take(&mut self.parts.lingers)) {
            return Err(RunError::Interrupted(signal));
        }
        if !self.parts.ledger.is_done() {
            self.parts
                .screen
                .text("waiting for the remaining jobs; press Ctrl-C again to exit immediately\n")?;
            self.report_blockers().await?;
        }
        // Reject page actions only after `report_blockers`, because a user's next action could change
        // what it reports.
        self.parts.actions.close();
        while self.parts.actions.try_recv().is_ok() {}
        Ok(())
    }

    /// Returns the indexes of the running nodes.
    fn up(&self) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|node| self.nodes[*node].process_status == ProcessStatus::Up)
            .collect()
    }

    fn start_next(&mut self) -> Result<(), RunError> {
        let started = self.parts.fleet.start_next();
        started.map_err(|e| RunError::Failed(format!("failed to start a node: {e}")))
    }

    fn ask(&mut self, node: usize, request: ControlRequest) -> u64 {
        let id = self.next_request;
        self.next_request += 1;
        self.parts.fleet.send(node, &RequestLine { id, request });
        id
    }

    fn send_batches(&mut self, node: usize) {
        let busy = |at: Instant| at > Instant::now();
        while self.nodes[node].unanswered < UNANSWERED_MAX
            && !self.nodes[node].busy_until.is_some_and(busy)
            && let Some(batch) =
                self.parts.batches[node].pop_front_if(|batch| batch.after <= self.parts.ledger.done)
        {
            let job = |seq: &usize| JobRequest {
                id: Some(self.parts.ledger.jobs[*seq].id),
                handler: <Digest as crate::Job>::NAME.into(),
                arguments: serde_json::to_value((self.parts.job)(*seq))
                    .expect("a digest's arguments are JSON"),
                key: None,
                tenant: self.parts.tenants.map(|tenants| tenants.part(*seq).tenant()),
            };
            let jobs = batch.seqs.iter().map(job).collect();
            self.parts.ledger.sent(node, &batch.seqs, now_us());
            let id = self.ask(node, ControlRequest::Enqueue { jobs });
            self.nodes[node].unanswered += 1;
            self.unanswered.insert(id, (node, batch));
        }
    }

    fn on_process_event(&mut self, node: usize, heard: ProcessEvent) -> Result<(), RunError> {
        match heard {
            ProcessEvent::Response(said) => self.on_response(node, *said),
            ProcessEvent::Stderr(line) => {
                self.on_stderr(node, &line);
                Ok(())
            }
            // The node may have been killed in the middle of a line.
            ProcessEvent::Garbled(_)
                if self.nodes[node].process_status == ProcessStatus::Ending =>
            {
                Ok(())
            }
            ProcessEvent::Garbled(what) => {
                Err(self.fault(node, &format!("sent an invalid message: {what}")))
            }
            ProcessEvent::Exited(_) if self.nodes[node].process_status == ProcessStatus::Ending => {
                self.nodes[node].process_status = ProcessStatus::Down;
                Ok(())
            }
            ProcessEvent::Exited(Ok(status)) => {
                Err(self.fault(node, &format!("exited unexpectedly: {status}")))
            }
            ProcessEvent::Exited(Err(e)) => Err(self.fault(
                node,
                &format!(
                    "could not be monitored, because reading its process's exit status failed: \
                     {e}"
                ),
            )),
        }
    }

    fn on_stderr(&mut self, node: usize, line: &str) {
        let state = &mut self.nodes[node];
        state.stderr_lines += 1;
        if state.stderr_lines <= STDERR_LINES_MAX {
            self.parts.screen.problem(&format!("  {}: {line}", self.parts.names[node]));
        }
    }

    fn fault(&self, node: usize, what: &str) -> RunError {
        RunError::Failed(format!("{} {what}", self.parts.names[node]))
    }

    fn on_response(&mut self, node: usize, said: ControlResponse) -> Result<(), RunError> {
        match said {
            ControlResponse::Ready { gossip, steal, requeued, .. } => {
                self.nodes[node].addresses = Some((gossip, steal));
                self.nodes[node].process_status = ProcessStatus::Up;
                self.ask(node, ControlRequest::Watch);
                if self.working {
                    self.parts.ledger.requeued += requeued;
                    let seed = self.observer;
                    self.arrange(|other| (other == node).then_some(seed));
                }
                self.start_next()?;
                self.progress = Instant::now();
            }
            ControlResponse::Arranged { re } => {
                self.nodes[node].joining = true;
                self.nodes[node].arranging.take_if(|last| *last == re);
            }
            ControlResponse::Read { reading, members, .. } => {
                self.show_reading(node, *reading, members);
            }
            ControlResponse::Watching { .. } | ControlResponse::Reloaded { .. } => {}
            ControlResponse::Status { status, .. } => self.nodes[node].status = Some(status),
            ControlResponse::Enqueued { re, .. } => {
                if self.unanswered.remove(&re).is_some() {
                    self.nodes[node].unanswered -= 1;
                    self.progress = Instant::now();
                    self.send_batches(node);
                }
            }
            ControlResponse::Error { re, message, retryable } => {
                match self.unanswered.remove(&re) {
                    Some((_, batch)) if retryable => {
                        self.nodes[node].unanswered -= 1;
                        self.nodes[node].busy_until = Some(Instant::now() + RETRY_AFTER);
                        self.parts.ledger.undo_sent(node, batch.seqs.len());
                        self.parts.batches[node].push_front(batch);
                    }
                    None if self.nodes[node].process_status == ProcessStatus::Ending => {}
                    _ => return Err(self.fault(node, &format!("rejected a request: {message}"))),
                }
            }
            ControlResponse::Membership { at_us, change, member, present } => {
                self.membership(node, at_us, present as usize);
                if let Some(member) = member {
                    self.show_change(node, &member, change);
                    let by = &self.parts.names[node];
                    self.parts.screen.membership(by, change, member.as_str())?;
                    if change == Change::Joined {
                        self.progress = Instant::now();
                    }
                }
            }
            ControlResponse::Jobs { events } => self.on_job_events(node, &events)?,
            ControlResponse::Missed { events } => {
                self.unreported = Some(node);
                let name = &self.parts.names[node];
                self.parts.screen.problem(&format!(
                    "  {name} dropped {events} events because the demo read them too slowly"
                ));
            }
            ControlResponse::Stopped { reason } => {
                return Err(self.fault(node, &format!("has stopped: {reason}")));
            }
        }
        Ok(())
    }

    fn membership(&mut self, node: usize, at_us: u64, present: usize) {
        let all = self.nodes.len();
        let state = &mut self.nodes[node];
        state.present = present;
        if present < all && self.killed.is_none() {
            state.converged_us = None;
        } else if present == all {
            state.converged_us.get_or_insert(at_us);
        }
    }

    fn on_job_events(&mut self, node: usize, events: &[ControlJobEvent]) -> Result<(), RunError> {
        let done = self.parts.ledger.done;
        for event in events {
            self.parts.ledger.record_event(node, event);
            match event {
                ControlJobEvent::Stolen { from, jobs, .. } => {
                    self.parts.screen.steal(&self.parts.names[node], from.as_str(), *jobs)?;
                }
                ControlJobEvent::Requeued { from, buffered, interrupted, .. } => {
                    let by = &self.parts.names[node];
                    let (buffered, interrupted) = (buffered.len(), interrupted.len());
                    self.parts.screen.live(&format!(
                        "{by} requeues the jobs of {from}: {} queued, {} interrupted",
                        grouped(buffered as u64),
                        grouped(interrupted as u64),
                    ))?;
                    self.progress = Instant::now();
                }
                ControlJobEvent::Started { .. } | ControlJobEvent::Ended { .. } => {}
            }
        }
        if self.parts.ledger.done > done {
            self.progress = Instant::now();
            self.parts.screen.progress(
                self.parts.ledger.done,
                self.parts.ledger.jobs.len(),
                self.parts.ledger.stolen,
            );
        }
        self.kill_when_due()
    }

    async fn tick(&mut self) -> Result<(), RunError> {
        self.ask_readings();
        if !self.working {
            return Ok(());
        }
        self.parts.screen.flush_steals()?;
        // Send batches on a timer and not when a job finishes. Otherwise new jobs would always
        // arrive just as a slot becomes free.
        for node in self.up() {
            self.send_batches(node);
        }
        // Check for a due kill on the timer too, because `--kill` at 0% must not wait for a job to
        // finish.
        if self.unanswered.is_empty() {
            self.kill_when_due()?;
        }
        if let Some(node) = self.unreported
            && self.progress.elapsed() > LOOK_UP_AFTER
            && self.looked_up.elapsed() > LOOK_UP_AFTER
        {
            self.look_up_unreported(node).await?;
            self.looked_up = Instant::now();
        }
        Ok(())
    }

    /// Looks up in the database the outcomes that a node did not report.
    async fn look_up_unreported(&mut self, node: usize) -> Result<(), RunError> {
        let ids: Vec<_> = self.parts.ledger.unfinished().collect();
        for row in self.look_up(&ids).await? {
            if let Some(recorded) = &row.recorded {
                self.parts.ledger.look_up(row.id, row.attempts, recorded, node);
            }
        }
        Ok(())
    }

    async fn look_up(&self, ids: &[JobId]) -> Result<Vec<JobRow>, RunError> {
        let failed = |what: String| {
            RunError::Failed(format!("failed to read jobs from the database: {what}"))
        };
        let mut rows = Vec::with_capacity(ids.len());
        for ids in ids.chunks(LOOK_UP_JOBS) {
            let sent = self.parts.store.call(Lookup { jobs: ids.to_vec() });
            let found = timeout(STORE_LIMIT, sent).await.map_err(|e| failed(e.to_string()))?;
            rows.extend(found.map_err(|e| failed(e.to_string()))?);
        }
        Ok(rows)
    }

    /// Requests every node's status, and waits up to `STATUS_LIMIT` for the responses.
    async fn ask_statuses(&mut self) -> Result<(), RunError> {
        for node in 0..self.nodes.len() {
            self.nodes[node].status = None;
            self.ask(node, ControlRequest::Status);
        }
        let until = Instant::now() + STATUS_LIMIT;
        while self.nodes.iter().any(|n| n.status.is_none() && n.process_status == ProcessStatus::Up)
        {
            tokio::select! {
                (node, heard) = self.parts.fleet.next_event() => self.on_process_event(node, heard)?,
                signal = self.parts.signals.next() => return Err(RunError::Interrupted(signal)),
                () = actix_rt::time::sleep_until(until) => break,
            }
        }
        Ok(())
    }

    /// Builds the error for a stalled run, with the status of each node and of the database.
    async fn stuck(&mut self, what: &str) -> RunError {
        let waited = self.progress.elapsed().as_secs();
        let mut text = format!("no progress for {waited} s while waiting for {what}\n");
        if let Err(stop @ RunError::Interrupted(_)) = self.ask_statuses().await {
            return stop;
        }
        for (index, node) in self.nodes.iter().enumerate() {
            let ended = self.parts.ledger.nodes[index].ran;
            let unsent = self.parts.batches[index].len();
            let says = match (&node.status, node.process_status == ProcessStatus::Down) {
                (_, true) => "killed".into(),
                (None, _) if node.addresses.is_none() => "has not reported ready".into(),
                (None, _) => "not responding".into(),
                (Some(s), _) => format!(
                    "deque {}, running {}, sees {} nodes",
                    s.load.queued, s.load.running, node.present
                ),
            };
            text.push_str(&format!(
                "  {}: {says}; {ended} jobs finished, {} requests unanswered, {unsent} unsent\n",
                self.parts.names[index], node.unanswered
            ));
        }
        let counts = timeout(STORE_LIMIT, self.parts.store.call(CountJobs)).await;
        match counts {
            Ok(Ok(counts)) => {
                let row = |state: JobState| match counts.of(state) {
                    0 => None,
                    n => Some(format!("{n} {state}")),
                };
                let rows: Vec<_> = JobState::ALL.into_iter().filter_map(row).collect();
                text.push_str(&format!("  database: {}", rows.join(", ")));
            }
            _ => text.push_str("  database: not responding"),
        }
        RunError::Failed(text)
    }
}
