//! The traits and the context of durable actors.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use meshwork_actors::request::chosen_ids::ChosenIds;
use meshwork_actors::request::enqueue::{Enqueue, Job};
use meshwork_actors::request::into_enqueue::IntoEnqueue;
use meshwork_actors::request::signal::SendSignal;
use meshwork_protocol::durable::{TimerEntry, Timers, address, message_of_timer};
use meshwork_protocol::flow::bounds::STEP_NAME_BYTES_MAX;
use meshwork_protocol::id::JobId;
use meshwork_protocol::job::encoding::TimerOrigin;
use meshwork_protocol::store::NewJob;
use meshwork_protocol::store::actors::bounds::TIMERS_MAX;
use meshwork_protocol::store::bounds::BATCH_UNITS_MAX;
use meshwork_protocol::store::flows::signals::PostSignal;
use meshwork_protocol::store::jobs::insert::insert_units;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;

/// The state of a durable actor. There is one actor for each tenant and key.
///
/// An actor handles one message at a time, in order, and each message changes the state exactly
/// once. The state begins as the `Default` value, and is stored as JSON of at most 1 MiB. Implement
/// [`Handles`] for each type of message, and register each type with
/// [`MeshBuilder::actor`](crate::MeshBuilder::actor). With `#[derive(DurableActor)]`,
/// [`durable_actor`](crate::MeshBuilder::durable_actor) registers them all.
///
/// # Examples
///
/// ```
/// use meshwork::{DurableActor, DurableContext, Handles, prelude::*};
///
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Account { cents: u64 }
/// impl DurableActor for Account { const NAME: &'static str = "account"; }
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Deposit(u64);
/// impl Job for Deposit { const NAME: &'static str = "deposit"; type Output = u64; }
///
/// impl Handles<Deposit> for Account {
///     async fn handle(&mut self, Deposit(cents): Deposit, _: &mut DurableContext<Self>) -> Result<u64, JobError> {
///         self.cents += cents;
///         Ok(self.cents)
///     }
/// }
///
/// # #[actix::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mesh = Mesh::builder("bank").store(meshwork::Store::memory()).actor::<Account, Deposit>().start().await?;
/// assert_eq!(mesh.call(Account::message("ada", &Deposit(500))).await?, 500);
/// # Ok(()) }
/// ```
#[doc(alias = "entity", alias = "grain", alias = "virtual_actor")]
pub trait DurableActor: Default + Serialize + DeserializeOwned + 'static {
    /// The name under which the actors of this type are stored: 1 to 64 bytes of visible text without `/`.
    const NAME: &'static str;

    /// The format number of the state. Raise it for a change that needs an
    /// [`upgrade`](Self::upgrade), or that older nodes must not overwrite. A node that finds a
    /// higher format number than its own leaves that actor to other nodes.
    const FORMAT: u32 = 0;

    /// Converts a state from a lower format number. The converted state is stored when a message
    /// next changes it.
    ///
    /// # Errors
    /// The default returns an error. A state is never reset: the actor's messages wait until a node
    /// can read the state.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::{DurableActor, JobError};
    /// #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// struct Account { cents: u64 }
    ///
    /// impl DurableActor for Account {
    ///     const NAME: &'static str = "account";
    ///     const FORMAT: u32 = 1;
    ///
    ///     fn upgrade(_format: u32, json: &str) -> Result<Self, JobError> {
    ///         #[derive(serde::Deserialize)]
    ///         struct Old { euros: u64 }
    ///         Ok(Self { cents: serde_json::from_str::<Old>(json)?.euros * 100 })
    ///     }
    /// }
    /// ```
    fn upgrade(format: u32, json: &str) -> Result<Self, JobError> {
        let _ = json;
        Err(JobError::permanent(format!("implement DurableActor::upgrade for the format {format}")))
    }

    /// Returns the job that delivers `message` to the actor with this `key`.
    ///
    /// Enqueue it like any job, or pass it to [`Mesh::call`](crate::MeshHandle::call). Its serial key and its
    /// routing key are `NAME/KEY`, of at most 256 bytes. A delay would hold up the messages behind it, so
    /// use a [timer](DurableContext::set_timer) instead.
    fn message<M: Job>(key: impl AsRef<str>, message: &M) -> Enqueue<M>
    where
        Self: Handles<M>,
    {
        let address = address(Self::NAME, key.as_ref());
        Enqueue::new(message).serial(&address).key(address).pinned()
    }
}

