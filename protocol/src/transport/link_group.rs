//! Lets nodes link only if they use the same live database.
//!
//! Each process stores a unique *token* with its lease. Two nodes link once each has found the
//! other's token in its own store. A copy of a database has the tokens of the original's running
//! processes. But no process that starts on the copy has its token in the original, so one of the
//! two lookups fails.
//!
//! Nodes that have linked, directly or through others, form a *link group*, which is named after
//! its oldest token. Every datagram and handshake states the sender's group. Peers of one group need
//! no lookup, so their link lasts through outages of the store.
//!
//! Invariant: a node accepts a group only if it has founded that group, or has linked with one of
//! its nodes. Groups are never read from the store, so copying a database does not make a node part
//! of a group.

use std::collections::VecDeque;

use crate::member::process::ProcessToken;
use crate::store::LeaseRow;
use crate::wire::stream::{Credentials, PeerCheck, StreamError};

/// How many of its former link groups a node still accepts. Forgetting a group is harmless: a peer
/// of that group is just looked up in the store again.
const FORMER_GROUPS_MAX: usize = 16;

/// One node's evidence about which peers use its database.
#[derive(Clone, Debug, Default)]
pub struct LinkGroup {
    own: Credentials,
    /// The groups that have merged into the current one, newest first. Their other nodes may not
    /// have learned of the merge yet.
    former: VecDeque<ProcessToken>,
}

impl LinkGroup {
    /// Creates the group of a node that has not linked with any other.
    pub fn new(token: ProcessToken) -> Self {
        Self { own: Credentials { token, group: token }, ..Self::default() }
    }

    /// Returns the token and the group that this node states to its peers.
    pub fn credentials(&self) -> Credentials {
        self.own
    }

    /// Returns whether the nodes of `group` are known to use this node's database.
    pub fn accepts(&self, group: ProcessToken) -> bool {
        group == self.own.group || self.former.contains(&group)
    }

    /// Checks whether `lease`, which this node's store has under the peer's name, holds the peer's
    /// token. A lease that has ended counts too, because its process may be about to register
    /// again.
    pub fn check(peer: Credentials, lease: Option<&LeaseRow>) -> PeerCheck {
        let is_found = lease.and_then(LeaseRow::token) == Some(peer.token);
        if is_found { PeerCheck::Found } else { PeerCheck::Missing }
    }

    /// Decides whether to link with `peer`, and if so merges the two groups. Both sides reach the
    /// same verdict, because the order of their `checks` does not matter.
    ///
    /// The older group's name wins, so that a new node does not rename a large group.
    ///
    /// # Errors
    /// Returns the reason why the two nodes must not link.
    pub fn link(&mut self, peer: Credentials, checks: [PeerCheck; 2]) -> Result<(), StreamError> {
        match checks {
            [PeerCheck::Linked, _]
            | [_, PeerCheck::Linked]
            | [PeerCheck::Found, PeerCheck::Found] => {}
            [PeerCheck::Missing, _] | [_, PeerCheck::Missing] => {
                return Err(StreamError::DatabaseCopy);
            }
            _ => return Err(StreamError::DatabaseUnconfirmed),
        }
        if peer.group < self.own.group {
            self.former.push_front(std::mem::replace(&mut self.own.group, peer.group));
            self.former.truncate(FORMER_GROUPS_MAX);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::stream::StreamError::{DatabaseCopy, DatabaseUnconfirmed};

    #[test]
    fn nodes_link_only_if_both_tokens_are_found_or_a_link_group_is_already_accepted() {
        use PeerCheck::{Found, Linked, Missing, Unavailable};
        let [older, newer] = [ProcessToken::new(1, u32::MAX), ProcessToken::new(2, 0)];
        for (one, other, verdict) in [
            (Found, Found, Ok(())),
            (Linked, Unavailable, Ok(())),
            (Found, Missing, Err(DatabaseCopy)),
            (Unavailable, Missing, Err(DatabaseCopy)),
            (Found, Unavailable, Err(DatabaseUnconfirmed)),
        ] {
            let [mut a, mut b] = [older, newer].map(LinkGroup::new);
            assert_eq!(a.link(b.credentials(), [one, other]), verdict);
            assert_eq!(b.link(a.credentials(), [other, one]), verdict);
            assert_eq!(a.credentials().group, older);
            assert_eq!([b.accepts(older), b.accepts(newer)], [verdict.is_ok(), true]);
        }
    }
}
