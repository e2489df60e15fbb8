//! The traits and the context of durable actors.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use meshwork_actors::request::enqueue::{Enqueue, Job};
use meshwork_protocol::durable::{Record, address, timer_origin};
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::NewJob;
use meshwork_protocol::store::limits::{BATCH_UNITS_MAX, STEP_NAME_BYTES_MAX, TIMERS_MAX};
use meshwork_protocol::store::rules::insert_units;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::handler::{JobContext, JobError};

/// The state of a durable actor, of which there is one for each tenant and key.
///
/// An actor handles one message at a time, in order, and each message changes its state exactly once. It
/// begins as the `Default` value, and is stored as JSON of at most 1 MiB. Implement [`Handles`] for each
/// type of message, and register it with [`MeshBuilder::actor`](crate::MeshBuilder::actor).
#[doc(alias = "entity", alias = "grain", alias = "virtual_actor")]
pub trait DurableActor: Default + Serialize + DeserializeOwned + 'static {
    /// The name under which the actors of this type are stored: 1 to 64 bytes of visible text without `/`.
    const NAME: &'static str;

    /// The format number of the state. Raise it for a change that needs an [`upgrade`](Self::upgrade), or
    /// that older nodes must not overwrite. They leave a newer state to other nodes.
    const FORMAT: u32 = 0;

    /// Converts a state of a lower format number, which is stored with the next message that succeeds.
    ///
    /// # Errors
    /// The default returns an error. A state is never reset: its messages wait until a node can read it.
    fn upgrade(format: u32, json: &str) -> Result<Self, JobError> {
        let _ = json;
        Err(JobError::permanent(format!("implement DurableActor::upgrade for the format {format}")))
    }

    /// Returns the job that delivers `message` to the actor with this `key`.
    ///
    /// Enqueue it like any job, or pass it to [`Mesh::call`](crate::Mesh::call). Its serial key and its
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
pub trait Handles<M: Job>: DurableActor {
    /// Handles one message.
    ///
    /// If this returns `Ok`, the new state, the reply, and the messages and timers of `cx` are committed
    /// together. After an error, a panic or a timeout, none of them is. The method may run more than once
    /// for a message, so do anything with an external effect in a job that you [send](DurableContext::send).
    fn handle(
        &mut self,
        message: M,
        cx: &mut DurableContext<Self>,
    ) -> impl Future<Output = Result<M::Output, JobError>>;
}

/// Decodes the state of a record, and upgrades it if necessary.
pub(super) fn decode<A: DurableActor>(Record { format, state, .. }: &Record) -> Result<A, String> {
    match format.cmp(&A::FORMAT) {
        std::cmp::Ordering::Equal => serde_json::from_str(state.get()).map_err(|e| e.to_string()),
        std::cmp::Ordering::Less => A::upgrade(*format, state.get()).map_err(|e| e.to_string()),
        std::cmp::Ordering::Greater => {
            Err(format!("its format {format} is newer than {}", A::FORMAT))
        }
    }
}

/// What a [durable actor](DurableActor) can do besides changing its state.
pub struct DurableContext<A> {
    pub(super) job: JobContext,
    pub(super) key: String,
    pub(super) timers: BTreeMap<String, JobId>,
    pub(super) sent: Vec<NewJob>,
    pub(super) is_deleted: bool,
    pub(super) actor: PhantomData<fn() -> A>,
}

impl<A: DurableActor> DurableContext<A> {
    /// Returns the key of this actor.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the context of the message's job, for its shared data, tenant and metadata. It has no steps.
    pub fn job(&self) -> &JobContext {
        &self.job
    }

    /// Enqueues a [message](DurableActor::message) or any other job when this message is committed.
    ///
    /// The job inherits the tenant, the metadata and the trace. An actor cannot await a reply, so let the
    /// receiver send a message back.
    ///
    /// # Errors
    /// Returns a permanent error if the job is invalid, or has a unique key, a debounce key or
    /// prerequisites. So it does beyond 4,096 jobs per message, where each KiB of arguments counts as one.
    pub fn send<J: Job>(&mut self, job: Enqueue<J>) -> Result<(), JobError> {
        let own = &self.job.0.job.spec;
        let request = job.into_child(JobId::new(), &own.tenant).descend_from(&own.terms);
        let refuse =
            |problem: &str| JobError::permanent(format!("cannot send `{}`: {problem}", J::NAME));
        let job = self.job.place(request.into_untyped()).map_err(|error| refuse(&error))?;
        if self.sent.iter().chain([&job]).map(|it| insert_units(&it.spec)).sum::<usize>()
            > BATCH_UNITS_MAX
        {
            return Err(refuse("a message can send 4096 jobs or 4 MiB; send a job that fans out"));
        }
        self.sent.push(job);
        Ok(())
    }

    /// Sends `message` to this actor once, after `delay`. This voids an earlier timer with the same `name`.
    ///
    /// # Errors
    /// Returns a permanent error if the name exceeds 128 bytes or the actor would have over 64 timers.
    /// Also fails for the same reasons as [`send`](Self::send).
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
        let others = self.timers.len() - usize::from(self.timers.contains_key(name));
        if name.len() > STEP_NAME_BYTES_MAX || others >= TIMERS_MAX {
            return Err(JobError::permanent(format!(
                "an actor can have {TIMERS_MAX} timers, with names of {STEP_NAME_BYTES_MAX} bytes; \
                 keep the deadlines in its state, and set one timer for the earliest"
            )));
        }
        self.send(
            Enqueue::new(message).key(address(A::NAME, &self.key)).pinned().run_after(delay),
        )?;
        let timer = Arc::make_mut(&mut self.sent.last_mut().expect("it has been sent").spec);
        timer.origin = timer_origin();
        self.timers.insert(name.into(), message_of_timer(timer.id));
        Ok(())
    }

    /// Returns the names of the timers. A timer whose message has died stays until it is set or cleared.
    pub fn timers(&self) -> impl Iterator<Item = &str> {
        self.timers.keys().map(String::as_str)
    }

    /// Voids a timer, even if its message is already waiting.
    pub fn clear_timer(&mut self, name: &str) {
        self.timers.remove(name);
    }

    /// Deletes the actor's state and timers when this message is committed. The next message finds a new actor.
    pub fn delete(&mut self) {
        self.is_deleted = true;
    }
}

impl<A> fmt::Debug for DurableContext<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableContext").field("key", &self.key).finish_non_exhaustive()
    }
}

pub(super) fn message_of_timer(timer: JobId) -> JobId {
    timer.child("due")
}
