//! Handles the requests of the control [`protocol`](crate::node::control::protocol) for a running
//! node, whether they arrive over a socket or a pipe.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use crate::admin::JobState;
use crate::jobs::UntypedEnqueue;
use crate::monitoring::{JobDelivery, JobEvent};
#[cfg(feature = "web")]
use crate::node::handle::reading::{MemberView, Reading};
use crate::{Batch, Delivery, EnqueueError, JobId, Mesh, StoreError};
use actix_rt::time::{Instant, timeout};
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::runtime::task::spawn;
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::time::micros;
use tokio::sync::mpsc;
use tokio::time::timeout_at;

use crate::node::control::protocol::{
    Arrangement, Change, ControlJobEvent, ControlRequest, ControlResponse, ControlStatus,
    JobRequest, KeyringSummary, Problem, Reloaded, RequestLine,
};

/// The maximum number of job events buffered for a watcher. Further events are dropped and counted.
const EVENTS_MAX: usize = 1 << 16;
/// The maximum number of job events in one line.
const EVENTS_PER_LINE_MAX: usize = 128;
/// How long events are batched before they are sent. Batching helps because the watcher's overhead
/// per line exceeds its cost per event.
const EVENT_BATCH_DELAY: Duration = Duration::from_millis(10);
/// The timeout for the store to count its jobs.
const COUNT_LIMIT: Duration = Duration::from_secs(2);
/// The maximum number of jobs in one request.
const JOBS_MAX: usize = 10_000;

/// The channel for responses to one client. It is bounded, so a client that stops reading applies
/// backpressure.
pub(crate) type ResponseSender = mpsc::Sender<ControlResponse>;

/// The callback with which a demo node handles [`ControlRequest::Arrange`].
pub(crate) type OnArrange = Rc<dyn Fn(Arrangement)>;

/// The callback with which a standalone node handles [`ControlRequest::Reload`].
pub(crate) type Reload = Rc<dyn Fn() -> LocalBoxFuture<'static, Result<Reloaded, String>>>;

/// Handles control requests for one node.
#[derive(Clone)]
pub(crate) struct ControlService {
    mesh: Mesh,
    start: Option<OnArrange>,
    reload: Option<Reload>,
}

impl ControlService {
    /// Creates the service for a running node. Without `reload`, reload requests are refused.
    pub(crate) fn new(mesh: Mesh, reload: Option<Reload>) -> Self {
        Self { mesh, start: None, reload }
    }

    /// Creates the service for a demo node, which joins its mesh when it receives
    /// [`ControlRequest::Arrange`].
    pub(crate) fn with_start(mesh: Mesh, start: OnArrange) -> Self {
        Self { mesh, start: Some(start), reload: None }
    }

    /// Parses one request line and sends the response to `outlet`.
    pub(crate) async fn answer_line(&self, line: &[u8], outlet: &ResponseSender) {
        match serde_json::from_slice(line) {
            Ok(asked) => self.answer(asked, outlet).await,
            Err(e) => {
                let response =
                    ControlResponse::Error { re: 0, message: e.to_string(), retryable: false };
                respond(outlet, response).await;
            }
        }
    }

    /// Sends the response to a request to `outlet`. A watch request keeps sending events until
    /// `outlet` closes.
    pub(crate) async fn answer(
        &self,
        RequestLine { id: re, request }: RequestLine,
        outlet: &ResponseSender,
    ) {
        let response = match request {
            ControlRequest::Enqueue { jobs } => match self.enqueue(jobs).await {
                Ok((accepted, duplicates)) => {
                    ControlResponse::Enqueued { re, accepted, duplicates }
                }
                Err((message, retryable)) => ControlResponse::Error { re, message, retryable },
            },
            ControlRequest::Status => {
                ControlResponse::Status { re, status: Box::new(self.status().await) }
            }
            ControlRequest::Watch => {
                // Send the response before the first event.
                respond(outlet, ControlResponse::Watching { re }).await;
                self.watch(outlet);
                return;
            }
            ControlRequest::Reload => {
                let reloaded = match &self.reload {
                    Some(reload) => reload().await,
                    None => {
                        Err("this node is embedded in an application, so `meshwork reload` cannot \
                         reload it; to change its keys, the application must call \
                         Mesh::set_keyring"
                            .into())
                    }
                };
                match reloaded {
                    Ok(reloaded) => ControlResponse::Reloaded { re, reloaded },
                    Err(message) => ControlResponse::Error { re, message, retryable: false },
                }
            }
            #[cfg(feature = "web")]
            ControlRequest::Read { members } => {
                let members =
                    if members { MemberView::all(&self.mesh).await } else { Default::default() };
                ControlResponse::Read {
                    re,
                    reading: Box::new(Reading::of(&self.mesh).await),
                    members,
                }
            }
            ControlRequest::Arrange(arrangement) => match &self.start {
                Some(start) => {
                    start(arrangement);
                    ControlResponse::Arranged { re }
                }
                None => {
                    let message = "only demo nodes accept this request".into();
                    ControlResponse::Error { re, message, retryable: false }
                }
            },
        };
        respond(outlet, response).await;
    }

