//! Simulates copies of the database, and the check that keeps their nodes apart.

use super::World;
use crate::id::Owner;
use crate::member::process::{ProcessId, ProcessToken};
use crate::sim::host::HostIx;
use crate::store::LeaseRow;
use crate::transport::link_group::LinkGroup;
use crate::wire::stream::{PeerCheck, StreamError};

impl World {
    /// Copies a database with the leases of its running nodes, and returns the copy's number. The
    /// original has the number 0.
    ///
    /// # Panics
    /// Panics if the world runs jobs, because their invariants assume a single store.
    pub fn copy_database(&mut self, database: usize) -> usize {
        assert!(self.jobs.is_none(), "only a world without jobs can have copies");
        self.databases.push(self.databases[database].clone());
        self.databases.len() - 1
    }

    /// Starts a host that is down on the given database.
    pub fn start_on(&mut self, host: HostIx, database: usize) {
        self.hosts[host].database = database;
        self.start(host);
    }

    /// Sets whether nodes can look up their peers in a database.
    pub fn set_database_available(&mut self, database: usize, is_available: bool) {
        self.databases[database].is_unavailable = !is_available;
    }

    /// Gives a new process a `ProcessToken`, and a link group in which it is alone.
    pub(super) fn draw_token(&mut self, host: HostIx) {
        let started = self.hosts.iter().map(|it| it.process).sum::<u64>();
        let token = ProcessToken::new(self.wall_clock_ms(host), started as u32);
        self.hosts[host].group = LinkGroup::new(token);
        self.store_token(host);
    }

    pub(super) fn store_token(&mut self, host: HostIx) {
        let it = &self.hosts[host];
        let lease = LeaseRow {
            owner: Owner { node: it.id.clone(), generation: it.me().generation },
            renewals: 0,
            reaped: false,
            gossip: Some(it.addr),
            process: Some(ProcessId {
                token: Some(it.group.credentials().token),
                local_name: None,
            }),
            handlers: it.me().handlers,
            term: None,
        };
        self.databases[it.database].leases.insert(it.id.clone(), lease);
    }

    /// Runs the check by which two hosts confirm, after their handshake, that they use the same
    /// database.
    pub(super) fn link_groups(&mut self, a: HostIx, b: HostIx) -> Result<(), StreamError> {
        let checks = [self.check_peer(a, b), self.check_peer(b, a)];
        let [of_a, of_b] = [a, b].map(|host| self.hosts[host].group.credentials());
        let [at_a, at_b] = [(a, of_b), (b, of_a)].map(|(host, peer)| {
            let verdict = self.hosts[host].group.link(peer, checks);
            self.hosts[host].copies_refused += u64::from(verdict == Err(StreamError::DatabaseCopy));
            verdict
        });
        at_a.and(at_b)
    }

    fn check_peer(&self, host: HostIx, peer: HostIx) -> PeerCheck {
        let (it, peer) = (&self.hosts[host], &self.hosts[peer]);
        let (database, theirs) = (&self.databases[it.database], peer.group.credentials());
        let is_cut_off = self.jobs.iter().any(|jobs| jobs.store.unreachable.contains(&host));
        if it.group.accepts(theirs.group) {
            PeerCheck::Linked
        } else if database.is_unavailable || is_cut_off {
            PeerCheck::Unavailable
        } else {
            LinkGroup::check(theirs, database.leases.get(&peer.id))
        }
    }
}
