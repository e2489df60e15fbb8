//! Decides which live nodes are unlinked, by comparing the store's leases with the network.
//!
//! | a node with a lease | is unlinked |
//! |---|---|
//! | was never a member | after [`JOIN_GRACE`]; if this node has linked peers, only once that node also renews its lease or sends a link report |
//! | was declared dead, or leaves pings unanswered | once it renews its lease again, which shows that it has not crashed |
//! | reports twice that it cannot connect | for [`NO_STREAMS_KEPT`], on both sides |
//!
//! When a connection fails, the connecting node sends a report, and the target decides whether to
//! unlink. The report's arrival proves to the target that both nodes are running. A node that has
//! missed two renewals no longer counts as live. Only the speed of jobs depends on these decisions,
//! so a wrong decision is harmless.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};

use super::LeaseConfig;
use crate::bounds::MEMBERS_MAX;
use crate::id::{NodeId, Owner};
use crate::job::handlers::HandlersDigest;
use crate::member::MemberState;
use crate::member::links::{LinkObservation, LinkReport, Links, UnlinkCause, Unlinked};
use crate::store::LeaseRow;
use crate::time::Instant;

/// How long a node whose lease has just appeared in the store has to join the mesh before it counts
/// as unlinked.
const JOIN_GRACE: Duration = Duration::from_secs(1);

/// Two failed connections within this time unlink a pair of members. A single failure may be due to
/// a restart.
const CONNECT_FAILURES_WITHIN: Duration = Duration::from_secs(30);

/// Two connection failures count separately only if they are at least this far apart. The gap is
/// needed because a node that has stalled receives several reports at once.
const CONNECT_FAILURES_APART: Duration = Duration::from_secs(2);

/// How long two members stay unlinked after their connections have failed. Each new attempt can
/// delay jobs by one connection timeout.
const NO_STREAMS_KEPT: Duration = Duration::from_secs(120);

/// An action that a [`LinkWatch`] requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LinkEffect {
    /// Publish this snapshot of the links. This effect comes before any reports, because the
    /// snapshot decides how they are sent.
    Changed(Arc<Links>),
    Send(NodeId, LinkReport),
}

/// The lease of another node.
#[derive(Clone, Copy, Debug)]
struct PeerLease {
    handlers: HandlersDigest,
    renewals: u64,
    /// When a listing first showed the lease. `renewed_at` is when a listing first showed the
    /// lease's current renewal count.
    listed_at: Instant,
    renewed_at: Instant,
    is_overdue: bool,
    /// The renewal count that the store first listed after the node stopped answering.
    renewals_when_lost: Option<u64>,
}

/// The failed connections with a member.
#[derive(Clone, Copy, Debug, Default)]
struct Streams {
    blocked_until: Instant,
    /// The end of the period in which a failure counts as repeated.
    doubted_until: Instant,
    /// The start of the period in which a failure counts as repeated.
    doubted_from: Instant,
}

/// The evidence about each link of one node.
#[derive(Debug)]
pub(super) struct LinkWatch {
    me: NodeId,
    config: LeaseConfig,
    leases: IndexMap<Owner, PeerLease>,
    /// Whether gossip shows each member as present. The entry of an absent member is kept while
    /// that member has a lease.
    members: IndexMap<NodeId, bool>,
    silent: BTreeSet<Owner>,
    /// The nodes that have sent a link report through the store. Each is kept while it has a lease.
    reporters: BTreeSet<NodeId>,
    /// The connection failures of present members.
    streams: IndexMap<NodeId, Streams>,
    links: Arc<Links>,
    review_at: Option<Instant>,
    effects: VecDeque<LinkEffect>,
}

impl LinkWatch {
    pub(super) fn new(config: LeaseConfig, me: NodeId) -> Self {
        Self {
            me,
            config,
            leases: IndexMap::new(),
            members: IndexMap::new(),
            silent: BTreeSet::new(),
            reporters: BTreeSet::new(),
            streams: IndexMap::new(),
            links: Arc::default(),
            review_at: None,
            effects: VecDeque::new(),
        }
    }

    pub(super) fn links(&self) -> &Links {
        &self.links
    }