    async fn enqueue(&self, jobs: Vec<JobRequest>) -> Result<(u32, u32), (String, bool)> {
        if jobs.len() > JOBS_MAX {
            let message =
                format!("the request has {} jobs; send at most {JOBS_MAX} at once", jobs.len());
            return Err((message, false));
        }
        let mut batch = Batch::new();
        for job in jobs {
            batch.push_untyped(untyped(job).map_err(|e| refusal(&e))?);
        }
        let tickets = self.mesh.enqueue_batch(batch).await.map_err(|e| refusal(&e))?;
        let accepted = tickets.accepted();
        let duplicates = accepted.iter().filter(|a| a.duplicate).count();
        Ok(((accepted.len() - duplicates) as u32, duplicates as u32))
    }

    async fn status(&self) -> ControlStatus {
        let mesh = &self.mesh;
        let counts = timeout(COUNT_LIMIT, mesh.counts()).await;
        let store = counts.ok().and_then(Result::ok).map(|counts| {
            let row = |state: JobState| (state.name().into(), counts.of(state));
            JobState::ALL.map(row).into_iter().collect_ordered::<BTreeMap<_, _>>()
        });
        let (overview, unserved, halted) = tokio::join!(
            timeout(COUNT_LIMIT, mesh.overviews().peek()),
            timeout(COUNT_LIMIT, mesh.unserved()),
            timeout(COUNT_LIMIT, mesh.admin().halted())
        );
        let overview = overview.ok().flatten();
        let problem = |it: &crate::monitoring::Attention| Problem {
            kind: it.kind.name().into(),
            severity: it.severity,
            message: it.message.clone(),
        };
        let halted = halted.ok().and_then(Result::ok).unwrap_or_default().into_iter();
        let unserved = unserved.ok().and_then(Result::ok).unwrap_or_default().into_iter();
        let round_trips = mesh.round_trips().await.into_iter();
        let metrics = mesh.metrics();
        let counters = metrics.rows().into_iter().map(|(name, n)| (name.into(), n));
        ControlStatus {
            id: mesh.id().clone(),
            generation: mesh.generation(),
            gossip: mesh.gossip_addr(),
            steal: mesh.steal_addr(),
            members: mesh.members().members.to_vec(),
            round_trips_us: round_trips
                .map(|(id, took)| (id, micros(took)))
                .collect_ordered::<BTreeMap<_, _>>(),
            health: mesh.health(),
            keys: KeyringSummary::of(&mesh.keyring()),
            insecure: mesh.is_insecure(),
            load: mesh.load(),
            counters: counters.into_iter().collect_ordered::<BTreeMap<_, _>>(),
            store,
            unserved: unserved
                .map(|it| (it.handler.to_string(), it.waiting))
                .collect_ordered::<BTreeMap<_, _>>(),
            halted: halted
                .map(|(handler, flows)| (handler.to_string(), flows))
                .collect_ordered::<BTreeMap<_, _>>(),
            attention: overview.map(|it| it.attention.iter().map(problem).collect()),
            quarantined: mesh.quarantined().await,
            tenants: metrics.tenants,
        }
    }

    fn watch(&self, outlet: &ResponseSender) {
        spawn(send_membership_events(self.mesh.clone(), outlet.clone()));
        spawn(send_job_events(self.mesh.clone(), outlet.clone()));
        let (mesh, outlet) = (self.mesh.clone(), outlet.clone());
        spawn(async move {
            let reason = mesh.stopped().await.to_string();
            respond(&outlet, ControlResponse::Stopped { reason }).await;
        });
    }
}

