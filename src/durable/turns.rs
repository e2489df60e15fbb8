//! Drives the turns of durable actors, and of batch handlers whose jobs have a serial key.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use actix_rt::time::timeout;
use futures_util::future::{LocalBoxFuture, join_all};
use meshwork_actors::jobs::attempt::attempted;
use meshwork_actors::jobs::hooks::{Hooks, hooked};
use meshwork_actors::jobs::runner::{Attempt, Handlers, Runner};
use meshwork_actors::runtime::clock::{Clock, unix_ms};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::durable::{Action, Handled, StateCache, Turn, followers, timer_origin};
use meshwork_protocol::fair::Sharing;
use meshwork_protocol::id::{HandlerName, JobId};
use meshwork_protocol::job::{AttemptEnd, ClaimedJob, Due, JobSpec, RetryPolicy};
use meshwork_protocol::jobs::executor::{ChunkRule, Seat};
use meshwork_protocol::limits::LAPSE_PAUSE;
use meshwork_protocol::store::NewJob;
use meshwork_protocol::store::limits::{CACHED_IDLE, CHUNK_JOBS_MAX, FOLLOWER_TIME_MAX};
use meshwork_protocol::store::turns::{CommitTurn, Committed, ReadTurn, StateKey};
use tokio::sync::watch;

use super::actor::message_of_timer;
use crate::handler::effects::EFFECTS;
use crate::handler::steps::store::{StepStore, ask};

/// How the jobs of a handler share an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Group {
    Chunks(ChunkRule),
    /// They are messages to the actors with this name.
    Actor(&'static str),
}

/// What the turns of a node share.
struct Turns {
    /// The handlers inside their middleware.
    handlers: Arc<Handlers>,
    groups: BTreeMap<HandlerName, Group>,
    hooks: Hooks,
    sharing: Sharing,
    cache: Mutex<StateCache>,
    /// The latest followers of chunks that have failed, of which the store knows nothing.
    failed: Mutex<VecDeque<JobId>>,
}

/// Returns `handlers`, with each of `groups` as the leader of turns.
pub(crate) fn lead(
    handlers: Arc<Handlers>,
    groups: BTreeMap<HandlerName, Group>,
    hooks: Hooks,
    sharing: Sharing,
) -> Arc<Handlers> {
    let mut all = Handlers::clone(&handlers);
    let turns = Arc::new(Turns {
        handlers,
        groups,
        hooks,
        sharing,
        cache: Mutex::default(),
        failed: Mutex::default(),
    });
    for (name, group) in &turns.groups {
        let policy = turns.handlers[name].retry_policy();
        all.insert(name.clone(), Arc::new(Leader { turns: turns.clone(), group: *group, policy }));
    }
    actix_rt::spawn(evict(Arc::downgrade(&turns)));
    Arc::new(all)
}

async fn evict(turns: Weak<Turns>) {
    while turns.upgrade().map(|turns| turns.cache().evict(Clock.now())).is_some() {
        actix_rt::time::sleep(CACHED_IDLE / 4).await;
    }
}

struct Leader {
    turns: Arc<Turns>,
    group: Group,
    policy: RetryPolicy,
}

impl Runner for Leader {
    fn run(&self, attempt: Attempt) -> LocalBoxFuture<'static, AttemptEnd> {
        let (turns, group) = (self.turns.clone(), self.group);
        Box::pin(async move {
            let store = attempt.extensions.get::<StepStore>();
            let Some(StepStore::Node(store)) = store.as_deref() else {
                unreachable!("a node runs it")
            };
            let is_address =
                |name, it: &StateKey| it.key.split_once('/').is_some_and(|it| it.0 == name);
            match (group, StateKey::of(&attempt.job.spec)) {
                (Group::Chunks(_), None) => turns.attempt(attempt).await,
                (Group::Chunks(rule), Some(key)) => turns.chunk(store, &attempt, key, rule).await,
                (Group::Actor(name), Some(key)) if is_address(name, &key) => {
                    turns.act(store, &attempt, key).await
                }
                (_, None) if attempt.job.spec.origin == timer_origin() => {
                    fire(store, &attempt).await
                }
                (Group::Actor(name), _) => AttemptEnd::Permanent(format!(
                    "the job is a message to an actor, but has no address; set its serial key and its \
                     key to `{name}/KEY`, or create it with DurableActor::message"
                )),
            }
        })
    }

    fn timeout(&self, _: &JobSpec) -> Option<Duration> {
        None
    }

    fn retry_policy(&self) -> RetryPolicy {
        self.policy
    }

    fn chunk_rule(&self) -> Option<ChunkRule> {
        Some(if let Group::Chunks(rule) = self.group { rule } else { ChunkRule::TURNS })
    }
}

impl Turns {
    fn cache(&self) -> MutexGuard<'_, StateCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The leader's own attempt enforces its cancellation.
    async fn attempt(&self, attempt: Attempt) -> AttemptEnd {
        attempted(self.handlers.clone(), attempt, Duration::MAX).await
    }

    /// Runs the leader or one of its followers.
    async fn run(
        &self,
        leader: &Attempt,
        job: Arc<ClaimedJob>,
        nth: usize,
        len: usize,
    ) -> AttemptEnd {
        let seat = Some(Seat { chunk: leader.job.claim(), nth, len });
        if Arc::ptr_eq(&job, &leader.job) {
            return self.attempt(Attempt { seat, ..leader.clone() }).await;
        }
        let attempt = Attempt { job, seat, cancelled: watch::channel(false).1, ..leader.clone() };
        hooked(&self.hooks, attempt.clone(), self.attempt(attempt)).await
    }

