//! The methods of [`MeshBuilder`] that register handlers, their data and their middleware.

use std::any::TypeId;
use std::marker::PhantomData;
use std::sync::Arc;
#[cfg(feature = "periodic")]
use std::time::SystemTime;

use meshwork_actors::request::enqueue::Job;
#[cfg(feature = "periodic")]
use meshwork_actors::request::into_enqueue::IntoEnqueue;

use super::MeshBuilder;
use crate::handlers::asynchronous::JobHandler;
use crate::handlers::blocking::{BlockingHandler, BlockingRunner};
use crate::handlers::chunk::{ChunkHandler, ChunkRunner};
use crate::handlers::hook::{AttemptHook, UserHook};
use crate::handlers::middleware::{Middleware, layer};
use crate::handlers::options::JobOptions;
use crate::node::lifecycle::registrations::{HandlerGroup, HandlerRegistration};
use crate::node::runner::TypedRunner;
#[cfg(target_os = "linux")]
use crate::passes::PassesBuilder;
#[cfg(feature = "periodic")]
use crate::periodic::cron::Schedule;
#[cfg(feature = "periodic")]
use crate::periodic::declaration::ScheduleDeclaration;
#[cfg(target_os = "linux")]
use crate::setup::config::PassSettings;
#[cfg(target_os = "linux")]
use crate::stores::overlay::overlay;