    pub(super) fn handle_leases(&mut self, now: Instant, rows: &[LeaseRow]) {
        let known = std::mem::take(&mut self.leases);
        let others = rows.iter().filter(|row| !row.reaped && row.owner.node != self.me);
        for row in others.take(MEMBERS_MAX) {
            let mut lease = known.get(&row.owner).copied().unwrap_or(PeerLease {
                handlers: row.handlers,
                renewals: row.renewals,
                listed_at: now,
                renewed_at: now,
                is_overdue: false,
                renewals_when_lost: None,
            });
            if row.renewals > lease.renewals {
                (lease.renewals, lease.renewed_at) = (row.renewals, now);
            }
            lease.is_overdue =
                now > lease.renewed_at + self.config.of_holder(row.term).period() * 2;
            // Remember the count in case the node has stopped answering gossip. If the node does
            // answer, `review` clears the count again.
            lease.renewals_when_lost.get_or_insert(lease.renewals);
            self.leases.insert(row.owner.clone(), lease);
        }
        let leased: IndexSet<&NodeId> = rows.iter().map(|row| &row.owner.node).collect();
        self.members.retain(|node, is_present| *is_present || leased.contains(node));
        self.reporters.retain(|node| leased.contains(node));
        self.review(now);
    }

    pub(super) fn handle_member(&mut self, now: Instant, node: &NodeId, state: MemberState) {
        let is_present = matches!(state, MemberState::Alive | MemberState::Suspect);
        if self.members.insert(node.clone(), is_present) != Some(is_present) {
            self.streams.swap_remove(node);
            self.review(now);
        }
    }

    pub(super) fn observe(&mut self, now: Instant, observation: LinkObservation) {
        match observation {
            LinkObservation::Silent(members) => self.silent = members,
            LinkObservation::ConnectFailed(node) => {
                if self.is_present(&node) && !self.links.is_unlinked(&node) {
                    self.effects.push_back(LinkEffect::Send(node, LinkReport::ConnectFailed));
                }
            }
            LinkObservation::Report(node, report) => self.reported(now, node, report),
        }
        self.review(now);
    }

    fn reported(&mut self, now: Instant, node: NodeId, report: LinkReport) {
        if report == LinkReport::Unreachable || !self.is_present(&node) {
            if self.reporters.len() < MEMBERS_MAX {
                self.reporters.insert(node);
            }
            return;
        }
        let streams = self.streams.entry(node.clone()).or_default();
        if streams.doubted_until <= now {
            streams.doubted_from = now + CONNECT_FAILURES_APART;
        }
        let is_repeated = report == LinkReport::ConnectFailed && streams.doubted_from <= now;
        if is_repeated || report == LinkReport::NoStreams {
            streams.blocked_until = now + NO_STREAMS_KEPT;
        }
        streams.doubted_until = streams.blocked_until.max(now) + CONNECT_FAILURES_WITHIN;
        self.effects.extend(is_repeated.then_some(LinkEffect::Send(node, LinkReport::NoStreams)));
    }