    /// A follower does not pass the dispatcher, which counts the jobs under a node's rates.
    fn is_unmetered(&self, job: &JobSpec) -> bool {
        let of_handler = self.sharing.handlers.get(&job.handler);
        of_handler.is_none() && self.sharing.tenants.of(&job.tenant).limits().rate.is_none()
    }

    async fn act(&self, store: &StoreHandle, leader: &Attempt, key: StateKey) -> AttemptEnd {
        let group = self.groups.get(&leader.job.spec.handler);
        let is_welcome =
            |job: &JobSpec| self.groups.get(&job.handler) == group && self.is_unmetered(job);
        let cached = self.cache().take(&key);
        let (mut turn, mut action) =
            Turn::begin(Clock.now(), leader.job.clone(), key.clone(), cached, fastrand::i64(..));
        loop {
            action = match action {
                Action::Read(request) => {
                    let response = ask(&store.read_turn, request).await;
                    if response.as_ref().is_ok_and(|(state, _)| state.record.is_some()) {
                        tracing::debug!(target: "meshwork::actor_loads", actor = &*key.key, "loaded an actor's state");
                    }
                    turn.read(Clock.now(), response, is_welcome)
                }
                Action::Handle(job, record) => {
                    let limit = if Arc::ptr_eq(&job, &leader.job) {
                        Duration::MAX
                    } else {
                        FOLLOWER_TIME_MAX
                    };
                    let handled =
                        EFFECTS.scope(Handled { record, ..Handled::default() }.into(), async {
                            match self.run(leader, job, 0, 1).await {
                                AttemptEnd::Succeeded(result) => {
                                    Ok(Handled { result, ..EFFECTS.with(std::cell::RefCell::take) })
                                }
                                end => Err(end),
                            }
                        });
                    let handled = timeout(limit, handled)
                        .await
                        .unwrap_or(Err(AttemptEnd::TimedOut { limit, after: None }));
                    tokio::task::consume_budget().await;
                    turn.handled(Clock.now(), handled)
                }
                Action::Commit(request) => turn.committed(ask(&store.commit_turn, request).await),
                Action::End(end, state) => {
                    state
                        .into_iter()
                        .for_each(|state| self.cache().put(Clock.now(), key.clone(), state));
                    return end;
                }
            };
        }
    }

    /// Commits the jobs before the first one that fails. The others run again, so the key stays in order.
    async fn chunk(
        &self,
        store: &StoreHandle,
        leader: &Attempt,
        key: StateKey,
        rule: ChunkRule,
    ) -> AttemptEnd {
        let own = &leader.job.spec;
        let failed = || self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        let has_failed = leader.job.attempt > 1 || failed().contains(&own.id);
        // A job that has failed would otherwise repeat its followers with each retry.
        let max = if has_failed || own.terms.at_most_once { 0 } else { rule.max_jobs - 1 };
        let (_, next) =
            store.call(ReadTurn { max, ..ReadTurn::state(key) }).await.unwrap_or_default();
        let jobs = followers(&leader.job, next, |job| {
            job.handler == own.handler && self.is_unmetered(job)
        });
        let (all, began) = ([&leader.job].into_iter().chain(&jobs).enumerate(), Clock.now());
        let mut ends =
            join_all(all.map(|(nth, job)| self.run(leader, job.clone(), nth, jobs.len() + 1)))
                .await;
        let (first, ran) = (ends.remove(0), Clock.now().saturating_since(began));
        let succeeded = jobs.into_iter().zip(ends).map_while(|(job, end)| match end {
            AttemptEnd::Succeeded(result) => Some((job, result, ran)),
            _ => {
                failed().push_front(job.spec.id);
                failed().truncate(CHUNK_JOBS_MAX);
                None
            }
        });
        let mut followers: Vec<_> = succeeded.collect();
        let (AttemptEnd::Succeeded(result), false) = (first.clone(), followers.is_empty()) else {
            return first;
        };
        let commit = CommitTurn {
            leader: Some((leader.job.claim(), result.clone())),
            followers: followers
                .iter()
                .map(|(job, result, _)| (job.spec.id, result.clone()))
                .collect(),
            ..CommitTurn::default()
        };
        let Ok(Committed::Done { skipped }) = ask(&store.commit_turn, commit).await else {
            return first;
        };
        followers.retain(|(job, ..)| !skipped.contains(&job.spec.id));
        AttemptEnd::Led { result, followers }
    }
}

/// Finishes the job of a timer that is due, and enqueues its message in the same commit.
async fn fire(store: &StoreHandle, timer: &Attempt) -> AttemptEnd {
    let (own, result) = (&*timer.job.spec, Arc::<str>::from("null"));
    let mut spec = JobSpec {
        id: message_of_timer(own.id),
        due: Due::AtOnce,
        enqueued_ms: unix_ms(),
        ..own.clone()
    };
    spec.terms.serial.clone_from(&own.key);
    let jobs = vec![NewJob {
        spec: spec.into(),
        affinity: timer.node.clone(),
        claim: false,
        start: false,
    }];
    let commit = CommitTurn {
        leader: Some((timer.job.claim(), result.clone())),
        jobs,
        ..CommitTurn::default()
    };
    let error = match ask(&store.commit_turn, commit).await {
        Ok(Committed::Done { .. }) => return AttemptEnd::Recorded(result),
        Ok(_) => "the timer has moved to another node".into(),
        Err(error) => format!("failed to send the timer's message: {error}"),
    };
    AttemptEnd::NotStarted { error, delay: LAPSE_PAUSE }
}
