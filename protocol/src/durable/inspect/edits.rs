//! Checks an operator's change to an actor's state.

use serde_json::value::RawValue;

use super::query::split;
use super::views::ActorVersion;
use crate::bounds::KEY_BYTES_MAX;
use crate::durable::bounds::STATE_BYTES_MAX;
use crate::durable::record::StoredActor;
use crate::envelope::{Locked, without_marker};
use crate::id::Tenant;
use crate::job::encoding::phrases::CANNOT_ROUND_TRIP;
use crate::store::StoreError;
use crate::store::actors::state::{State, StateKey};
use crate::store::limits::rules::excerpt;

/// The reason why an actor's state was not replaced or deleted. Nothing has changed, unless the store failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ActorError {
    /// No actor can have this address.
    #[error("{:?} is not the address of an actor; write NAME/KEY, in at most {KEY_BYTES_MAX} bytes", excerpt(.0))]
    BadAddress(String),
    /// The state has changed since it was read.
    #[error(
        "the actor's state has version {found}, not {expected}; read it again and repeat the change"
    )]
    Conflict {
        /// The version that was given.
        expected: ActorVersion,
        /// The stored version.
        found: ActorVersion,
    },
    /// The new state has this many bytes as JSON, which is more than 1 MiB.
    #[error(
        "the state has {0} bytes as JSON, at most {STATE_BYTES_MAX} are allowed; split the actor"
    )]
    TooLarge(usize),
    /// The new state does not survive being stored as JSON. The value is the reason.
    #[error("the state {CANNOT_ROUND_TRIP}{0}")]
    NotJson(String),
    /// No format number was given, and the actor has no stored state whose format could be kept.
    #[error(
        "the actor has no state whose format could be kept; give the FORMAT of its type, which is 0 by default"
    )]
    NoFormat,
    /// The caller is a durable actor, whose effects have to commit with its own state.
    #[error(
        "an actor cannot replace or delete a state directly; send a message with DurableContext::send"
    )]
    InActor,
    /// The store failed, and may have made the change. Read the actor to find out.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Validates an address, and returns the key of the actor's state. The keys of singleton and
/// history records are rejected.
///
/// # Errors
/// Returns [`ActorError::BadAddress`] if no actor can have this address.
pub fn checked_key(tenant: &Tenant, address: &str) -> Result<StateKey, ActorError> {
    split(address).ok_or_else(|| ActorError::BadAddress(address.into()))?;
    Ok(StateKey { tenant: tenant.clone(), key: address.into() })
}

/// Returns the stored state that replaces `old`. It keeps the timers and, by default, the format.
///
/// The version changes even if the state does not, because an unchanged version would reveal that
/// an operator has guessed a redacted value correctly.
///
/// # Errors
/// Returns an [`ActorError`] if the state is too large or has no format, or `old` is encrypted.
pub fn replacement(
    old: &State,
    format: Option<u32>,
    state: &RawValue,
    random: i64,
) -> Result<State, ActorError> {
    // The operator has not seen the old state, and an edited envelope would destroy it.
    Locked::check(old.record.as_deref().unwrap_or_default()).map_err(StoreError::from)?;
    // Remove line breaks, because the command line prints one actor per line. This is safe, because
    // JSON has line breaks only between tokens.
    let state = without_marker(state.get().split(['\n', '\r']).map(str::trim_ascii).collect());
    if state.len() > STATE_BYTES_MAX {
        return Err(ActorError::TooLarge(state.len()));
    }
    let state =
        RawValue::from_string(state).map_err(|error| ActorError::NotJson(error.to_string()))?;
    let old = old.record.as_deref().and_then(|it| serde_json::from_str::<StoredActor>(it).ok());
    let format = format.or(old.as_ref().map(|it| it.format)).ok_or(ActorError::NoFormat)?;
    let record = StoredActor::new(format, state, old.map_or_default(|it| it.timers));
    Ok(State::default().with(Some(record.to_json()), random))
}
