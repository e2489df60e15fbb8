//! The messages between the failure detector and the member table.

use crate::id::{Generation, Incarnation, NodeId};
use crate::member::load::LoadReport;
use crate::member::{Member, MemberState};

/// The records and load reports of a datagram, sent from the detector to the member table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedGossip {
    /// The datagram's sender.
    pub from: NodeId,
    /// Records, as received.
    pub updates: Vec<Member>,
    /// Loads, as received.
    pub loads: Vec<LoadReport>,
}

/// The outcome of a failed probe or an expired suspicion, sent from the detector to the member
/// table. It applies only to the exact record that was probed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeVerdict {
    /// The member that was probed.
    pub id: NodeId,
    /// The generation that was probed.
    pub generation: Generation,
    /// The incarnation that was probed.
    pub incarnation: Incarnation,
    /// `Suspect` after a failed probe, `Dead` after a suspicion that nobody refuted.
    pub state: MemberState,
}

/// Changed records, sent from the member table to the detector, which derives its probe targets
/// from them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangedRecords {
    /// The new records, which may include this node's own.
    pub members: Vec<Member>,
    /// Whether the records arrived in bulk through a state exchange. If so, further exchanges
    /// spread them, and only suspicions are gossiped.
    pub by_exchange: bool,
    /// The members whose tombstones were dropped. All state about them is removed.
    pub forgotten: Vec<NodeId>,
}
