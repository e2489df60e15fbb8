//! Helpers that build jobs and send requests to a store.

use std::sync::Arc;

use meshwork_actors::admin::Admin;
use meshwork_actors::store::messages::{StoreHandle, StoreRequest};
use meshwork_protocol::id::{FencingToken, Generation, HandlerName, JobId, NodeId, Owner, Tenant};
use meshwork_protocol::job::handlers::HandlerSet;
use meshwork_protocol::job::{
    Claim, ClaimedJob, Debounce, Disposition, Due, JobSpec, JobState, Terms,
};
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::store::flows::signals::{PostSignal, Receiver};
use meshwork_protocol::store::jobs::output::{AppendOutput, Appended, OutputChunk};
use meshwork_protocol::store::*;

use super::subject::START_MS;

/// Sends a request and waits for the reply.
pub async fn ask<R: StoreRequest>(store: &StoreHandle, request: R) -> StoreResult<R::Response> {
    store.call(request).await
}

/// Returns the summaries of all jobs that match the query that `set` fills in.
pub async fn summaries(store: &StoreHandle, set: impl FnOnce(&mut JobQuery)) -> Vec<JobSummary> {
    let mut query = JobQuery::default();
    set(&mut query);
    let (mut pages, mut jobs) = (Admin::new(store, None).pages(query), Vec::new());
    while let Some(page) = pages.next(100).await.unwrap() {
        jobs.extend(page.into_iter().map(|hit| hit.summary));
    }
    jobs
}

pub fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

pub fn owner(name: &str, generation: u64) -> Owner {
    Owner { node: node(name), generation: Generation(generation) }
}

pub fn id(n: u64) -> JobId {
    let mut random = [0; 10];
    random[2..].copy_from_slice(&n.to_be_bytes());
    JobId::from_parts(START_MS + n, random)
}

pub fn handler(name: &str) -> HandlerName {
    HandlerName::new(name).unwrap()
}

pub fn set(names: &[&str]) -> HandlerSet {
    HandlerSet::new(names.iter().map(|name| handler(name))).unwrap()
}

/// Returns a set with the handler that every [`spec`] uses.
pub fn handlers() -> HandlerSet {
    set(&["digest"])
}

pub fn spec(n: u64) -> JobSpec {
    JobSpec {
        id: id(n),
        handler: handler("digest"),
        arguments: format!("{{\"n\":{n}}}").into(),
        key: None,
        tenant: Tenant::default_tenant(),
        priority: 0,
        due: Due::AtOnce,
        max_attempts: 3,
        pinned: false,
        origin: node("a"),
        enqueued_ms: START_MS,
        overrides: Default::default(),
        terms: Default::default(),
    }
}

pub fn debounced(n: u64, key: &str, quiet_ms: u64, max_ms: Option<u64>) -> JobSpec {
    let debounce = Debounce { key: key.into(), quiet_ms, max_ms };
    let (due, terms) = (debounce.due(), Terms { debounce: Some(debounce), ..Terms::default() });
    JobSpec { due, terms, ..spec(n) }
}

/// Returns the wall-clock due time `ms` milliseconds after the start of the test.
pub fn at(ms: u64) -> Due {
    Due::At { unix_ms: START_MS + ms }
}

/// Returns a job to insert unclaimed, with affinity to the given node.
pub fn unclaimed(spec: JobSpec, affinity: &str) -> NewJob {
    NewJob { spec: spec.into(), affinity: node(affinity), claim: false, start: false }
}

/// Returns a job to insert claimed, with affinity to `owner`.
pub fn claimed(n: u64, owner: &Owner) -> NewJob {
    NewJob { spec: spec(n).into(), affinity: owner.node.clone(), claim: true, start: false }
}

pub fn claim(n: u64, token: u64) -> Claim {
    Claim { job: id(n), token: FencingToken(token) }
}

pub fn succeeded(n: u64, token: u64) -> FinishedAttempt {
    FinishedAttempt {
        claim: claim(n, token),
        disposition: Disposition::Succeeded(format!("{n}").into()),
    }
}

