//! Placement and admission: chooses the preferred node for each new job, and rejects jobs that are
//! invalid or exceed a limit.
//!
//! Only nodes that have the job's handler and serve its queue are candidates. A job with a routing
//! key goes to the candidate that owns the key on the hash ring. Any other job goes to the node
//! that accepted it if that node is a candidate, and otherwise to a random candidate. If there is
//! no candidate, the job is assigned to the accepting node and waits in the store until a node with
//! the handler joins.
//!
//! `inserts.rs` limits how many admitted jobs may be waiting for the store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;

use super::bounds::INSERTS_MAX;
use super::member_handlers::MemberHandlers;
use crate::bounds::{ARGUMENT_BYTES_MAX, KEY_BYTES_MAX};
use crate::dispatch::inserts::Inserts;
use crate::id::{HandlerName, NodeId, Tenant};
use crate::job::JobSpec;
use crate::job::handlers::HandlerSet;
use crate::membership::hash_ring::{HashRing, VIRTUAL_NODES};
use crate::sort::IntoSorted;

/// The maximum total number of prerequisites in one batch. It allows a batch of the maximum size to
/// form a chain, with a last job that waits for all the others.
pub const PREREQUISITES_MAX: usize = 2 * INSERTS_MAX;

/// Where a handler runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunsAt {
    /// On this node.
    Here,
    /// Only on other nodes.
    Elsewhere,
}

/// The handlers whose jobs this node accepts.
pub type KnownHandlers = IndexMap<HandlerName, RunsAt>;

/// The reason for rejecting a batch. None of its jobs is stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnqueueRefusal {
    /// The node is shutting down.
    #[error("the node is shutting down and no longer accepts jobs")]
    Closed,
    /// The batch has this many jobs, which exceeds [`INSERTS_MAX`].
    #[error("the batch has {0} jobs, but at most {INSERTS_MAX} are allowed")]
    BatchTooLarge(usize),
    /// The batch has this many prerequisites, which exceeds [`PREREQUISITES_MAX`].
    #[error("the batch has {0} prerequisites, but at most {PREREQUISITES_MAX} are allowed")]
    TooManyPrerequisites(usize),
    /// This many jobs are waiting to be stored, and the batch would exceed
    /// [`INSERTS_TOTAL_MAX`](super::bounds::INSERTS_TOTAL_MAX).
    #[error(
        "the node is busy: {0} jobs are already waiting to be stored, and adding these would \
         exceed the limit; try again later"
    )]
    Busy(usize),
    /// The batch would exceed a tenant's share of the inserts in flight.
    #[error(
        "tenant `{tenant}` already has {waiting} jobs waiting to be stored, and adding these \
         would exceed its share; try again later"
    )]
    TenantBusy {
        /// The tenant.
        tenant: Tenant,
        /// The number of the tenant's jobs that are waiting to be stored.
        waiting: usize,
    },
    /// A tenant's queueing delay exceeds its `wait_max`.
    #[error(
        "new jobs are rejected because jobs of tenant `{tenant}` wait {waited:?} before they \
         start, which exceeds the tenant's wait_max setting"
    )]
    Overloaded {
        /// The tenant.
        tenant: Tenant,
        /// The queueing delay of the tenant's most recently started job.
        waited: Duration,
    },
    /// A job names a handler that is not registered on this node.
    #[error("no handler `{0}` is registered")]
    UnknownHandler(HandlerName),
    /// A job's `max_attempts` is 0, so it could never finish.
    #[error("max_attempts is 0, must be at least 1")]
    NoAttempts,
    /// A job's timeout is zero.
    #[error("timeout is too short, must be at least 1 ms")]
    NoTime,
    /// A job's arguments have this number of bytes, more than [`ARGUMENT_BYTES_MAX`].
    #[error("the arguments are {0} bytes long, but at most {ARGUMENT_BYTES_MAX} are allowed")]
    ArgumentsTooLarge(usize),
    /// A job's routing, unique or serial key has this number of bytes, more than [`KEY_BYTES_MAX`].
    #[error("the key is {0} bytes long, but at most {KEY_BYTES_MAX} are allowed")]
    KeyTooLong(usize),
}