/// Handles the messages of type `M`, whose [`Job::Output`] is the reply.
///
/// # Examples
///
/// ```
/// # use meshwork::prelude::*;
/// # use meshwork::{DurableActor, DurableContext, Handles};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Account { cents: u64 }
/// # impl DurableActor for Account { const NAME: &'static str = "account"; }
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Withdraw(u64);
/// # impl Job for Withdraw { const NAME: &'static str = "withdraw"; type Output = bool; }
/// impl Handles<Withdraw> for Account {
///     async fn handle(
///         &mut self,
///         Withdraw(cents): Withdraw,
///         _: &mut DurableContext<Self>,
///     ) -> Result<bool, JobError> {
///         // An expected refusal is a reply, not an error.
///         let Some(rest) = self.cents.checked_sub(cents) else { return Ok(false) };
///         self.cents = rest;
///         Ok(true)
///     }
/// }
/// ```
pub trait Handles<M: Job>: DurableActor {
    /// Handles one message.
    ///
    /// If this returns `Ok`, the new state, the reply, and the messages and timers of `cx` are
    /// committed together. After an error, a panic or a timeout, none of them is committed. The
    /// method may run more than once for a message, so put any external effect into a job that you
    /// [send](DurableContext::send).
    fn handle(
        &mut self,
        message: M,
        cx: &mut DurableContext<Self>,
    ) -> impl Future<Output = Result<M::Output, JobError>>;
}

/// The context through which a [durable actor](DurableActor) sends jobs and signals, and sets
/// timers.
pub struct DurableContext<A> {
    job: JobContext,
    pub(super) timers: Timers,
    pub(super) jobs: Vec<NewJob>,
    pub(super) signals: Vec<PostSignal>,
    pub(super) is_deleted: bool,
    pub(super) chosen_ids: ChosenIds,
    /// The size of the jobs and signals, in the units that count towards `BATCH_UNITS_MAX`.
    units: usize,
    actor: PhantomData<fn() -> A>,
}

impl<A> DurableContext<A> {
    pub(super) fn new(job: JobContext, timers: Timers, jobs: Vec<NewJob>) -> Self {
        Self {
            job,
            timers,
            jobs,
            signals: Vec::new(),
            is_deleted: false,
            chosen_ids: ChosenIds::default(),
            units: 0,
            actor: PhantomData,
        }
    }

    fn address(&self) -> &str {
        self.job.0.job.spec.terms.serial.as_deref().unwrap_or_default()
    }

    fn reserve(&mut self, units: usize) -> Result<(), &'static str> {
        if self.units + units > BATCH_UNITS_MAX {
            return Err(
                "a message can send 4096 jobs and signals, or 4 MiB; send a job that fans out",
            );
        }
        self.units += units;
        Ok(())
    }
}

impl<A: DurableActor> DurableContext<A> {
    /// Returns the key of this actor.
    pub fn key(&self) -> &str {
        &self.address()[A::NAME.len() + 1..]
    }

    /// Returns the context of the message's job, which gives access to its shared data, tenant and
    /// metadata. That context does not support steps.
    pub fn job(&self) -> &JobContext {
        &self.job
    }

