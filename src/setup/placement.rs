//! Assigns a node's actors to arbiters (threads), and creates the arbiters that the user did not supply.

use std::sync::Arc;

use actix_rt::{Arbiter, ArbiterHandle};

/// The maximum number of handler arbiters on one node. Each is a thread.
const TENANT_ARBITERS_MAX: usize = 1_024;

/// Chooses the arbiters on which a node's actors run. An arbiter is an actix thread with its own event
/// loop.
///
/// By default, each node creates its own arbiters:
///
/// | Arbiter | Runs |
/// |---|---|
/// | `control` | time-critical work, such as failure detection and lease renewal |
/// | `work` | the deque (the node's local run queue), prefetching, work stealing, and the PostgreSQL connections for jobs and actors |
/// | `tenant-0`, `tenant-1`, ... | async job handlers; there is one per CPU, plus one |
/// | `actors-0`, `actors-1`, ... | the handlers of durable actors, if the node has any; one per `tenant` arbiter |
/// | `store` | the embedded store, or the PostgreSQL connections for leases and bulk requests |
///
/// If you supply the `work` or the `store` arbiter, all PostgreSQL connections run on `store`.
///
/// # Examples
///
/// ```
/// use meshwork::setup::Placement;
/// use meshwork::Mesh;
///
/// // Run async handlers on four threads, regardless of the number of CPUs.
/// let node = Mesh::builder("worker-1").placement(Placement::default().tenant_arbiters(4));
/// ```
#[doc(alias = "threads")]
#[derive(Clone, Debug, Default)]
pub struct Placement {
    control: Option<ArbiterHandle>,
    work: Option<ArbiterHandle>,
    /// The arbiters for handlers. If this is empty, the node creates `tenant_arbiters` of its own.
    tenants: Vec<ArbiterHandle>,
    tenant_arbiters: Option<usize>,
    store: Option<ArbiterHandle>,
}

impl Placement {
    /// Returns a placement that runs all actors on the calling thread's arbiter.
    ///
    /// Use this only for tests and tools, because a busy handler then delays the failure detector. If
    /// the calling thread has no arbiter, this returns the default placement.
    pub fn single() -> Self {
        Self::shared(Arbiter::try_current().as_ref())
    }

    /// Places all actors on `arbiter`, or returns the default placement for `None`.
    fn shared(arbiter: Option<&ArbiterHandle>) -> Self {
        let arbiter = arbiter.cloned();
        Self {
            control: arbiter.clone(),
            work: arbiter.clone(),
            tenants: arbiter.iter().cloned().collect(),
            tenant_arbiters: None,
            store: arbiter,
        }
    }

    /// Runs the node's time-critical actors, such as the failure detector, on `arbiter`. Several nodes
    /// in one process can share this arbiter.
    #[must_use]
    pub fn control(mut self, arbiter: ArbiterHandle) -> Self {
        self.control = Some(arbiter);
        self
    }

    /// Runs the deque (the node's local run queue), prefetching and work stealing on `arbiter`.
    #[must_use]
    pub fn work(mut self, arbiter: ArbiterHandle) -> Self {
        self.work = Some(arbiter);
        self
    }

    /// Adds `arbiter` to the arbiters that run async job handlers. Call this repeatedly to add several.
    /// They then also run the handlers of durable actors.
    #[must_use]
    pub fn tenant(mut self, arbiter: ArbiterHandle) -> Self {
        self.tenants.push(arbiter);
        self
    }

    /// Sets how many arbiters the node creates for async job handlers. Defaults to the number of CPUs
    /// plus one.
    ///
    /// `n` is clamped to the range 1 to 1,024. It is ignored if you supply arbiters with
    /// [`tenant`](Self::tenant).
    ///
    /// Each tenant's handlers normally run on half of the arbiters. A tenant whose handlers are
    /// blocking an arbiter is never given the last arbiter that is still unblocked. With three or
    /// more arbiters, one tenant therefore cannot stall the others by blocking threads.
    #[must_use]
    pub fn tenant_arbiters(mut self, n: usize) -> Self {
        self.tenant_arbiters = Some(n);
        self
    }

    /// Runs the store, with all its connections, on `arbiter`.
    #[must_use]
    pub fn store(mut self, arbiter: ArbiterHandle) -> Self {
        self.store = Some(arbiter);
        self
    }
}