/// Decides on which node a job belongs, and whether it is accepted.
#[derive(Debug)]
pub struct JobPlacement {
    me: NodeId,
    handlers: KnownHandlers,
    /// The handlers of this node's durable actors.
    hosted: BTreeSet<HandlerName>,
    /// The tenants whose messages to durable actors wait too long, each with its current delay.
    late_messages: BTreeMap<Tenant, Duration>,
    ring: Arc<HashRing>,
    runners: MemberHandlers,
    rng: fastrand::Rng,
    inserts: Inserts,
    /// Whether this node is shutting down and starts no more jobs.
    is_leaving: bool,
}

impl JobPlacement {
    /// Creates the placement of node `me`, which runs the handlers `here` and accepts jobs of
    /// `handlers`. It knows no peers yet. `seed` decides which members get the jobs that this node
    /// cannot run.
    pub fn new(me: NodeId, here: HandlerSet, handlers: KnownHandlers, seed: u64) -> Self {
        Self {
            ring: Arc::new(HashRing::new(VIRTUAL_NODES)),
            runners: MemberHandlers::new(me.clone(), here),
            me,
            handlers,
            hosted: BTreeSet::new(),
            late_messages: BTreeMap::new(),
            rng: fastrand::Rng::with_seed(seed),
            inserts: Inserts::default(),
            is_leaving: false,
        }
    }

    /// Marks this node as leaving. New jobs are then placed on other nodes, if any can run them.
    pub fn leave(&mut self) {
        self.is_leaving = true;
    }

    /// Sets the tenants whose messages to actors are rejected, each with how long its messages wait.
    pub fn shed_messages(&mut self, late: BTreeMap<Tenant, Duration>) {
        self.late_messages = late;
    }

    /// Sets the handlers of this node's durable actors.
    pub fn set_hosted(&mut self, handlers: BTreeSet<HandlerName>) {
        self.hosted = handlers;
    }

    /// Returns `true` if `job` is for an actor. Such a job does not wait behind this node's
    /// ordinary jobs.
    fn is_for_actor(&self, job: &JobSpec) -> bool {
        job.is_message()
            && (self.hosted.contains(&job.handler) || !self.runners.here().contains(&job.handler))
    }

    /// Sets the current hash ring.
    pub fn set_ring(&mut self, ring: Arc<HashRing>) {
        self.ring = ring;
    }

    /// Returns the table of each member's handlers.
    pub fn runners(&self) -> &MemberHandlers {
        &self.runners
    }

    /// Returns the table of each member's handlers, for updating.
    pub fn runners_mut(&mut self) -> &mut MemberHandlers {
        &mut self.runners
    }

    /// Returns the number of admitted jobs whose inserts are in flight.
    pub fn in_flight(&self) -> usize {
        self.inserts.total()
    }

    /// Admits all of `jobs` or none. The iterator is consumed only if its length is acceptable.
    /// `overload` returns a tenant's queueing delay if that is too long.
    ///
    /// # Errors
    ///
    /// Returns the first refusal found. The batch size is checked first, then each job's handler,
    /// arguments, key and attempts, and then each tenant's overload and share.
    pub fn admit(
        &mut self,
        jobs: impl ExactSizeIterator<Item = JobSpec>,
        overload: impl Fn(&Tenant) -> Option<Duration>,
    ) -> Result<Vec<Arc<JobSpec>>, EnqueueRefusal> {
        let n = jobs.len();
        if n > INSERTS_MAX {
            return Err(EnqueueRefusal::BatchTooLarge(n));
        }
        if !self.inserts.has_room(n) {
            return Err(EnqueueRefusal::Busy(self.inserts.total()));
        }
        let specs: Vec<Arc<JobSpec>> =
            jobs.map(|job| self.check(job).map(Arc::new)).collect::<Result<_, _>>()?;
        let prerequisites = specs.iter().map(|spec| spec.terms.prerequisites().len()).sum();
        if prerequisites > PREREQUISITES_MAX {
            return Err(EnqueueRefusal::TooManyPrerequisites(prerequisites));
        }
        if !self.inserts.has_room_for(specs.iter().map(|spec| bytes(spec)).sum()) {
            return Err(EnqueueRefusal::Busy(self.inserts.total()));
        }
        let mut by_tenant = IndexMap::<&Tenant, (usize, bool)>::new();
        for spec in &specs {
            let (jobs, needs_slot) = by_tenant.entry(&spec.tenant).or_default();
            *jobs += 1;
            if !self.is_for_actor(spec) {
                *needs_slot = true;
            } else if !self.is_leaving
                && let Some(&waited) = self.late_messages.get(&spec.tenant)
            {
                return Err(EnqueueRefusal::Overloaded { tenant: spec.tenant.clone(), waited });
            }
        }
        for (tenant, (jobs, needs_slot)) in by_tenant.into_sorted() {
            if needs_slot && let Some(waited) = overload(tenant) {
                return Err(EnqueueRefusal::Overloaded { tenant: tenant.clone(), waited });
            }
            if let Some(waiting) = self.inserts.excess(tenant, jobs) {
                return Err(EnqueueRefusal::TenantBusy { tenant: tenant.clone(), waiting });
            }
        }
        specs.iter().for_each(|spec| self.inserts.begin(&spec.tenant, bytes(spec)));
        Ok(specs)
    }