/// Returns the error's message, and whether the request can be retried. A lost lease is retryable,
/// because the node acquires a new one.
fn refusal(error: &EnqueueError) -> (String, bool) {
    let lease_lost = matches!(error, EnqueueError::Store(StoreError::LeaseLost(_)));
    (error.to_string(), lease_lost || error.is_retryable())
}

/// Returns the node's gossip and steal addresses, for [`ControlResponse::Ready`].
pub(crate) fn addresses(mesh: &Mesh) -> (SocketAddr, SocketAddr) {
    (mesh.gossip_addr(), mesh.steal_addr())
}

async fn respond(outlet: &ResponseSender, response: ControlResponse) {
    // The client may have disconnected.
    let _ = outlet.send(response).await;
}

fn untyped(job: JobRequest) -> Result<UntypedEnqueue, EnqueueError> {
    let mut request = UntypedEnqueue::new(&job.handler, &job.arguments)?;
    request.id = job.id.unwrap_or_else(JobId::new);
    request.key = job.key.map(Into::into);
    request.tenant = job.tenant.unwrap_or(request.tenant);
    Ok(request)
}

async fn send_membership_events(mesh: Mesh, outlet: ResponseSender) {
    let mut events = mesh.events();
    let mut present = 0_u32;
    while let Some(delivery) = events.next().await {
        let (change, member) = match delivery {
            Delivery::Snapshot(snapshot) => {
                present = snapshot.members.len() as u32;
                (Change::Snapshot, None)
            }
            // A snapshot follows, which covers the missed events.
            Delivery::Missed(_) => continue,
            Delivery::Event(event) => {
                match event.change {
                    crate::membership::Change::Joined => present += 1,
                    crate::membership::Change::Died | crate::membership::Change::Left => {
                        present = present.saturating_sub(1);
                    }
                    _ => {}
                }
                (event.change.into(), Some(event.member.id))
            }
        };
        let response = ControlResponse::Membership { at_us: now_us(), change, member, present };
        if outlet.send(response).await.is_err() {
            return;
        }
    }
}

async fn send_job_events(mesh: Mesh, outlet: ResponseSender) {
    let mut events = mesh.job_events(EVENTS_MAX);
    while let Some(first) = events.next().await {
        let mut pending = Vec::new();
        let mut missed = take(first, &mut pending);
        let until = Instant::now() + EVENT_BATCH_DELAY;
        while pending.len() < EVENTS_PER_LINE_MAX {
            match timeout_at(until, events.next()).await {
                Ok(Some(event)) => missed += take(event, &mut pending),
                Ok(None) | Err(_) => break,
            }
        }
        let told = match pending.is_empty() {
            true => Ok(()),
            false => outlet.send(ControlResponse::Jobs { events: pending }).await,
        };
        let missed_told = match missed {
            0 => Ok(()),
            events => outlet.send(ControlResponse::Missed { events }).await,
        };
        if told.and(missed_told).is_err() {
            return;
        }
    }
}

/// Appends a delivered event to `pending`. Returns the number of missed events that the delivery
/// reports.
fn take(delivery: JobDelivery, pending: &mut Vec<ControlJobEvent>) -> u64 {
    let event = match delivery {
        Delivery::Event(event) => event,
        Delivery::Missed(events) => return events,
        // Skip the snapshot of the counters. Clients that need them request them explicitly.
        Delivery::Snapshot(_) => return 0,
    };
    let at_us = now_us();
    pending.push(match event {
        JobEvent::Started { job, attempt, stolen, .. } => {
            ControlJobEvent::Started { at_us, job, attempt, stolen }
        }
        JobEvent::Ended { job, attempt, stolen, ran, recorded, error, .. } => {
            let ran_us = u64::try_from(ran.as_micros()).unwrap_or(u64::MAX);
            ControlJobEvent::Ended { at_us, job, attempt, stolen, ran_us, recorded, error }
        }
        JobEvent::StolenIn { from, jobs } => {
            ControlJobEvent::Stolen { at_us, from, jobs: jobs as u32 }
        }
        JobEvent::Requeued { from, buffered, interrupted, .. } => {
            ControlJobEvent::Requeued { at_us, from: from.node, buffered, interrupted }
        }
        // Skip kinds of event that this protocol does not know.
        _ => return 0,
    });
    0
}

/// Returns the microseconds since boot, from a monotonic clock that all processes on the machine
/// share.
pub(crate) fn now_us() -> u64 {
    Clock.now().as_micros()
}
