//! Checks that durable actors handle each called or enqueued message once and in order, even under
//! faults.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use meshwork_protocol::durable::{StoredActor, address, message_of_timer};
use meshwork_protocol::fair::{Limits, Sharing, TenantOptions};
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::{JobState, Recorded};
use meshwork_protocol::sim::jobs::{
    Actors, AttemptAction, AttemptScript, JobKind, JobsConfig, Ledger, LedgerOp, LedgerReply,
    SimStoreCall, Version,
};
use meshwork_protocol::sim::{
    Faults, HostIx, JobPlan, Path, RUNS, StoreFaults, SubmittedJob, World, for_seeds,
};
use meshwork_protocol::store::actors::state::StateKey;
use meshwork_protocol::store::jobs::serial_chunks::ReadSerialChunk;
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};

use super::jobs_common::{calm, mail, ms, settle_store, small, swim, unlink};

const KINDS: [JobKind; 3] = [JobKind::Common, JobKind::Message, JobKind::OtherMessage];
const VERSIONS: [Version; 3] = [Version::First, Version::NewField, Version::NewFormat];
const NODES: usize = 4;
const KEYS: usize = 3;

/// Returns a mesh of three nodes that host actors, and a fourth that is down.
pub(crate) fn mesh(seed: u64, config: JobsConfig) -> World {
    mesh_with(seed, config, |_, _| {})
}

fn mesh_with(seed: u64, config: JobsConfig, mut prepare: impl FnMut(&mut World, HostIx)) -> World {
    let mut world = World::mesh_with_jobs(seed, swim(), config, Faults::none(), 0);
    for host in 0..NODES {
        world.add(&format!("n{host}"), &["10.0.0.1:7946", "10.0.0.2:7946"]);
        world.deploy(host, &KINDS);
        world.deploy_actors(host, Version::First);
        prepare(&mut world, host);
    }
    (0..NODES - 1).for_each(|host| world.start(host));
    world.run_for(ms(1_500));
    world
}

/// Returns a job that succeeds after `takes_ms`.
pub(crate) fn job(takes_ms: u64) -> JobPlan {
    JobPlan {
        play: AttemptScript { attempts: vec![(ms(takes_ms), AttemptAction::Succeed)] },
        ..JobPlan::default()
    }
}

/// Returns a message to the actor `key` that succeeds after `takes_ms`.
pub(crate) fn to(key: usize, takes_ms: u64) -> JobPlan {
    let key = Some(address(Ledger::NAME, &key.to_string()));
    JobPlan { key, kind: JobKind::Message, max_attempts: 20, ..job(takes_ms) }
}

/// A mesh with random limits, code versions, workload and faults.
struct Scenario {
    world: World,
    rng: Rng,
    versions: &'static [Version],
    sent: Vec<JobId>,
}

/// Deploys random handlers and a random actor version on `host`. Host 0 handles every kind of
/// message.
fn deploy(world: &mut World, rng: &mut Rng, host: HostIx, versions: &[Version]) {
    world.deploy(host, &KINDS[..if host == 0 { 3 } else { rng.usize(1..12).min(3) }]);
    world.deploy_actors(host, *rng.choice(versions).unwrap());
}

impl Scenario {
    fn new(seed: u64, mut config: JobsConfig) -> Self {
        let (mut rng, mut sharing) = (Rng::with_seed(seed ^ 0xac70), Sharing::default());
        let one = Limits { concurrency: Some(1), rate: None };
        match rng.u8(..10) {
            0 => sharing.tenants.others = TenantOptions::new().concurrency(1),
            1 => sharing.tenants.others = TenantOptions::new().rate(2, ms(100)),
            2 => sharing.handlers = [("other-message".parse().unwrap(), one)].into(),
            3 => sharing.queues = [(Some(mail()), 1), (None, 2)].into(),
            _ => {}
        }
        let versions = &VERSIONS[..rng.usize(..4).max(1)];
        let prepare = |world: &mut World, host| deploy(world, &mut rng, host, versions);
        config.sharing = sharing;
        let mut world = mesh_with(seed, config, prepare);
        match rng.u8(..10) {
            0 => world.set_limit(LimitTarget::tenant("default"), Limit::new().concurrency(2)),
            1 => world.set_limit(LimitTarget::queue("mail"), Limit::new().concurrency(1)),
            2 => world
                .set_limit(LimitTarget::handler("other-message"), Limit::new().rate(1, ms(200))),
            _ => {}
        }
        world.take_requests();
        Self { world, rng, versions, sent: Vec::new() }
    }

