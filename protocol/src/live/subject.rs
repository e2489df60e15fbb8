//! The names of the things that a process can subscribe to.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::bounds::SUBJECT_BYTES_MAX;
use super::error::LiveError;
use crate::id::{JobId, Tenant};
use crate::store::actors::state::StateKey;

/// A source of messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Subject {
    /// A tenant's topic with this name. [Transient](Self::is_transient) subjects sort first.
    Topic(Tenant, Arc<str>),
    /// The state of a tenant's actor with this address.
    Actor(Tenant, Arc<str>),
    /// The output of a job.
    Output(JobId),
}

impl Subject {
    /// Returns the subject of an actor's state.
    pub fn actor(key: &StateKey) -> Self {
        Self::Actor(key.tenant.clone(), key.key.clone())
    }

    /// Returns the subject of a job's output.
    pub fn output(job: JobId) -> Self {
        Self::Output(job)
    }

    /// Returns the key of the state, if this is an actor.
    pub fn state_key(&self) -> Option<StateKey> {
        let Self::Actor(tenant, key) = self else { return None };
        Some(StateKey { tenant: tenant.clone(), key: key.clone() })
    }

    /// Returns the tenant whose limits apply to the subject. Returns `None` for job output, all of
    /// which shares the limits of one extra tenant.
    pub fn tenant(&self) -> Option<Tenant> {
        let (Self::Topic(tenant, _) | Self::Actor(tenant, _)) = self else { return None };
        Some(tenant.clone())
    }

    /// Returns whether this is a topic. The store has no copy of a topic's messages.
    pub fn is_topic(&self) -> bool {
        matches!(self, Self::Topic(..))
    }

    /// Returns `true` for topics and actors, whose missed events cannot be read from the store.
    /// Starting and stopping nodes therefore wait for the subscribers of such a subject.
    pub fn is_transient(&self) -> bool {
        !matches!(self, Self::Output(_))
    }

    /// Returns a short hash if this is a topic, so that any number of topics fit into a bounded set.
    pub fn topic_hash(&self) -> Option<u16> {
        self.is_topic().then(|| {
            let mut hasher = DefaultHasher::new();
            self.hash(&mut hasher);
            hasher.finish() as u16
        })
    }

    /// Checks the name.
    ///
    /// # Errors
    /// Returns [`LiveError::BadName`] if the name is empty or too long, or contains a NUL
    /// character, which a store could not look up.
    pub fn check(&self) -> Result<(), LiveError> {
        let (Self::Topic(_, name) | Self::Actor(_, name)) = self else { return Ok(()) };
        let is_valid = (1..=SUBJECT_BYTES_MAX).contains(&name.len()) && !name.contains('\0');
        if is_valid { Ok(()) } else { Err(LiveError::BadName(name.len())) }
    }
}