impl MeshBuilder {
    /// Shares a value with all handlers, which receive it as a [`Data<T>`](crate::Data) argument.
    ///
    /// The node holds one value per type, and a second value replaces the first. To share two
    /// connection pools, wrap each in its own type. Startup fails with [`StartError::MissingData`](crate::StartError::MissingData)
    /// if a handler takes a type that was not supplied.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Link(u64);
    /// # impl Job for Link { const NAME: &'static str = "link"; type Output = String; }
    /// struct Site(&'static str);
    ///
    /// async fn link(Link(page): Link, site: Data<Site>) -> Result<String, JobError> {
    ///     let Site(host) = *site;
    ///     Ok(format!("https://{host}/{page}"))
    /// }
    ///
    /// let node = Mesh::builder("worker-1").data(Site("example.org")).job(link);
    /// ```
    pub fn data<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        self.program.data.insert(TypeId::of::<T>(), Arc::new(value));
        self
    }

    /// Declares a shared value that [`Mesh::provide`](crate::Mesh::provide) will supply after startup.
    ///
    /// Use this for state that cannot exist before the node does, such as a struct that contains
    /// the [`Mesh`](crate::Mesh). A job may start before the value is supplied. If its handler
    /// needs the value, the job waits up to 5 s, occupying a slot. If the value is still missing,
    /// the job is put back in the store to run later. This does not use up an attempt, unless the
    /// job runs [at most once](crate::Enqueue::at_most_once).
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// struct Notifier(Mesh);
    ///
    /// # async fn example() -> Result<(), StartError> {
    /// let mesh = Mesh::builder("worker-1").store(meshwork::Store::memory()).data_later::<Notifier>().start().await?;
    /// mesh.provide(Notifier(mesh.clone()));
    /// # Ok(()) }
    /// ```
    pub fn data_later<T: Send + Sync + 'static>(mut self) -> Self {
        self.program.handlers.later.insert(TypeId::of::<T>());
        self
    }

    /// Registers an async handler with the default options: retries for three days, and a timeout of
    /// 15 minutes for each attempt.
    ///
    /// See [`Job`] for what happens when a handler fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Greet(String);
    /// # impl Job for Greet { const NAME: &'static str = "greet"; type Output = String; }
    /// async fn greet(Greet(name): Greet) -> Result<String, JobError> {
    ///     Ok(format!("Hello, {name}!"))
    /// }
    ///
    /// let node = Mesh::builder("worker-1").job(greet);
    /// ```
    pub fn job<J, Args, H>(self, handler: H) -> Self
    where
        J: Job,
        Args: 'static,
        H: JobHandler<J, Args>,
    {
        self.job_with(handler, JobOptions::default())
    }

    /// Registers an async handler with the given retry, timeout and concurrency options.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use std::time::Duration;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn resize(_: Resize) -> Result<u64, JobError> { Ok(0) }
    /// let options = JobOptions::new().max_attempts(3).timeout(Duration::from_secs(30));
    /// let node = Mesh::builder("worker-1").job_with(resize, options);
    /// ```
    pub fn job_with<J, Args, H>(mut self, handler: H, options: JobOptions) -> Self
    where
        J: Job,
        Args: 'static,
        H: JobHandler<J, Args>,
    {
        self.program.handlers.add_type::<J>();
        self.job_named(J::NAME, handler, options)
    }

    /// Registers an async handler under `name` instead of [`Job::NAME`].
    ///
    /// Use this to keep serving the old name of a renamed job type, or for names that are known
    /// only at run time.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Resize(u64);
    /// # impl Job for Resize { const NAME: &'static str = "resize"; type Output = u64; }
    /// # async fn resize(_: Resize) -> Result<u64, JobError> { Ok(0) }
    /// // Jobs that were stored under the type's old name still run.
    /// let node = Mesh::builder("worker-1").job(resize).job_named("scale", resize, JobOptions::new());
    /// ```
    pub fn job_named<J, Args, H>(mut self, name: &str, handler: H, options: JobOptions) -> Self
    where
        J: Job,
        Args: 'static,
        H: JobHandler<J, Args>,
    {
        let (max_attempts, limits) = (options.attempts(), options.limits());
        let (runner, needs) = (TypedRunner::<J, Args, H>::new(handler, options), H::needs());
        let runner = Arc::new(runner);
        self.program.handlers.here.push(HandlerRegistration {
            name: name.into(),
            queue: J::QUEUE,
            runner,
            max_attempts,
            limits,
            needs,
        });
        self
    }

    /// Registers a synchronous handler with the default options.
    ///
    /// The handler runs on a separate thread pool, so it may do CPU-heavy work or blocking I/O. See
    /// [`job_blocking_with`](Self::job_blocking_with) for details.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct CountLines(String);
    /// # impl Job for CountLines { const NAME: &'static str = "count-lines"; type Output = usize; }
    /// fn count(CountLines(path): CountLines) -> Result<usize, JobError> {
    ///     Ok(std::fs::read_to_string(path)?.lines().count())
    /// }
    ///
    /// let node = Mesh::builder("worker-1").job_blocking(count);
    /// ```
    pub fn job_blocking<J, Args, H>(self, handler: H) -> Self
    where
        J: Job,
        Args: 'static,
        H: BlockingHandler<J, Args>,
    {
        self.job_blocking_with(handler, JobOptions::default())
    }

    /// Registers a synchronous handler with the given options.
    ///
    /// The handler runs on a pool of [`blocking_threads`](Self::blocking_threads) threads. When
    /// tenants compete for the pool, thread time is divided fairly among them.
    ///
    /// A synchronous function cannot be interrupted. If an attempt times out or the node loses its
    /// lease, the attempt counts as finished, but the function keeps running, possibly at the same
    /// time as the next attempt. If the job has a unique, serial, debounce or limit key, an attempt
    /// that times out lasts until the function returns.
    pub fn job_blocking_with<J, Args, H>(mut self, handler: H, options: JobOptions) -> Self
    where
        J: Job,
        Args: 'static,
        H: BlockingHandler<J, Args>,
    {
        self.program.handlers.add_type::<J>();
        self.program.blocking.push(Box::new(move |threads| HandlerRegistration {
            name: J::NAME.into(),
            queue: J::QUEUE,
            max_attempts: options.attempts(),
            limits: options.limits(),
            needs: H::needs(),
            runner: Arc::new(BlockingRunner::<J, Args, H>::new(handler, options, threads)),
        }));
        self
    }

    /// Enables passes, which are shared-memory calls to worker processes on the same machine.
    ///
    /// Handlers and the rest of the program submit passes through [`Mesh::passes`](crate::Mesh::passes). The options that
    /// `passes` leaves at their defaults keep the values of the `passes.*` settings.
    #[cfg(target_os = "linux")]
    pub fn passes(mut self, passes: PassesBuilder) -> Self {
        let (no_worker_after, orphans_after) = passes.bounds();
        let (own, default) = (&mut self.config.of_passes, PassSettings::default());
        overlay(&mut own.no_worker_after, no_worker_after, default.no_worker_after);
        overlay(&mut own.orphans_after, orphans_after, default.orphans_after);
        self.program.passes = Some(passes);
        self
    }

    /// Runs jobs of type `J` in worker processes, so that a crash, leak or endless loop cannot harm
    /// the node.
    ///
    /// The worker program registers the handler with
    /// [`register_job`](crate::passes::RegisterJob::register_job), and the node needs
    /// [`passes`](Self::passes). If a worker dies, the attempt fails and is retried according to
    /// `options`. When an attempt times out, its worker process is killed, provided that the worker
    /// is disposable.
    ///
    /// If the node dies or loses its lease, the attempt keeps running in the worker until its
    /// timeout, possibly at the same time as the next attempt. Guard its writes with
    /// [`JobCall::fencing_token`](crate::passes::JobCall::fencing_token).
    #[cfg(target_os = "linux")]
    pub fn job_in_workers<J: Job>(mut self, options: JobOptions) -> Self {
        self.program.handlers.add_type::<J>();
        self.program.in_workers.push((J::NAME, J::QUEUE, options));
        self
    }

    /// Enqueues a job at each tick of a cron schedule.
    ///
    /// A tick is a time that matches the schedule, by the store's clock. Even if several nodes have
    /// the schedule, each tick creates only one job, which is due at the time of the tick. `name`
    /// must be unique among this node's periodic jobs. If nodes declare different schedules for the
    /// same name and job type, the schedule of the most recently started node applies.
    ///
    /// `make` receives the time of the tick and returns the job. `make` may be called more than
    /// once for a tick. If it sets a job id, that id is replaced. A tick is skipped if `make`
    /// panics. If no node is running at the time of a tick, the
    /// [catch-up policy](Schedule::catch_up) decides whether the job is enqueued later. The handler
    /// gets the time of the tick from [`JobContext::tick`](crate::JobContext::tick).
    ///
    /// Use [`Mesh::schedules`](crate::Mesh::schedules) to list schedules, and [`Mesh::pause_schedule`](crate::Mesh::pause_schedule) to pause one.
    #[doc(alias = "cron")]
    #[cfg(feature = "periodic")]
    #[allow(clippy::needless_pass_by_value, reason = "callers build the schedule in the call")]
    pub fn periodic<J: Job, E: IntoEnqueue<J>>(
        mut self,
        name: impl Into<String>,
        schedule: Schedule,
        make: impl Fn(SystemTime) -> E + Send + 'static,
    ) -> Self {
        let make = move |tick| make(tick).into_enqueue();
        self.periodic.push(ScheduleDeclaration::in_code(name.into(), &schedule, make));
        self
    }

    /// Registers a batch handler, which receives several jobs in one call.
    ///
    /// [`JobOptions::chunk`] sets the number of jobs per call. Jobs are enqueued as usual, and each
    /// keeps its own result, attempts, limits and cancellation. A call uses one slot, and jobs use
    /// no slot while they wait for their batch to fill. If a whole call fails, each job is retried
    /// alone before it can become dead. The handler cannot use steps or a `PgTransaction`.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use meshwork::{Chunk, ChunkResult, prelude::*};
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Embed(String);
    /// # impl Job for Embed { const NAME: &'static str = "embed"; type Output = Vec<f32>; }
    /// # async fn embed_all(texts: Vec<String>) -> std::io::Result<Vec<Vec<f32>>> { Ok(vec![]) }
    ///
    /// async fn embed(jobs: Chunk<Embed>) -> ChunkResult<Embed> {
    ///     let texts = jobs.into_iter().map(|(Embed(text), _cx)| text).collect();
    ///     Ok(embed_all(texts).await?.into_iter().map(Ok).collect())
    /// }
    ///
    /// let options = JobOptions::new().chunk(64, Duration::from_millis(200));
    /// let node = Mesh::builder("worker-1").job_chunked(embed, options);
    /// ```
    #[doc(alias = "batch", alias = "bulk")]
    pub fn job_chunked<J: Job, Args: 'static, H: ChunkHandler<J, Args>>(
        mut self,
        handler: H,
        options: JobOptions,
    ) -> Self {
        self.program.handlers.add_type::<J>();
        let (group, max_attempts, limits) =
            (HandlerGroup::Chunks(options.chunk), options.attempts(), options.limits());
        let (runner, needs) =
            (Arc::new(ChunkRunner { handler, options, types: PhantomData }), H::needs());
        let job = HandlerRegistration {
            name: J::NAME.into(),
            queue: J::QUEUE,
            runner,
            max_attempts,
            limits,
            needs,
        };
        self.program.handlers.add_grouped(job, group);
        self
    }

    /// Allows this node to enqueue jobs of type `J` without having a handler for them.
    ///
    /// Other nodes run the jobs. While no live node has the handler, the jobs wait in the store
    /// without slowing any node down.
    ///
    /// The jobs get the queue and the attempts that their handler was registered with, unless they
    /// set their own. See [`JobOptions::max_attempts`].
    pub fn job_elsewhere<J: Job>(mut self) -> Self {
        self.program.handlers.add_type::<J>();
        self.program.handlers.elsewhere.insert(J::NAME.into());
        self
    }

    /// Adds a hook that is called when each attempt starts and finishes on this node, for tracing
    /// or metrics.
    ///
    /// Hooks are called in the order they were added when an attempt starts, and in reverse order
    /// when it finishes. A node without hooks has no overhead from them.
    pub fn hook(mut self, hook: impl AttemptHook) -> Self {
        self.program.hooks.push(Box::new(UserHook(hook)));
        self
    }

    /// Adds [`Middleware`] around each attempt of every handler. The first one added is the outermost.
    pub fn wrap(mut self, middleware: impl Middleware) -> Self {
        self.program.handlers.layers.push(layer(middleware));
        self
    }
}
