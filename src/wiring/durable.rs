//! Connects and starts the actix actors that host durable actors.

use std::sync::Arc;

use actix::Recipient;
use meshwork_actors::durable::actor_host::{self, ActorHost, ActorShardHandle, StoreRecipients};
use meshwork_actors::durable::actor_shard::{self, ActorShard};
use meshwork_actors::durable::messages::TurnsRan;
use meshwork_actors::durable::turn_runner::TurnRunner;
use meshwork_actors::jobs::attempt::Polling;
use meshwork_actors::runtime::start::{DeathReporter, RunningActor};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::durable::{Host, HostConfig};
use meshwork_protocol::job::handlers::HandlerSet;

use crate::setup::placement::Arbiters;
use crate::wiring::record::{STORE, Wiring};
use crate::wiring::shared::Shared;
use crate::wiring::unstarted::{self, UnstartedNode};

/// The recipients to which the `ActorHost` and each `ActorShard` send messages.
pub(super) struct Recipients {
    pub(super) host: actor_host::Recipients,
    shards: Recipient<TurnsRan>,
}

impl Recipients {
    pub(super) fn new(
        w: &mut Wiring,
        to: &UnstartedNode,
        shared: &Shared,
        store: &StoreHandle,
    ) -> Self {
        let (from, shards) = ("ActorHost", &to.durable.shards);
        let shards = w.recipients(from, shards).into_iter().zip(w.recipients(from, shards));
        let shard = |(run, inspect)| ActorShardHandle {
            run,
            inspect,
            polling: w.reads(from, &Arc::<Polling>::default()),
        };
        let host = actor_host::Recipients {
            shards: shards.map(shard).collect(),
            store: StoreRecipients {
                lookup: w.given(from, STORE, &store.lookup),
                open: w.given(from, STORE, &store.open_turns),
                close: w.given(from, STORE, &store.close_turns),
                start: w.given(from, STORE, &store.start),
                finish: w.given(from, STORE, &store.finish),
                release: w.given(from, STORE, &store.release),
                insert: w.given(from, STORE, &store.insert),
                claim: w.given(from, STORE, &store.claim_and_report),
                next_due: w.given(from, STORE, &store.next_due),
                route: w.given(from, STORE, &store.route),
                live: shared.live.clone(),
            },
            courier: w.recipient(from, &to.courier),
            nudges: w.recipient(from, &to.jobs.deque),
            shed: w.recipient(from, &to.jobs.deque),
            events: w.recipient(from, &to.jobs.collector),
            failed: w.recipient(from, &to.jobs.lease_keeper),
        };
        Self { host, shards: w.recipient("ActorShard", &to.durable.host) }
    }
}

/// The host and its shards, still to be started.
pub(super) struct DurableWiring {
    pub(super) unstarted: unstarted::UnstartedDurable,
    pub(super) recipients: Recipients,
    pub(super) config: HostConfig,
    pub(super) runner: TurnRunner,
    pub(super) registered: HandlerSet,
}

impl DurableWiring {
    pub(super) fn start(
        self,
        w: &mut Wiring,
        arbiters: &Arbiters,
        deaths: &DeathReporter,
        shared: &Shared,
        running: &mut Vec<RunningActor>,
    ) {
        let Self { unstarted, recipients, config, runner, registered } = self;
        let shards =
            unstarted.shards.into_iter().zip(&arbiters.actors).zip(&recipients.host.shards);
        for ((unstarted, arbiter), ActorShardHandle { polling, .. }) in shards {
            let setup = actor_shard::Setup {
                shards: arbiters.actors.len(),
                identity: w.reads("ActorShard", &shared.identity),
                metrics: w.writes("ActorShard", &shared.metrics),
                polling: w.writes("ActorShard", polling),
                weights: w.reads("ActorShard", &shared.weights),
                runner: runner.clone(),
            };
            let host = recipients.shards.clone();
            running.push(unstarted.start(arbiter, deaths, |_| ActorShard::new(setup, host)));
        }
        let setup = actor_host::Setup {
            identity: w.reads("ActorHost", &shared.identity),
            metrics: w.writes("ActorHost", &shared.metrics),
            registered,
            payload_keys: shared.payload_keys.clone(),
        };
        let (owner, random) = (shared.identity.owner(), fastrand::u64(..));
        running.push(unstarted.host.start(&arbiters.work, deaths, move |_| {
            ActorHost::new(Host::new(owner, config, random), setup, recipients.host)
        }));
    }
}
