//! The membership events and snapshots that subscribers receive.

use std::sync::Arc;

use serde::Serialize;

use crate::member::Member;

/// A change in the membership of the mesh, as seen by this node.
///
/// Events are numbered consecutively by [`epoch`](Self::epoch). The first event is always this
/// node's own join.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::membership::{Change, MembershipEvent};
/// fn report(event: &MembershipEvent) {
///     match event.change {
///         Change::Joined => println!("{} joined", event.member.id),
///         Change::Died | Change::Left => println!("{} is gone", event.member.id),
///         _ => {}
///     }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MembershipEvent {
    /// The sequence number of the event on this node, starting at 1.
    pub epoch: u64,
    /// The kind of change.
    pub change: Change,
    /// The member's record after the change.
    pub member: Member,
}

/// The kind of change that a [`MembershipEvent`] reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Change {
    /// The member is new, or has returned after it died or left.
    Joined,
    /// A member that is alive or suspect has a new address, a new generation or different tags.
    Updated,
    /// The member failed to answer a probe and is suspected of having failed.
    Suspected,
    /// A suspected member refuted the suspicion and is alive again.
    Recovered,
    /// A suspected member did not refute the suspicion in time and was declared dead.
    Died,
    /// The member announced that it was leaving the mesh.
    Left,
    /// No peer answers this node, so it assumes that it is partitioned from the mesh. The event's
    /// member is this node.
    Isolated,
    /// This node is no longer isolated, because a peer has answered it.
    Reconnected,
}

impl Change {
    /// Returns the lowercase name of the change, as shown in logs and JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Updated => "updated",
            Self::Suspected => "suspected",
            Self::Recovered => "recovered",
            Self::Died => "died",
            Self::Left => "left",
            Self::Isolated => "isolated",
            Self::Reconnected => "reconnected",
        }
    }
}

/// The alive and suspect members of the mesh, including this node, after all events up to
/// [`epoch`](Self::epoch).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MembershipSnapshot {
    /// The epoch of the last event that the snapshot includes.
    pub epoch: u64,
    /// The members' records, sorted by id.
    pub members: Arc<[Member]>,
    /// Whether this node is isolated, meaning that no peer answers it.
    pub is_isolated: bool,
}