/// A node's arbiters, both those supplied by the user and those that it created.
pub(crate) struct Arbiters {
    pub(crate) control: ArbiterHandle,
    pub(crate) work: ArbiterHandle,
    /// The arbiters of job handlers. Never empty.
    pub(crate) tenants: Vec<ArbiterHandle>,
    /// The arbiters of durable actors. Never empty. They are shared with `tenants` unless the node
    /// created separate ones.
    pub(crate) actors: Vec<ArbiterHandle>,
    has_own_for_actors: bool,
    pub(crate) store: ArbiterHandle,
    /// The arbiter of the PostgreSQL connections for jobs and actors: `work` or `store`.
    #[cfg(feature = "postgres-no-provider")]
    pub(crate) job_connections: ArbiterHandle,
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "it is only dropped"))]
    own: OwnedArbiters,
    /// The handler arbiters that the node created. `Mesh` handles keep these arbiters alive. A
    /// handler may have opened a pooled connection on its arbiter, and the application may still
    /// use that connection.
    pub(crate) of_handlers: Arc<OwnedArbiters>,
}

/// Arbiters that are stopped when this value is dropped. If creating an arbiter fails, the earlier
/// arbiters are therefore stopped too.
#[derive(Default)]
pub(crate) struct OwnedArbiters(Vec<Arbiter>);

impl Arbiters {
    /// Creates the arbiters of a process that has only passes, and no handlers or store.
    #[cfg(target_os = "linux")]
    pub(crate) fn of_passes(placement: &Placement) -> std::io::Result<Self> {
        let mut placement = placement.clone();
        let mut own = OwnedArbiters::default();
        for given in [&mut placement.control, &mut placement.work] {
            if given.is_none() {
                let arbiter = Arbiter::try_new()?;
                *given = Some(arbiter.handle());
                own.0.push(arbiter);
            }
        }
        placement.tenants = placement.work.iter().cloned().collect();
        placement.store.clone_from(&placement.work);
        let mut arbiters = Self::new(&placement, false)?;
        arbiters.own.0.append(&mut own.0);
        Ok(arbiters)
    }

    pub(crate) fn new(placement: &Placement, has_actors: bool) -> std::io::Result<Self> {
        let (mut own, mut of_handlers) = (OwnedArbiters::default(), OwnedArbiters::default());
        let control = own.place(placement.control.as_ref())?;
        let work = own.place(placement.work.as_ref())?;
        let mut tenants = placement.tenants.clone();
        if tenants.is_empty() {
            let processors = || std::thread::available_parallelism().map_or(2, usize::from);
            let n = placement.tenant_arbiters.unwrap_or_else(|| processors() + 1);
            let n = n.clamp(1, TENANT_ARBITERS_MAX);
            tenants = (0..n).map(|_| of_handlers.place(None)).collect::<Result<_, _>>()?;
        }
        // Give durable actors separate arbiters, so that a job that keeps its thread busy cannot
        // delay a call to an actor.
        let has_own_for_actors = has_actors && placement.tenants.is_empty();
        let shared = tenants.iter().take(if has_actors { usize::MAX } else { 1 });
        let actors = shared
            .map(|it| of_handlers.place((!has_own_for_actors).then_some(it)))
            .collect::<Result<_, _>>()?;
        let store = own.place(placement.store.as_ref())?;
        Ok(Self {
            #[cfg(feature = "postgres-no-provider")]
            job_connections: match (&placement.work, &placement.store) {
                (None, None) => work.clone(),
                _ => store.clone(),
            },
            control,
            work,
            tenants,
            actors,
            has_own_for_actors,
            store,
            own,
            of_handlers: Arc::new(of_handlers),
        })
    }

    /// Returns the arbiters that must never block, with their names. The store's arbiter is
    /// excluded, because a database may be slow, and lease expiry already bounds that delay.
    pub(crate) fn unblocked(&self) -> Vec<(String, ArbiterHandle)> {
        let tenants = self.tenants.iter().enumerate();
        let tenants = tenants.map(|(n, arbiter)| (format!("tenant-{n}"), arbiter.clone()));
        let actors = self.actors.iter().filter(|_| self.has_own_for_actors).enumerate();
        [("control", &self.control), ("work", &self.work)]
            .map(|(name, arbiter)| (name.to_owned(), arbiter.clone()))
            .into_iter()
            .chain(tenants)
            .chain(actors.map(|(n, arbiter)| (format!("actors-{n}"), arbiter.clone())))
            .collect()
    }

    /// Drops `self`, which stops the arbiters that this node created and that no handle shares.
    pub(crate) fn stop(self) {}
}

impl OwnedArbiters {
    /// Returns the given arbiter, or else a new one.
    fn place(&mut self, given: Option<&ArbiterHandle>) -> std::io::Result<ArbiterHandle> {
        if let Some(arbiter) = given {
            return Ok(arbiter.clone());
        }
        let arbiter = Arbiter::try_new()?;
        let handle = arbiter.handle();
        self.0.push(arbiter);
        Ok(handle)
    }

    pub(crate) fn stop(&self) {
        for arbiter in &self.0 {
            arbiter.stop();
        }
    }
}

impl Drop for OwnedArbiters {
    fn drop(&mut self) {
        self.stop();
    }
}
