//! Actors with a stored state per key, and singletons that run once per mesh.
//!
//! A [`DurableActor`] handles one message at a time. Its new state, its reply, and the jobs and
//! timers of its [`DurableContext`] commit together. A [`Singleton`] is a plain actix actor that runs
//! on one node at a time, for example to hold a connection.
//!
//! | To | Use |
//! |---|---|
//! | Send a message and wait for the reply | [`Mesh::call`](crate::MeshHandle::call) |
//! | Send a message without waiting | [`Mesh::enqueue`](crate::MeshHandle::enqueue) |
//! | Receive a message later | [`DurableContext::set_timer`] |
//! | Read the committed state | [`Mesh::actor_state`](crate::MeshHandle::actor_state) |
//! | List actors | [`Mesh::actors`](crate::MeshHandle::actors) |
//! | Repair a state | [`Mesh::replace_actor`](crate::MeshHandle::replace_actor) |
//!
//! # Examples
//!
//! ```
//! use meshwork::prelude::*;
//! # #[derive(serde::Serialize, serde::Deserialize)]
//! # struct Add(u64);
//! # impl Job for Add { const NAME: &'static str = "add"; type Output = u64; }
//!
//! #[derive(Default, serde::Serialize, serde::Deserialize)]
//! struct Counter(u64);
//!
//! impl DurableActor for Counter {
//!     const NAME: &'static str = "counter";
//! }
//!
//! impl Handles<Add> for Counter {
//!     async fn handle(&mut self, add: Add, _: &mut DurableContext<Self>) -> Result<u64, JobError> {
//!         self.0 += add.0;
//!         Ok(self.0)
//!     }
//! }
//!
//! # async fn count() -> Result<(), Box<dyn std::error::Error>> {
//! let mesh = Mesh::builder("web-1").store(meshwork::Store::memory()).actor::<Counter, Add>().start().await?;
//! assert_eq!(mesh.call(Counter::message("visits", &Add(1))).await?, 1);
//! # Ok(())
//! # }
//! ```

pub(crate) mod actor;
mod admin;
pub(crate) mod codec;
mod message;
mod registration;
pub(crate) mod singleton;
pub(crate) mod singleton_message;

pub use meshwork_protocol::durable::inspect::{
    ActorCursor, ActorDetails, ActorError, ActorPage, ActorQuery, ActorSummary, ActorTimer,
    ActorVersion, BadActorCursor, BadActorVersion, SingletonStatus,
};
pub use meshwork_protocol::durable::singleton::calls::SingletonError;
pub use meshwork_protocol::durable::stall::ActorStall;

pub use self::admin::StateError;
pub use self::registration::{ActorMessages, MessageList};
#[doc(no_inline)]
pub use crate::{
    CallError, DurableActor, DurableContext, Handles, Singleton, SingletonContext, SingletonMessage,
};