    fn check(&self, job: JobSpec) -> Result<JobSpec, EnqueueRefusal> {
        if !self.handlers.contains_key(&job.handler) {
            return Err(EnqueueRefusal::UnknownHandler(job.handler));
        }
        check_job(job)
    }

    /// Records that the insert of an admitted job has completed or was abandoned.
    pub fn answered(&mut self, job: &JobSpec) {
        self.inserts.end(&job.tenant, bytes(job));
    }

    /// Chooses the preferred node for a job that this node accepts.
    pub fn place(&mut self, job: &JobSpec) -> NodeId {
        if let Some(owner) = self.owner_of(job) {
            return owner.clone();
        }
        let others: Vec<&NodeId> = match self.runners.here().runs(job) && !self.is_leaving {
            true => Vec::new(),
            false => self.runners.others(job).collect(),
        };
        self.rng.choice(others).unwrap_or(&self.me).clone()
    }

    /// Returns `true` if this node owns the job's routing key. A job without one has no owner.
    pub fn owns(&self, job: &JobSpec) -> bool {
        job.key.is_some() && self.owner_of(job) == Some(&self.me)
    }

    /// Returns the owner of the job's routing key, or the accepting node if the job has no such
    /// key. Returns `None` if no such node can run the job.
    fn owner_of<'a>(&'a self, job: &'a JobSpec) -> Option<&'a NodeId> {
        let stays = |node: &NodeId| !self.is_leaving || *node != self.me;
        let runs = |node: &NodeId| stays(node) && self.runners.runs(node, job);
        match &job.key {
            Some(key) => self.ring.owner_among(key, runs),
            None => Some(&job.origin).filter(|origin| runs(origin)),
        }
    }
}

/// Returns the job if its arguments, keys, attempts and timeout are within their limits.
///
/// # Errors
///
/// Returns the first limit that the job exceeds.
pub fn check_job(job: JobSpec) -> Result<JobSpec, EnqueueRefusal> {
    let keys = [&job.key, &job.terms.unique, &job.terms.serial].into_iter().flatten();
    let longest = keys.map(|key| key.len()).max().unwrap_or_default();
    match job.arguments.len() {
        bytes if bytes > ARGUMENT_BYTES_MAX => Err(EnqueueRefusal::ArgumentsTooLarge(bytes)),
        _ if longest > KEY_BYTES_MAX => Err(EnqueueRefusal::KeyTooLong(longest)),
        _ if job.max_attempts == 0 => Err(EnqueueRefusal::NoAttempts),
        _ if job.overrides.timeout.is_some_and(|limit| limit.is_zero()) => {
            Err(EnqueueRefusal::NoTime)
        }
        _ => Ok(job),
    }
}

