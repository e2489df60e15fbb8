//! The rules of durable actors and singletons, which are a layer over [turns](crate::store::turns).
//!
//! A message is a job whose serial key and routing key are the actor's address. The ring only places it.
//! The store decides who leads the key, and every commit checks the leader's token and the state's version.

mod cache;
mod record;
mod singleton;
mod turn;

pub use cache::StateCache;
pub use record::{Record, address, timer_origin};
pub use singleton::Holder;
pub use turn::{Action, Handled, Turn, followers};