/// Returns the id, token and next attempt number of each job.
pub fn brief(jobs: &[ClaimedJob]) -> Vec<(JobId, u64, u32)> {
    jobs.iter().map(|job| (job.spec.id, job.token.0, job.attempt)).collect()
}

/// Registers each node, and returns the owners of the leases.
pub async fn register<const N: usize>(store: &StoreHandle, names: [&str; N]) -> [Owner; N] {
    let mut owners = names.map(|name| owner(name, 1));
    for owner in &mut owners {
        *owner = register_for(store, owner.node.as_str(), handlers()).await;
    }
    owners
}

/// Registers a node that runs `handlers`.
pub async fn register_for(store: &StoreHandle, name: &str, handlers: HandlerSet) -> Owner {
    let register = Register {
        node: node(name),
        at_least: Generation(1),
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers,
        term: None,
    };
    Owner { node: node(name), generation: ask(store, register).await.unwrap().generation }
}

/// Renews a lease, and waits for the maintenance that follows each renewal. It does so by sending
/// another lease request, which is ordered after the maintenance.
pub async fn renew(store: &StoreHandle, owner: &Owner) -> StoreResult<Vec<Claim>> {
    let renewed = ask(store, Renew { owner: owner.clone() }).await;
    ask(store, Leases).await?;
    renewed.map(|renewal| renewal.cancelled)
}

pub async fn insert(store: &StoreHandle, owner: &Owner, jobs: Vec<NewJob>) -> Vec<Inserted> {
    ask(store, Insert { owner: owner.clone(), jobs }).await.unwrap()
}

pub async fn claim_due(store: &StoreHandle, owner: &Owner, max: usize) -> Vec<ClaimedJob> {
    ask(store, ClaimDue { owner: owner.clone(), max, start: 0, except: Arc::default() })
        .await
        .unwrap()
}

pub async fn start(store: &StoreHandle, owner: &Owner, claims: Vec<Claim>) -> Vec<bool> {
    ask(store, Start { owner: owner.clone(), claims }).await.unwrap()
}

pub async fn finish(store: &StoreHandle, ended: Vec<FinishedAttempt>) -> Vec<bool> {
    ask(store, Finish::new(ended)).await.unwrap()
}

pub async fn state(store: &StoreHandle, n: u64) -> JobState {
    ask(store, Lookup { jobs: vec![id(n)] }).await.unwrap()[0].state
}

/// Returns a signal to `job`, with `n` as its id and payload.
pub fn signal(job: u64, name: &str, n: u64) -> PostSignal {
    let (to, text) = (Receiver::Job { job: id(job) }, Arc::<str>::from(n.to_string()));
    let signal = name.parse().unwrap();
    PostSignal { to, signal, id: text.clone(), payload: text, start: None, successor: None }
}

/// Returns a signal named `a`, with `n` as its id and payload, for the holder of the unique key `k`.
/// It can start `job` under that key.
pub fn signal_or_start(n: u64, mut job: JobSpec) -> PostSignal {
    job.terms.unique = Some("k".into());
    let to = Receiver::Holder {
        handler: job.handler.clone(),
        tenant: job.tenant.clone(),
        unique: "k".into(),
    };
    let job = Some(unclaimed(job, "a"));
    PostSignal { to, start: job.clone(), successor: job, ..signal(0, "a", n) }
}

pub fn wait(sources: &[&str], timeout_ms: Option<u64>, room: usize) -> StepValue {
    let sources = sources.iter().map(|source| MailSource((*source).into())).collect();
    StepValue::Wait { sources, timeout_ms, room: Some(room) }
}

/// Returns a chunk of job output. Its `is_outline` flag is set if `next` is even.
pub fn output_chunk(next: u64, bytes: u64) -> OutputChunk {
    let body = format!(r#"["meshwork.größe'", "\u0000", {next}]"#).into();
    OutputChunk { next, bytes, is_outline: next.is_multiple_of(2), body }
}

/// Appends one chunk to a job's output.
pub async fn append_output(store: &StoreHandle, claim: Claim, next: u64, bytes: u64) -> Appended {
    let chunks = vec![(claim, output_chunk(next, bytes), 0)];
    ask(store, AppendOutput { chunks }).await.unwrap()[0]
}
