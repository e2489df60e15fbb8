//! The messages between the failure detector and the member table.

use crate::id::{Generation, Incarnation, NodeId};
use crate::load::LoadReport;
use crate::member::{Member, MemberState};

/// Detector to members: what datagrams said of members and loads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heard {
    /// Who sent them.
    pub from: NodeId,
    /// Records, as received.
    pub updates: Vec<Member>,
    /// Loads, as received.
    pub loads: Vec<LoadReport>,
}

/// Detector to members: what a probe or a suspicion's end says of a member. It applies only to the
/// exact record that was probed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The receiver.
    pub id: NodeId,
    /// The generation that was probed.
    pub generation: Generation,
    /// The incarnation that was probed.
    pub incarnation: Incarnation,
    /// `Suspect` after a failed probe, `Dead` after a suspicion that nobody refuted.
    pub state: MemberState,
}

/// Members to detector: records that changed. The detector takes its list of whom to probe from them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changed {
    /// The new records, own ones included.
    pub members: Vec<Member>,
    /// They came by the dozen, in an exchange of state, and go on in the same way: no datagram is to carry
    /// them, but for suspicions. Others are to be spread.
    pub by_exchange: bool,
    /// Ids whose tombstones were dropped: nothing of them is kept.
    pub forgotten: Vec<NodeId>,
}
