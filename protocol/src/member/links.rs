//! The live nodes that this node cannot reach directly.
//!
//! A node is *live* while it renews its lease in the store. Two live nodes are *linked* if they are
//! members of one mesh, and can exchange both UDP datagrams and TCP streams. Unlinked nodes still
//! share the hash ring and the jobs, but only through the store. `jobs/lease/link_watch.rs` decides
//! which nodes are unlinked.

use std::collections::BTreeSet;
use std::fmt;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use crate::id::{Generation, NodeId, Owner};
use crate::job::handlers::HandlersDigest;
use crate::sort::IntoSorted;

/// Why a live node is unlinked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnlinkCause {
    /// The node is unknown to the gossip protocol, or was declared dead by it.
    NoMember,
    /// The node is a member, but does not answer this node's pings.
    NoDatagrams,
    /// UDP datagrams reach the node, but TCP connections to it fail.
    NoStreams,
}

impl fmt::Display for UnlinkCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoMember => "gossip does not reach it",
            Self::NoDatagrams => "UDP datagrams do not pass",
            Self::NoStreams => "TCP connections fail",
        })
    }
}

/// A live node that is not linked to this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unlinked {
    /// The generation of the node's lease.
    pub generation: Generation,
    /// The digest of the node's handlers and queues.
    pub handlers: HandlersDigest,
    /// Why the node is unlinked.
    pub cause: UnlinkCause,
}

/// A snapshot of the unlinked nodes. It lags behind the store by up to one scan of the leases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Links(IndexMap<NodeId, Unlinked>);

impl Links {
    /// Returns `true` if no node is known to be unlinked.
    pub fn is_complete(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `true` if `node` is live and unlinked.
    pub fn is_unlinked(&self, node: &NodeId) -> bool {
        self.0.contains_key(node)
    }

    /// Returns `false` if `node` is live and a datagram would not reach it.
    pub fn takes_datagrams(&self, node: &NodeId) -> bool {
        self.0.get(node).is_none_or(|it| it.cause == UnlinkCause::NoStreams)
    }

    /// Iterates over the unlinked nodes, by name.
    pub fn unlinked(&self) -> impl Iterator<Item = (&NodeId, &Unlinked)> {
        self.0.iter()
    }
}

impl FromIterator<(NodeId, Unlinked)> for Links {
    fn from_iter<I: IntoIterator<Item = (NodeId, Unlinked)>>(nodes: I) -> Self {
        Self(nodes.into_iter().collect::<IndexMap<_, _>>().into_sorted())
    }
}

/// A node's report to a peer about the link between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkReport {
    /// The sender's datagrams do not reach the receiver. The receiver may not have seen the
    /// sender's lease yet.
    Unreachable,
    /// The sender has failed to connect to the receiver.
    ConnectFailed,
    /// The sender has received enough `ConnectFailed` reports to count the receiver as unlinked.
    NoStreams,
}

/// Evidence about links that comes from neither leases nor membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkObservation {
    /// The current set of members that do not answer this node's pings.
    Silent(BTreeSet<Owner>),
    /// A connection to this member has failed.
    ConnectFailed(NodeId),
    /// A peer has sent a report.
    Report(NodeId, LinkReport),
}