    /// Returns the wall-clock time. In a [`TestMesh`](crate::testing::TestMesh), that is the test's clock.
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.job.0.extensions.now_ms())
    }

    /// Enqueues a [message](DurableActor::message) or any other job when this message is committed.
    ///
    /// The job inherits the metadata and the trace. It also inherits the tenant and the priority,
    /// unless it names its own. If you give the job an [id](Enqueue::id), a repeat enqueues nothing,
    /// and this message fails permanently if a different job has that id.
    /// An actor cannot await a reply, so let the receiver send a message back.
    ///
    /// # Errors
    /// Returns a permanent error if the job is invalid, or has a unique key, a debounce key or
    /// prerequisites. Also fails beyond 4,096 jobs per message, where each KiB of arguments counts
    /// as one job.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use meshwork::{DurableActor, DurableContext, Handles};
    /// # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Account { cents: u64 }
    /// # impl DurableActor for Account { const NAME: &'static str = "account"; }
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Deposit(u64);
    /// # impl Job for Deposit { const NAME: &'static str = "deposit"; type Output = u64; }
    /// # impl Handles<Deposit> for Account {
    /// #     async fn handle(&mut self, _: Deposit, _: &mut DurableContext<Self>)
    /// #     -> Result<u64, JobError> { Ok(0) }
    /// # }
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct MailReceipt(u64);
    /// # impl Job for MailReceipt { const NAME: &'static str = "mail-receipt"; type Output = (); }
    /// # async fn example(cx: &mut DurableContext<Account>) -> Result<(), JobError> {
    /// cx.send(Account::message("grace", &Deposit(500)))?; // to another actor
    /// cx.send(MailReceipt(500))?; // an ordinary job
    /// # Ok(()) }
    /// ```
    pub fn send<J: Job>(&mut self, job: impl IntoEnqueue<J>) -> Result<(), JobError> {
        let own = &self.job.0.job.spec;
        let request = job.into_enqueue().with_fresh_id().descend_from(own);
        self.chosen_ids.extend(request.request());
        let refuse =
            |problem: &str| JobError::permanent(format!("cannot send `{}`: {problem}", J::NAME));
        let job = self.job.place(request.into_untyped()).map_err(|error| refuse(&error))?;
        self.reserve(insert_units(&job.spec)).map_err(refuse)?;
        self.jobs.push(job);
        Ok(())
    }

    /// Sends a signal to a flow when this message is committed.
    ///
    /// If the signal addresses its flow by a unique key, the key is looked up in this actor's
    /// tenant, unless the signal names another tenant. If the flow is unknown or has finished, the
    /// message still succeeds, and the node logs a warning. If the flow has too many unread
    /// signals, the message fails and is retried.
    ///
    /// # Errors
    /// Returns a permanent error if the signal is invalid, or exceeds the limit on jobs and signals
    /// per message.
    pub fn signal(&mut self, signal: SendSignal) -> Result<(), JobError> {
        let refuse =
            |problem: &str| JobError::permanent(format!("cannot send the signal: {problem}"));
        let signal = signal
            .or_tenant(self.job.tenant())
            .into_post()
            .map_err(|error| refuse(&error.to_string()))?;
        self.reserve(1 + signal.payload.len() / 1_024).map_err(refuse)?;
        self.signals.push(signal);
        Ok(())
    }

    /// Sends `message` to this actor once, after `delay`. This replaces an earlier timer with the same `name`.
    ///
    /// The timer never fires early. Messages that were stored before the due time are handled
    /// first, then the timer's message, and then later messages. This holds even if no node was
    /// running at the due time.
    ///
    /// # Errors
    /// Returns a permanent error if the name exceeds 128 bytes or the actor would have over 64 timers.
    /// Also fails for the same reasons as [`send`](Self::send).
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use std::time::Duration;
    /// # use meshwork::{DurableActor, DurableContext, Handles};
    /// # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Account { cents: u64 }
    /// # impl DurableActor for Account { const NAME: &'static str = "account"; }
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Deposit(u64);
    /// # impl Job for Deposit { const NAME: &'static str = "deposit"; type Output = u64; }
    /// # impl Handles<Deposit> for Account {
    /// #     async fn handle(&mut self, _: Deposit, _: &mut DurableContext<Self>)
    /// #     -> Result<u64, JobError> { Ok(0) }
    /// # }
    /// # async fn example(cx: &mut DurableContext<Account>) -> Result<(), JobError> {
    /// cx.set_timer("bonus", Duration::from_secs(86_400), &Deposit(500))?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "reminder", alias = "alarm")]
    pub fn set_timer<M: Job>(
        &mut self,
        name: &str,
        delay: Duration,
        message: &M,
    ) -> Result<(), JobError>
    where
        A: Handles<M>,
    {
        let timer = TimerEntry::Once(self.schedule(name, millis(delay), message)?);
        self.timers.0.insert_sorted(name.into(), timer);
        Ok(())
    }

    /// Sends `message` to this actor every `period`, until the timer `name` is cleared or replaced.
    ///
    /// The timer continues even if one of its messages dies. A one-shot timer that its handler
    /// sets again would stop in that case. A late timer fires once and skips the other missed
    /// ticks. If a message becomes a dead letter because its node crashes, the timer backs off,
    /// from 30 s up to a day.
    ///
    /// # Errors
    /// Returns a permanent error if `period` is zero. Also fails for the same reasons as
    /// [`set_timer`](Self::set_timer).
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork::prelude::*;
    /// # use std::time::Duration;
    /// # use meshwork::{DurableActor, DurableContext, Handles};
    /// # #[derive(Default, serde::Serialize, serde::Deserialize)] struct Account { cents: u64 }
    /// # impl DurableActor for Account { const NAME: &'static str = "account"; }
    /// # #[derive(serde::Serialize, serde::Deserialize)] struct Deposit(u64);
    /// # impl Job for Deposit { const NAME: &'static str = "deposit"; type Output = u64; }
    /// # impl Handles<Deposit> for Account {
    /// #     async fn handle(&mut self, _: Deposit, _: &mut DurableContext<Self>)
    /// #     -> Result<u64, JobError> { Ok(0) }
    /// # }
    /// # async fn example(cx: &mut DurableContext<Account>) -> Result<(), JobError> {
    /// cx.set_interval("allowance", Duration::from_secs(7 * 86_400), &Deposit(500))?;
    /// # Ok(()) }
    /// ```
    #[doc(alias = "repeat", alias = "periodic")]
    pub fn set_interval<M: Job>(
        &mut self,
        name: &str,
        period: Duration,
        message: &M,
    ) -> Result<(), JobError>
    where
        A: Handles<M>,
    {
        let every_ms @ 1.. = millis(period) else {
            return Err(JobError::permanent(format!(
                "the period of the timer `{name}` is zero; use at least 1 ms"
            )));
        };
        let timer = TimerEntry::repeating(self.schedule(name, every_ms, message)?, every_ms);
        self.timers.0.insert_sorted(name.into(), timer);
        Ok(())
    }

    /// Sends the job of a timer, and returns the id that its message will have.
    fn schedule<M: Job>(&mut self, name: &str, ms: u64, message: &M) -> Result<JobId, JobError> {
        let others = self.timers.0.len() - usize::from(self.timers.0.contains_key(name));
        if name.len() > STEP_NAME_BYTES_MAX || others >= TIMERS_MAX {
            return Err(JobError::permanent(format!(
                "an actor can have {TIMERS_MAX} timers, with names of {STEP_NAME_BYTES_MAX} bytes; \
                 keep the deadlines in its state, and set one timer for the earliest"
            )));
        }
        self.send(
            Enqueue::new(message).key(self.address()).pinned().run_after(Duration::from_millis(ms)),
        )?;
        let timer = Arc::make_mut(&mut self.jobs.last_mut().expect("it has been sent").spec);
        timer.origin = TimerOrigin::Timer.node();
        Ok(message_of_timer(timer.id))
    }

    /// Returns the names of the timers that will still fire.
    pub fn timers(&self) -> impl Iterator<Item = &str> {
        self.timers.0.keys().map(String::as_str)
    }

    /// Removes a timer, even if it is already due.
    pub fn clear_timer(&mut self, name: &str) {
        self.timers.0.shift_remove(name);
    }

    /// Deletes the actor's state and timers when this message is committed. The next message finds a new actor.
    pub fn delete(&mut self) {
        self.is_deleted = true;
    }
}

impl<A> fmt::Debug for DurableContext<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableContext").field("address", &self.address()).finish_non_exhaustive()
    }
}

/// Converts to milliseconds, rounding up so that no timer fires early.
fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
