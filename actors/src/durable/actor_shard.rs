//! `ActorShard` runs the turns of durable actors on one thread.
//!
//! It owns their decoded states, and a [`FairExecutor`] that shares the thread among tenants. If it dies,
//! the node stops.
//!
//! It receives [`RunTurns`] and [`InspectRecord`] from `ActorHost`, and sends [`TurnsRan`] back.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;
use futures_util::future::Abortable;
use meshwork_protocol::dispatch::executor::Serial;
use meshwork_protocol::durable::bounds::CACHED_IDLE;
use meshwork_protocol::durable::{Cache, Decoded, TurnOutcome};

use super::messages::{InspectRecord, NewTurn, RunTurns, TurnsRan};
use super::turn_runner::TurnRunner;
use crate::jobs::attempt::{Leased, Polling, executor_for, warn_of_long_poll};
use crate::runtime::clock::Clock;
use crate::runtime::fair::{FairContext, FairExecutor};
use crate::runtime::identity::Identity;
use crate::runtime::metrics::Metrics;
use crate::runtime::start::node_actor;
use crate::runtime::task::spawn;
use crate::runtime::throttle::Throttle;
use crate::runtime::weights::TenantWeights;

/// The dependencies and settings of an [`ActorShard`].
pub struct Setup {
    /// The number of the node's shards.
    pub shards: usize,
    /// The node and its lease.
    pub identity: Arc<Identity>,
    /// The node's counters.
    pub metrics: Arc<Metrics>,
    /// Lets other threads detect that a handler blocks this thread.
    pub polling: Arc<Polling>,
    /// The weights of tenants.
    pub weights: Arc<TenantWeights>,
    /// Runs the handlers.
    pub runner: TurnRunner,
}

/// The actor that runs turns on one thread.
pub struct ActorShard {
    executor: FairExecutor,
    shared: Rc<Shared>,
}

/// The state shared by all turns of a shard.
struct Shared {
    setup: Setup,
    actors: RefCell<Cache<Decoded>>,
    host: Recipient<TurnsRan>,
    unreported: RefCell<Vec<(u64, TurnOutcome)>>,
    long_polls: Throttle,
}

impl ActorShard {
    /// Creates a shard on the current arbiter. The shard reports to `host`.
    pub fn new(setup: Setup, host: Recipient<TurnsRan>) -> Self {
        let executor = executor_for(setup.weights.clone(), &setup.metrics);
        let (actors, (unreported, long_polls)) =
            (Cache::new(setup.shards).into(), Default::default());
        Self { executor, shared: Rc::new(Shared { setup, actors, host, unreported, long_polls }) }
    }
}

impl Shared {
    async fn run(self: Rc<Self>, NewTurn { task, cancelled, registration, alive }: NewTurn) {
        let (number, key, first) = (task.number, task.key.clone(), task.messages[0].spec.clone());
        let (cached, shared) = (self.actors.borrow_mut().take(&key), self.clone());
        let leased = Leased {
            identity: self.setup.identity.clone(),
            generation: task.owner.generation,
            serial: Serial(number),
            polling: self.setup.polling.clone(),
            on_long_poll: |took| warn_of_long_poll(&self.long_polls, &first, took),
            inner: Box::pin(async move { shared.setup.runner.run(task, cached, cancelled).await }),
        };
        let Ok(end) = Abortable::new(leased, registration).await else { return };
        drop(alive);
        let (ran, actor) = end.unwrap_or((TurnOutcome::LeaseExpired, None));
        if let Some((bytes, actor)) = actor.map(|actor| (actor.bytes(), actor)) {
            self.actors.borrow_mut().put(Clock.now(), key, actor, bytes);
        }
        self.unreported.borrow_mut().push((number, ran));
        if self.unreported.borrow().len() == 1 {
            // The spawned task runs after the other ready turns, so one message reports them all.
            spawn(async move { self.host.do_send(TurnsRan(self.unreported.take())) });
        }
    }
}

node_actor!(ActorShard);

impl Actor for ActorShard {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_interval(CACHED_IDLE / 4, |it, _| it.shared.actors.borrow_mut().evict(Clock.now()));
    }
}

impl Handler<RunTurns> for ActorShard {
    type Result = ();

    fn handle(&mut self, RunTurns(turns): RunTurns, _: &mut Self::Context) {
        for turn in turns {
            let spawned =
                self.executor.spawn(turn.task.key.tenant.clone(), self.shared.clone().run(turn));
            debug_assert!(spawned.is_ok(), "it has no bounds");
        }
    }
}

impl Handler<InspectRecord> for ActorShard {
    type Result = bool;

    fn handle(
        &mut self,
        InspectRecord { actor, record }: InspectRecord,
        _: &mut Self::Context,
    ) -> bool {
        let codec = &*self.shared.setup.runner.codecs[&actor];
        Decoded::load(codec, Some(record)).is_ok()
    }
}
