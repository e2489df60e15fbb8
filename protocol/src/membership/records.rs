//! Interns member records, so that all tables sharing a [`Records`] hold a single copy of each.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::id::NodeId;
use crate::member::Member;

/// The record of each member that was kept last.
type Newest = HashMap<NodeId, Arc<Member>>;

/// Where tables keep their records. One by itself shares nothing; clones share what is equal, as the tables of a
/// simulated mesh do: thousands of them are nearly the same.
#[derive(Clone, Debug, Default)]
pub struct Records(Option<Arc<Mutex<Newest>>>);

impl Records {
    /// Records that the clones of this share.
    pub fn shared() -> Self {
        Self(Some(Arc::default()))
    }

    /// The record, as it is kept.
    pub(crate) fn keep(&self, member: Member) -> Arc<Member> {
        let Some(shared) = &self.0 else { return member.into() };
        let mut newest = shared.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(same) = newest.get(&member.id).filter(|kept| ***kept == member) {
            return same.clone();
        }
        let member = Arc::new(member);
        newest.insert(member.id.clone(), member.clone());
        member
    }
}
