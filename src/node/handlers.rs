//! What a builder is given of the program: handlers, and what they share.

use std::any::TypeId;
use std::sync::Arc;
#[cfg(feature = "periodic")]
use std::time::SystemTime;

#[cfg(feature = "periodic")]
use meshwork_actors::jobs::enqueue::Enqueue;
use meshwork_actors::jobs::enqueue::Job;

use crate::handler::asynchronous::{JobHandler, TypedRunner};
use crate::handler::blocking::{BlockingHandler, BlockingRunner};
use crate::handler::hook::{AttemptHook, UserHook};
use crate::handler::options::JobOptions;
use crate::node::builder::MeshBuilder;
#[cfg(target_os = "linux")]
use crate::node::config::PassSettings;
use crate::node::lifecycle::registrations::Registration;
#[cfg(feature = "periodic")]
use crate::node::tasks::periodic::{Periodic, Schedule};
#[cfg(target_os = "linux")]
use crate::passes::PassesBuilder;

impl MeshBuilder {
    /// A value that handlers take as [`Data`](crate::Data), one of each type: a second replaces the first, so
    /// wrap two pools in types of their own. The start fails where a handler takes one that was not given.
    pub fn data<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        self.data.insert(TypeId::of::<T>(), Arc::new(value));
        self
    }

    /// Announces a value that can only be made after the start, such as state with the [`Mesh`](crate::Mesh) in it:
    /// [`Mesh::provide`](crate::Mesh::provide) gives it. A job whose handler takes it waits for 5 s in its slot, then in
    /// the store; that counts as no attempt, unless it runs [at most once](crate::Enqueue::at_most_once).
    pub fn data_later<T: Send + Sync + 'static>(mut self) -> Self {
        self.handlers.later.insert(TypeId::of::<T>());
        self
    }

    /// A handler, with default options: 5 attempts of 15 minutes. [`Job`] says what follows from each way to fail.
    pub fn job<J, Args, H>(self, handler: H) -> Self
    where
        J: Job,
        Args: 'static,
        H: JobHandler<J, Args>,
    {
        self.job_with(handler, JobOptions::default())
    }

    /// A handler.
    pub fn job_with<J, Args, H>(self, handler: H, options: JobOptions) -> Self
    where
        J: Job,
        Args: 'static,
        H: JobHandler<J, Args>,
    {
        self.job_named(J::NAME, handler, options)
    }

    /// A handler for the jobs called `name`, whatever [`Job::NAME`] is: for the old name of a kind that was renamed,
    /// and for kinds that are known only at run time.
    pub fn job_named<J, Args, H>(mut self, name: &str, handler: H, options: JobOptions) -> Self
    where
        J: Job,
        Args: 'static,
        H: JobHandler<J, Args>,
    {
        let (max_attempts, limits) = (options.attempts(), options.limits());
        let (runner, needs) = (TypedRunner::<J, Args, H>::new(handler, options), H::needs());
        let runner = Arc::new(runner);
        self.handlers.here.push(Registration {
            name: name.into(),
            runner,
            max_attempts,
            limits,
            needs,
        });
        self
    }

    /// A handler that computes for long, or waits without an await, with default options: an ordinary
    /// function, which runs in a thread beside the node's own.
    pub fn job_blocking<J, Args, H>(self, handler: H) -> Self
    where
        J: Job,
        Args: 'static,
        H: BlockingHandler<J, Args>,
    {
        self.job_blocking_with(handler, JobOptions::default())
    }

    /// As [`job_blocking`](Self::job_blocking). There are as many such threads as
    /// [`blocking_threads`](Self::blocking_threads) says, and tenants share them by the time that they use.
    ///
    /// An attempt that runs into its time-out, or whose node loses its lease, has ended; its function cannot be
    /// stopped, and runs on beside the attempt that replaces it.
    pub fn job_blocking_with<J, Args, H>(mut self, handler: H, options: JobOptions) -> Self
    where
        J: Job,
        Args: 'static,
        H: BlockingHandler<J, Args>,
    {
        self.blocking.push(Box::new(move |threads| Registration {
            name: J::NAME.into(),
            max_attempts: options.attempts(),
            limits: options.limits(),
            needs: H::needs(),
            runner: Arc::new(BlockingRunner::<J, Args, H>::new(handler, options, threads)),
        }));
        self
    }

    /// Passes that this node's jobs, and its user, hand to worker processes of the machine. Their options take the
    /// place of what settings said before.
    #[cfg(target_os = "linux")]
    pub fn passes(mut self, passes: PassesBuilder) -> Self {
        let (no_worker_after, orphans_after) = passes.bounds();
        self.config.of_passes = PassSettings { no_worker_after, orphans_after };
        self.passes = Some(passes);
        self
    }

    /// Jobs of this kind run in worker processes, by the handler that
    /// [`register_job`](crate::passes::RegisterJob::register_job) gives them: what crashes, leaks or
    /// spins there does so outside of the node. A worker that dies ends the attempt, and the job's
    /// retries are those of `options`; an attempt that runs into its time-out takes its worker's
    /// process with it. An attempt whose node has died, or has lost its lease, runs on in the worker
    /// beside the one that replaces it, until its time-out: what it writes is to be fenced, by
    /// [`JobCall::fencing_token`](crate::passes::JobCall::fencing_token). Needs
    /// [`passes`](Self::passes).
    #[cfg(target_os = "linux")]
    pub fn job_in_workers<J: Job>(mut self, options: JobOptions) -> Self {
        self.in_workers.push((J::NAME, options));
        self
    }

    /// At each tick of the schedule a job, once over the whole mesh, however many nodes are given it: its id is
    /// made of the tick, of `name` and of the kind of job. It is due at the tick, by the clock of the store. Ticks that
    /// go by while no node runs, or its machine sleeps, are left out. `make` is given the time of the tick; an id of
    /// its own is replaced, and where it panics, the tick has no job. Each periodic job of a node needs a name of its
    /// own.
    ///
    /// The clocks of nodes may differ by less than [retention](Self::retention) keeps a job.
    #[cfg(feature = "periodic")]
    pub fn periodic<J: Job>(
        mut self,
        name: impl Into<String>,
        schedule: Schedule,
        make: impl Fn(SystemTime) -> Enqueue<J> + Send + 'static,
    ) -> Self {
        self.periodic.push(Periodic::new(name.into(), schedule, make));
        self
    }

    /// Jobs of this kind may be enqueued here; other nodes run them. They wait in the store while no
    /// present node has a handler for them, at nobody's cost. Attempts are fixed where a job is accepted: these have 5,
    /// unless their `Enqueue` says otherwise.
    pub fn job_elsewhere<J: Job>(mut self) -> Self {
        self.handlers.elsewhere.insert(J::NAME.into());
        self
    }

    /// Without all that reaches beyond the process or acts by itself. Jobs that need that can still be enqueued.
    pub(crate) fn isolated(mut self) -> Self {
        #[cfg(feature = "periodic")]
        self.periodic.clear();
        #[cfg(target_os = "linux")]
        {
            self.passes = None;
            self.handlers.elsewhere.extend(self.in_workers.drain(..).map(|(name, _)| name.into()));
        }
        #[cfg(feature = "postgres")]
        for job in self
            .handlers
            .here
            .extract_if(.., |job| job.needs.contains(&crate::handler::TRANSACTIONS))
        {
            self.handlers.elsewhere.insert(job.name);
        }
        self.status_socket(None)
    }

    /// Is told when attempts of jobs begin and end here, for tracing and metrics. May be given several times: the
    /// first is told first of a begin, and last of an end. Without one, attempts cost nothing more.
    pub fn hook(mut self, hook: impl AttemptHook) -> Self {
        self.hooks.push(Box::new(UserHook(hook)));
        self
    }
}