    fn send(&mut self, host: HostIx, key: usize) {
        let rng = &mut self.rng;
        let mut order = to(key, rng.u64(..3));
        let action = match rng.u8(..10) {
            0 | 1 => LedgerOp::Read,
            2 | 3 => LedgerOp::Pay(to(rng.usize(..KEYS), 0).key.unwrap().into()),
            4 | 5 => LedgerOp::Arm { name: rng.u8(..2), ms: rng.u64(1..900), ticks: rng.u8(..4) },
            _ => LedgerOp::Write,
        };
        match rng.u8(..40) {
            0 if action == LedgerOp::Write => order.play.attempts[0].0 = ms(rng.u64(900..2_500)),
            1 => order.play.attempts[0].0 = ms(rng.u64(..200)),
            2 => order.play.attempts[0].1 = AttemptAction::Fail,
            3 => order.play.attempts.insert(0, (ms(rng.u64(..20)), AttemptAction::Retry)),
            4 if action == LedgerOp::Write => order.terms.at_most_once = true,
            5..=7 => order.terms.queue = Some(mail()),
            8..=12 => order.kind = JobKind::OtherMessage,
            13..=15 => order.tenant = "other".parse().unwrap(),
            _ => {}
        }
        self.sent.push(match rng.u8(..4) {
            0 => self.world.message(host, Path::Enqueue, order, action),
            1 => self.world.call_with_key(host, order, action),
            _ => self.world.message(host, Path::Call, order, action),
        });
    }

    fn work(&mut self) {
        let Self { world, rng, sent, .. } = self;
        let up: Vec<_> = (0..NODES).filter(|host| world.actors(*host).is_some()).collect();
        let (host, key) = (rng.choice(up).unwrap_or(0), rng.usize(..KEYS));
        match (rng.u8(..16), sent.iter().rev().nth(rng.usize(..4))) {
            (0, _) => (0..3).for_each(|_| _ = world.submit(host, job(rng.u64(..400)))),
            (1 | 2, Some(job)) => world.repeat(host, *job),
            (3 | 4, _) => (0..4).for_each(|_| self.send(host, key)),
            _ => self.send(host, key),
        }
        let max_ms = if self.rng.bool() { 10 } else { 500 };
        self.world.run_for(ms(self.rng.u64(..max_ms)));
    }

    fn disturb(&mut self) {
        let Self { world, rng, versions, sent } = self;
        let host = rng.usize(..NODES);
        match rng.u8(..40) {
            0..20 if world.actors(host).is_none() => {
                deploy(world, rng, host, versions);
                world.start(host);
            }
            _ if world.actors(host).is_none() => {}
            0..16 if world.is_paused(host) => world.resume(host),
            0..16 if world.hosts()[host].leaving => world.retire(host),
            0 => world.crash(host),
            1 => world.pause(host),
            2 => world.drain(host),
            3 => world.partition_from_rest(&[host]),
            4 => world.cut(host, rng.usize(..NODES)),
            5 => world.set_store_reachable(host, false),
            6 => world.set_wall_clock(host, rng.i64(-3_000..3_000)),
            7 | 8 => world.network.unblock_all(),
            9..=11 => (0..NODES).for_each(|host| world.set_store_reachable(host, true)),
            12..=15 => world.set_paused(mail(), rng.u8(..4) == 0),
            16..=18 => {
                sent.iter().rev().skip(rng.usize(..8)).take(1).for_each(|job| world.cancel(*job));
            }
            // This can be long enough for leases to expire and for the hash ring to change.
            19 => world.run_for(ms(rng.u64(..5_000))),
            _ => {}
        }
    }

    /// Finishes the drains, and ensures that host 0 can handle every message and read every actor's
    /// state.
    fn finish_deployment(&mut self) {
        let world = &mut self.world;
        for host in 0..NODES {
            if host == 0 && self.versions.len() > 1 {
                world.drain(host);
            }
            if world.hosts()[host].leaving {
                await_idle(world, host);
                world.retire(host);
            }
        }
        world.deploy_actors(0, *self.versions.last().unwrap());
    }
}

