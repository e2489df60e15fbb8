//! Interns member records, so that all tables sharing a [`Records`] hold a single copy of each.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::id::NodeId;
use crate::member::Member;

/// The most recently interned record of each member.
type Newest = HashMap<NodeId, Arc<Member>>;

/// An interner for member records. The default value shares nothing. Clones of a shared interner
/// deduplicate equal records, which saves memory across a simulation's thousands of nearly
/// identical tables.
#[derive(Clone, Debug, Default)]
pub struct Records(Option<Arc<Mutex<Newest>>>);

impl Records {
    /// Creates an interner that its clones share.
    pub fn shared() -> Self {
        Self(Some(Arc::default()))
    }

    /// Returns the interned copy of `member`.
    pub(crate) fn intern(&self, member: Member) -> Arc<Member> {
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
