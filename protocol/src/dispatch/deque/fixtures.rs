//! Test fixtures: nodes, owners and jobs.

use std::sync::Arc;
use std::time::Duration;

use super::DequeEntry;
use crate::dispatch::placement::{KnownHandlers, RunsAt};
use crate::id::{FencingToken, Generation, HandlerName, JobId, NodeId, Owner, Tenant};
use crate::job::handlers::HandlerSet;
use crate::job::{ClaimedJob, Due, JobSpec};
use crate::time::Instant;

pub(crate) fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

pub(crate) fn owner(name: &str) -> Owner {
    Owner { node: node(name), generation: Generation(1) }
}

pub(crate) fn id(n: u64) -> JobId {
    JobId::from_parts(n, [0; 10])
}

pub(crate) fn at_ms(ms: u64) -> Instant {
    Instant::from_micros(ms * 1_000)
}

pub(crate) fn spec(n: u64) -> JobSpec {
    JobSpec {
        id: id(n),
        handler: handler("digest"),
        arguments: Arc::from("{}"),
        key: None,
        tenant: Tenant::default_tenant(),
        priority: 0,
        due: Due::AtOnce,
        max_attempts: 2,
        pinned: false,
        origin: node("a"),
        enqueued_ms: 0,
        overrides: Default::default(),
        terms: Default::default(),
    }
}

pub(crate) fn job(n: u64) -> ClaimedJob {
    claimed(spec(n), 1)
}

pub(crate) fn claimed(spec: JobSpec, token: u64) -> ClaimedJob {
    let (token, due_for) = (FencingToken(token), Duration::ZERO);
    ClaimedJob {
        spec: Arc::new(spec),
        token,
        attempt: 1,
        due_for,
        failing_for: Duration::ZERO,
        started_in: None,
        is_suspect: false,
        permit: Default::default(),
        has_steps: false,
    }
}

pub(crate) fn entry(n: u64, owned: bool, queued_ms: u64) -> DequeEntry {
    DequeEntry { job: job(n), owned, queued_at: at_ms(queued_ms), stolen: false }
}

/// Returns the numbers from which the job ids were created.
pub(crate) fn numbers<'a>(jobs: impl IntoIterator<Item = &'a JobId>) -> Vec<u64> {
    let number = |id: &JobId| {
        let mut bytes = [0; 8];
        bytes[2..].copy_from_slice(&id.as_bytes()[..6]);
        u64::from_be_bytes(bytes)
    };
    jobs.into_iter().map(number).collect()
}

pub(crate) fn handler(name: &str) -> HandlerName {
    HandlerName::new(name).unwrap()
}

pub(crate) fn handlers(names: &[&str]) -> HandlerSet {
    HandlerSet::new(names.iter().map(|name| handler(name))).unwrap()
}

/// Registers "digest", the handler of all fixture jobs, as running on this node.
pub(crate) fn digest_here() -> KnownHandlers {
    [(handler("digest"), RunsAt::Here)].into()
}