fn await_idle(world: &mut World, host: HostIx) {
    world.run_for(ms(10));
    let idle = world.run_until(ms(30_000), |world| world.actors(host).is_none_or(Actors::is_idle));
    assert!(idle.is_some(), "the host stays busy: {:?}", world.actors(host));
}

/// Lets everything finish, and compares each actor's state with what the clients have sent and received.
pub(crate) fn check(world: &mut World) {
    settle_store(world);
    (0..NODES).for_each(|host| await_idle(world, host));
    let mut sent = BTreeMap::<StateKey, Vec<(JobId, SubmittedJob)>>::new();
    let mut payments = BTreeMap::new();
    for (job, wanted) in world.wanted() {
        let Some((_, action)) = &wanted.message else { continue };
        let key = |key: &str| StateKey { tenant: wanted.order.tenant.clone(), key: key.into() };
        sent.entry(key(wanted.order.key.as_ref().unwrap()))
            .or_default()
            .push((*job, wanted.clone()));
        if let LedgerOp::Pay(to) = action {
            sent.entry(key(to)).or_default();
            payments.insert(*job, key(to));
        }
    }
    let entries: BTreeMap<_, _> =
        sent.keys().map(|key| (key, checked_entries(world, key))).collect();
    for (key, sent) in &sent {
        check_order(world, sent, &entries[key]);
        for (receiver, received) in &entries {
            let child =
                |job: &JobId| (payments.get(job) == Some(*receiver)).then(|| job.child("sent"));
            let tried: Vec<_> = sent.iter().filter_map(|(job, _)| child(job)).collect();
            let paid = entries[key].iter().filter_map(child).filter(|job| !is_lost(world, *job));
            let received = received.iter().copied().filter(|job| tried.contains(job));
            assert_eq!(Vec::from_iter(paid), Vec::from_iter(received), "{key:?} to {receiver:?}");
        }
    }
}

/// Returns `true` if a message was interrupted by too many crashes or lease expiries, and now waits
/// for an operator.
fn is_lost(world: &mut World, job: JobId) -> bool {
    matches!(world.row_of(job).and_then(|row| row.recorded), Some(Recorded::Interrupted { .. }))
}

pub(crate) fn receipt(world: &mut World, job: JobId) -> Option<LedgerReply> {
    let Recorded::Succeeded(reply) = world.row_of(job)?.recorded? else { return None };
    Some(serde_json::from_str(&reply).unwrap())
}

/// Returns an actor's ledger entries, after checking their replies, the field added by
/// `Version::NewField`, and the actor's timers.
fn checked_entries(world: &mut World, key: &StateKey) -> Vec<JobId> {
    let Some(record) = world.ask(&ReadSerialChunk::state(key.clone())).0.record else {
        return Vec::new();
    };
    let record: StoredActor = serde_json::from_str(&record).unwrap();
    let ledger: Ledger = serde_json::from_str(record.state.get()).unwrap();
    assert!(!ledger.entries.is_empty(), "a read has created {key:?}");
    let mut marks = 0..;
    for (position, job) in ledger.entries.iter().enumerate() {
        let receipt = receipt(world, *job).unwrap_or_else(|| panic!("{job} has not succeeded"));
        assert_eq!(receipt.position, position, "the reply to {job}");
        assert!(
            receipt.marks.is_none() || receipt.marks == marks.next(),
            "a field is lost before {job}"
        );
    }
    assert_eq!((ledger.stray_ticks, record.timers.0.len()), (0, 0), "the timers of {key:?}");
    for (timer, _) in ledger.armed.values() {
        assert!(is_lost(world, message_of_timer(*timer)), "{timer} has not fired");
    }
    ledger.entries
}