/// Returns the size of a job's arguments and prerequisites.
fn bytes(job: &JobSpec) -> usize {
    job.arguments.len() + size_of_val(job.terms.prerequisites())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::bounds::{INSERTS_SHARE_MIN, INSERTS_TOTAL_MAX};
    use crate::dispatch::deque::fixtures::{at_ms, handler, handlers, node, spec};
    use crate::dispatch::inserts::INSERTS_KEPT;
    use crate::job::Overrides;

    /// Creates the placement of node "a", which runs "digest" and knows that "archive" runs
    /// elsewhere.
    fn placement(seed: u64) -> JobPlacement {
        let known = [("digest", RunsAt::Here), ("archive", RunsAt::Elsewhere)];
        let known = known.map(|(name, at)| (handler(name), at));
        JobPlacement::new(node("a"), handlers(&["digest"]), known.into(), seed)
    }

    fn set_peers(it: &mut JobPlacement, others: &[(&str, &[&str])]) {
        let sets = others.iter().map(|(name, names)| (node(name), handlers(names)));
        let sets: Vec<_> = sets.collect();
        let digests = sets.iter().map(|(node, set)| (node.clone(), set.digest()));
        it.runners_mut().set_others(at_ms(0), digests.collect());
        for (_, set) in sets {
            it.runners_mut().read(at_ms(0), set.digest(), Some(set));
        }
    }

    fn keyed(key: &str) -> JobSpec {
        JobSpec { key: Some(key.into()), ..spec(1) }
    }

    #[test]
    fn job_is_placed_by_its_routing_key_or_else_on_the_node_that_accepted_it() {
        let mut it = placement(1);
        assert_eq!(it.place(&keyed("k")), node("a"), "nobody is on the ring");
        assert!(!it.owns(&keyed("k")) && !it.owns(&spec(1)));
        let ring = Arc::new(HashRing::from_members(["a", "b", "c", "d"].map(node), 8));
        it.set_ring(Arc::clone(&ring));
        let both: &[&str] = &["digest", "archive"];
        set_peers(&mut it, &[("b", both), ("c", &["digest"]), ("d", &["archive"])]);
        let (mut of_digest, mut of_archive) = (BTreeSet::new(), BTreeSet::new());
        for key in (0..50).map(|n| n.to_string()) {
            let owner = ring.owner_among(&key, |id| *id != node("d")).unwrap().clone();
            assert_eq!(it.place(&keyed(&key)), owner);
            assert_eq!(it.owns(&keyed(&key)), owner == node("a"));
            of_digest.insert(owner);
            let archive = JobSpec { handler: handler("archive"), ..keyed(&key) };
            of_archive.insert(it.place(&archive));
            assert!(!it.owns(&archive));
        }
        assert_eq!((of_digest.len(), of_archive), (3, [node("b"), node("d")].into()));
        assert_eq!(it.place(&spec(1)), node("a"));
        let foreign = JobSpec { origin: node("b"), ..spec(2) };
        assert!(!it.owns(&foreign), "a claim that came from another node's acceptance");
    }

    #[test]
    fn job_that_this_node_cannot_run_goes_to_a_random_member_that_can() {
        let mut it = placement(7);
        let archive = JobSpec { handler: handler("archive"), ..spec(1) };
        assert_eq!(it.place(&archive), node("a"), "there is nobody else");
        let others: &[(&str, &[&str])] =
            &[("b", &["archive"]), ("c", &["archive", "x"]), ("d", &["digest"])];
        set_peers(&mut it, others);
        let places: Vec<NodeId> = (0..20).map(|_| it.place(&archive)).collect();
        assert_eq!(places.iter().cloned().collect::<BTreeSet<_>>(), [node("b"), node("c")].into());
        let mut again = placement(7);
        assert_eq!(again.place(&archive), node("a"));
        set_peers(&mut again, others);
        assert_eq!((0..20).map(|_| again.place(&archive)).collect::<Vec<_>>(), places);
        assert!(!it.owns(&archive), "it is never kept for this node");
    }

    #[test]
    fn leaving_node_places_new_jobs_on_peers_that_can_run_them() {
        let mut it = placement(1);
        it.set_ring(Arc::new(HashRing::from_members(["a", "b"].map(node), 8)));
        it.leave();
        let jobs = || (0..20).map(|n| keyed(&n.to_string())).chain([spec(1)]);
        assert!(jobs().all(|job| it.place(&job) == node("a")), "there is nobody else");
        set_peers(&mut it, &[("b", &["digest"])]);
        assert!(jobs().all(|job| it.place(&job) == node("b")));
    }

    #[test]
    fn all_jobs_of_a_batch_are_admitted_or_none() {
        let mut it = placement(1);
        let unknown = JobSpec { handler: handler("nobody"), ..spec(2) };
        let refused = it.admit([spec(1), unknown].into_iter(), no_overload);
        assert_eq!(refused, Err(EnqueueRefusal::UnknownHandler(handler("nobody"))));
        let arguments = "x".repeat(ARGUMENT_BYTES_MAX + 1).into();
        let refused = it.admit([JobSpec { arguments, ..spec(1) }].into_iter(), no_overload);
        assert_eq!(refused, Err(EnqueueRefusal::ArgumentsTooLarge(ARGUMENT_BYTES_MAX + 1)));
        let refused = it.admit([keyed(&"k".repeat(KEY_BYTES_MAX + 1))].into_iter(), no_overload);
        assert_eq!(refused, Err(EnqueueRefusal::KeyTooLong(KEY_BYTES_MAX + 1)));
        let refused = it.admit([JobSpec { max_attempts: 0, ..spec(1) }].into_iter(), no_overload);
        assert_eq!(refused, Err(EnqueueRefusal::NoAttempts));
        let overrides = Overrides { retry: None, timeout: Some(Duration::ZERO) };
        let refused = it.admit([JobSpec { overrides, ..spec(1) }].into_iter(), no_overload);
        assert_eq!(refused, Err(EnqueueRefusal::NoTime));
        assert_eq!(it.in_flight(), 0);
        let archive = JobSpec { handler: handler("archive"), ..spec(2) };
        let admitted = it.admit([spec(1), archive.clone()].into_iter(), no_overload);
        assert_eq!(admitted, Ok(vec![Arc::new(spec(1)), Arc::new(archive)]));
        assert_eq!(it.in_flight(), 2);
    }

    #[test]
    fn actor_messages_are_accepted_while_the_jobs_of_their_tenant_are_overloaded() {
        let overload = |_: &Tenant| Some(Duration::from_secs(2));
        for (name, is_hosted, is_admitted) in
            [("digest", true, true), ("archive", false, true), ("digest", false, false)]
        {
            let mut it = placement(1);
            it.set_hosted(is_hosted.then(|| handler(name)).into_iter().collect());
            let mut message = JobSpec { handler: handler(name), pinned: true, ..keyed("cart/1") };
            message.terms.serial = message.key.clone();
            assert!(it.admit([spec(2), message.clone()].into_iter(), overload).is_err());
            assert_eq!(it.admit([message].into_iter(), overload).is_ok(), is_admitted);
        }
    }

    /// An overload check that never reports overload.
    fn no_overload(_: &Tenant) -> Option<Duration> {
        None
    }

    #[test]
    fn batch_that_exceeds_the_insert_bounds_is_refused_before_its_jobs_are_built() {
        let mut it = placement(1);
        let unbuilt = |n: usize| (0..n).map(|_| -> JobSpec { panic!("a refused job was built") });
        let refused = it.admit(unbuilt(INSERTS_MAX + 1), no_overload);
        assert_eq!(refused, Err(EnqueueRefusal::BatchTooLarge(INSERTS_MAX + 1)));
        let of = |name: &str, n| {
            let tenant: Tenant = name.parse().unwrap();
            (0..n).map(move |_| JobSpec { tenant: tenant.clone(), ..spec(1) })
        };
        it.admit(of("loud", INSERTS_MAX), no_overload).unwrap();
        let busy =
            EnqueueRefusal::TenantBusy { tenant: "loud".parse().unwrap(), waiting: INSERTS_MAX };
        assert_eq!(it.admit(of("loud", 1), no_overload), Err(busy));
        let too_many = it.admit(of("quiet", INSERTS_MAX), no_overload);
        assert!(
            matches!(too_many, Err(EnqueueRefusal::TenantBusy { waiting: 0, .. })),
            "{too_many:?}"
        );
        let most = INSERTS_TOTAL_MAX - INSERTS_MAX - INSERTS_KEPT;
        it.admit(of("quiet", most), no_overload).unwrap();
        for n in 0..16 {
            it.admit(of(&format!("t{n}"), INSERTS_SHARE_MIN), no_overload).unwrap();
        }
        assert_eq!(it.admit(unbuilt(1), no_overload), Err(EnqueueRefusal::Busy(INSERTS_TOTAL_MAX)));
        of("loud", 1).for_each(|job| it.answered(&job));
        assert_eq!(it.in_flight(), INSERTS_TOTAL_MAX - 1);
        it.admit(of("other", 1), no_overload).unwrap();
    }

    #[test]
    fn batch_is_refused_if_one_of_its_jobs_belongs_to_an_overloaded_tenant() {
        let mut it = placement(1);
        let (loud, waited): (Tenant, _) = ("loud".parse().unwrap(), Duration::from_secs(2));
        let overload = |tenant: &Tenant| (*tenant == loud).then_some(waited);
        let job = JobSpec { tenant: loud.clone(), ..spec(2) };
        let refused = it.admit([spec(1), job].into_iter(), overload);
        assert_eq!(refused, Err(EnqueueRefusal::Overloaded { tenant: loud.clone(), waited }));
        assert_eq!((it.in_flight(), it.admit([spec(1)].into_iter(), overload).is_ok()), (0, true));
    }
}