    fn is_present(&self, node: &NodeId) -> bool {
        self.members.get(node) == Some(&true)
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if self.review_at.is_some_and(|at| at <= now) {
            self.review(now);
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.review_at
    }

    pub(super) fn poll_effect(&mut self) -> Option<LinkEffect> {
        self.effects.pop_front()
    }

    fn review(&mut self, now: Instant) {
        let (mut unlinked, mut deadlines) = (Vec::new(), Vec::new());
        let is_alone =
            !self.members.iter().any(|(node, is_present)| *is_present && *node != self.me);
        for (owner, lease) in &mut self.leases {
            let has_renewed = lease.renewals_when_lost.is_some_and(|it| it < lease.renewals);
            let (cause, is_certain) = match self.members.get(&owner.node) {
                None => {
                    deadlines.push(lease.listed_at + JOIN_GRACE);
                    // If this node has linked peers, an unknown node has usually crashed or is
                    // still joining. Require a sign of life before counting it as unlinked.
                    let is_live = is_alone || has_renewed || self.reporters.contains(&owner.node);
                    (UnlinkCause::NoMember, is_live && lease.listed_at + JOIN_GRACE <= now)
                }
                Some(false) => (UnlinkCause::NoMember, has_renewed),
                Some(true) if self.silent.contains(owner) => {
                    (UnlinkCause::NoDatagrams, has_renewed)
                }
                Some(true) => {
                    lease.renewals_when_lost = None;
                    let until = self.streams.get(&owner.node).map(|it| it.blocked_until);
                    deadlines.extend(until);
                    (UnlinkCause::NoStreams, until.is_some_and(|until| now < until))
                }
            };
            if is_certain && !lease.is_overdue {
                let (generation, handlers) = (owner.generation, lease.handlers);
                unlinked.push((owner.node.clone(), Unlinked { generation, handlers, cause }));
            }
        }
        self.review_at = deadlines.into_iter().filter(|at| now < *at).min();
        self.publish(unlinked.into_iter().collect());
    }

    fn publish(&mut self, links: Links) {
        if links == *self.links {
            return;
        }
        let before = std::mem::replace(&mut self.links, Arc::new(links));
        self.effects.push_back(LinkEffect::Changed(self.links.clone()));
        for (node, _) in self.links.unlinked() {
            if before.takes_datagrams(node) && !self.links.takes_datagrams(node) {
                self.effects.push_back(LinkEffect::Send(node.clone(), LinkReport::Unreachable));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::deque::fixtures::{at_ms, node, owner};

    /// Returns a `LinkWatch` that has seen the lease of `b` in the store.
    fn watch(is_member: bool) -> LinkWatch {
        let mut it = LinkWatch::new(LeaseConfig::default(), node("a"));
        assert_eq!(list(&mut it, 0, 0), None);
        if is_member {
            it.handle_member(at_ms(0), &node("b"), MemberState::Alive);
        }
        it
    }

    fn list(it: &mut LinkWatch, ms: u64, renewals: u64) -> Option<UnlinkCause> {
        let row = |name| LeaseRow {
            owner: owner(name),
            renewals,
            reaped: false,
            gossip: None,
            process: None,
            handlers: HandlersDigest(7),
            term: None,
        };
        it.handle_leases(at_ms(ms), &[row("a"), row("b")]);
        cause(it)
    }

    fn cause(it: &LinkWatch) -> Option<UnlinkCause> {
        it.links().unlinked().next().map(|(_, peer)| peer.cause)
    }

    #[test]
    fn live_peer_is_marked_unlinked_if_it_does_not_join_within_the_grace_period() {
        let mut it = watch(false);
        assert_eq!(it.poll_timeout(), Some(at_ms(1_000)));
        it.handle_timeout(at_ms(1_000));
        let report = LinkEffect::Send(node("b"), LinkReport::Unreachable);
        assert_eq!(it.effects, [LinkEffect::Changed(it.links.clone()), report]);
        let causes = [(10_000, 0), (10_001, 0), (11_000, 1)].map(|(ms, n)| list(&mut it, ms, n));
        assert_eq!(causes, [Some(UnlinkCause::NoMember), None, Some(UnlinkCause::NoMember)]);
        it.handle_member(at_ms(12_000), &node("b"), MemberState::Alive);
        assert_eq!((cause(&it), it.poll_timeout()), (None, None));
    }

    #[test]
    fn unknown_peer_is_marked_unlinked_only_after_a_lease_renewal_or_a_report() {
        for renews in [true, false] {
            let mut it = watch(false);
            it.handle_member(at_ms(0), &node("c"), MemberState::Alive);
            assert_eq!(list(&mut it, 2_000, 0), None);
            if !renews {
                it.observe(
                    at_ms(2_000),
                    LinkObservation::Report(node("b"), LinkReport::Unreachable),
                );
            }
            assert_eq!(list(&mut it, 3_000, u64::from(renews)), Some(UnlinkCause::NoMember));
        }
    }

    #[test]
    fn unresponsive_member_counts_as_unlinked_only_if_it_keeps_renewing_its_lease() {
        let (mut dead, mut silent) = (watch(true), watch(true));
        dead.handle_member(at_ms(6_000), &node("b"), MemberState::Dead);
        silent.observe(at_ms(6_000), LinkObservation::Silent([owner("b")].into()));
        for (mut it, expected) in
            [(dead, UnlinkCause::NoMember), (silent, UnlinkCause::NoDatagrams)]
        {
            let causes = [(6_000, 1), (9_000, 1), (11_000, 2)].map(|(ms, n)| list(&mut it, ms, n));
            assert_eq!(causes, [None, None, Some(expected)]);
        }
    }

    #[test]
    fn repeated_connection_failures_unlink_a_member_for_a_while() {
        let fail = |it: &mut LinkWatch, ms| {
            it.observe(at_ms(ms), LinkObservation::Report(node("b"), LinkReport::ConnectFailed));
            cause(it)
        };
        let mut it = watch(true);
        let causes = [0, 30_000, 31_999, 32_000].map(|ms| fail(&mut it, ms));
        assert_eq!(causes, [None, None, None, Some(UnlinkCause::NoStreams)]);
        assert_eq!(it.poll_effect(), Some(LinkEffect::Send(node("b"), LinkReport::NoStreams)));
        it.handle_timeout(at_ms(152_000));
        assert_eq!((cause(&it), fail(&mut it, 152_000)), (None, Some(UnlinkCause::NoStreams)));
    }
}