/// Checks that each successful message is in `entries`, in order. If message A was acknowledged
/// before message B was sent, A must come before B.
fn check_order(world: &mut World, sent: &[(JobId, SubmittedJob)], entries: &[JobId]) {
    let mut handled = Vec::new();
    for (job, wanted) in sent {
        if let Some(Recorded::Dead { error, .. }) = &wanted.outcome {
            assert_eq!(
                wanted.order.play.attempts[0].1,
                AttemptAction::Fail,
                "{job} is dead: {error}"
            );
        }
        let Some(LedgerReply { position, .. }) = receipt(world, *job) else { continue };
        let writes = !matches!(wanted.message, Some((_, LedgerOp::Read)));
        assert_eq!(entries.get(position) == Some(job), writes, "the entry of {job}");
        handled.push((job, wanted, (position, writes)));
    }
    for (first, SubmittedJob { accepted, .. }, sort_key) in &handled {
        let overtaker =
            handled.iter().find(|(_, it, other)| *accepted < Some(it.sent) && other < sort_key);
        assert!(overtaker.is_none(), "{first} was overtaken by {overtaker:?}");
    }
}

/// Returns the kinds of turn that the hosts have sent to the store.
fn paths(world: &mut World) -> BTreeSet<&'static str> {
    let requests = world.take_requests();
    let of_hosts = requests.iter().filter(|it| matches!(it.2, SimStoreCall::Host(_))).count();
    let allowed = 20 * world.wanted().count() + (world.now().as_micros() / 20_000) as usize;
    assert!(of_hosts < allowed, "the hosts have sent {of_hosts} requests");
    let has_succeeded =
        |job| world.status_of(&job).is_some_and(|it| it.state == JobState::Succeeded);
    // A call does not count as direct if it was stored, and then claimed as the first message of a
    // turn.
    let led: BTreeSet<_> =
        world.wanted().filter(|it| it.1.begun.is_some()).map(|it| *it.0).collect();
    let paths = requests.iter().flat_map(|it| it.2.turns()).flat_map(|turn| {
        let is_direct =
            turn.calls.iter().any(|it| has_succeeded(it.0.id) && !led.contains(&it.0.id));
        [
            ("call without a read", is_direct && turn.unread.is_some()),
            ("call after a read", is_direct && turn.unread.is_none()),
            ("stored message", turn.leader.iter().any(|it| has_succeeded(it.0.job))),
            ("follower", !turn.followers.is_empty()),
            ("fired timer", turn.fires.is_some()),
            ("voided timer", !turn.deleted_timers.is_empty()),
        ]
    });
    paths.filter(|(_, is_taken)| *is_taken).map(|(name, _)| name).collect()
}

#[test]
fn messages_are_handled_once_and_in_order_between_unlinked_nodes() {
    for_seeds(RUNS / 16, |seed| {
        let mut it = Scenario::new(seed, small());
        unlink(&mut it.world);
        for _ in 0..50 {
            it.work();
            it.disturb();
        }
        calm(&mut it.world);
        it.finish_deployment();
        check(&mut it.world);
    });
}

#[test]
fn messages_are_handled_once_and_in_order_under_faults() {
    let (mut runs, mut taken) = (0, BTreeMap::<_, u64>::new());
    for_seeds(RUNS / 4, |seed| {
        let mut it = Scenario::new(seed, small());
        it.world.allow_false_deaths();
        if it.rng.bool() {
            it.world.network.faults = Faults::lossy(it.rng.f64() * 0.2);
        }
        if it.rng.bool() {
            *it.world.store_faults() = StoreFaults::flaky(it.rng.f64() * 0.06);
        }
        for _ in 0..50 {
            it.work();
            it.disturb();
        }
        calm(&mut it.world);
        it.finish_deployment();
        check(&mut it.world);
        runs += 1;
        paths(&mut it.world).into_iter().for_each(|path| *taken.entry(path).or_default() += 1);
    });
    println!("of {runs} runs, these took each path: {taken:?}");
    assert!(runs < 5 || taken.values().filter(|it| **it * 3 > runs).count() == 6);
}

#[test]
fn no_message_waits_for_a_poll_on_a_healthy_mesh() {
    for_seeds(RUNS / 8, |seed| {
        let mut config = small();
        config.polling.poll_interval = ms(3_600_000);
        let mut it = Scenario::new(seed, config);
        (0..40).for_each(|_| it.work());
        it.finish_deployment();
        check(&mut it.world);
        paths(&mut it.world);
    });
}
