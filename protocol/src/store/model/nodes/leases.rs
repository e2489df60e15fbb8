//! Registers, renews, lists and ends leases.

use crate::id::{Generation, Owner, StoreId};
use crate::job::handlers::HandlerSet;
use crate::job::{Claim, JobState};
use crate::sort::SortedEntry;
use crate::store::StoreError;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::model::tables::nodes::NodeNotes;
use crate::store::model::{Apply, JobTable};
use crate::store::nodes::leases::{
    ClaimsOf, DeclareLeaseEnd, HandlersOf, Holdings, Identify, LeaseOf, LeaseRow, Leases, Reap,
    Reaped, Register, Registered, Renew, Renewal, Retire,
};
use crate::store::nodes::recovery::{LeaseEnd, next_generation};

impl Apply<Register> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Register) -> StoreResult<Registered> {
        let previous = self.nodes.get(&m.node).map_or(0, |row| row.owner.generation.0);
        // If the store has lost commits, accept a caller whose last generation is newer than the
        // stored one.
        let is_void = self.is_void(&m.node);
        if m.over.is_some_and(|over| over.0 < previous || (over.0 > previous && !is_void)) {
            return Err(StoreError::Taken(m.node.clone(), Generation(previous)));
        }
        let generation = next_generation(previous, m.at_least)?;
        if let Some(strikes) = self.strikes.swap_remove(&m.node).filter(|_| !m.ended) {
            self.withdraw_strikes(strikes);
        }
        let end = LeaseEnd::of_registration(m.ended);
        let Reaped { buffered, interrupted, dead } = self.orphan(now, &m.node, end);
        let lease = LeaseRow {
            owner: Owner { node: m.node.clone(), generation },
            renewals: 0,
            reaped: false,
            gossip: m.gossip,
            process: m.process.clone(),
            handlers: m.handlers.digest(),
            term: m.term,
        };
        self.nodes.insert_sorted(m.node.clone(), lease);
        self.departed.swap_remove(&m.node);
        if let Some(nodes) = &mut self.registered_since_loss {
            nodes.insert(m.node.clone());
        }
        self.handlers.insert(m.node.clone(), m.handlers.clone());
        self.slots.insert(m.node.clone(), m.slots);
        let notes = NodeNotes { renewed_ms: now.unix_ms, ..NodeNotes::default() };
        self.notes.insert_sorted(m.node.clone(), notes);
        self.sets.insert(m.handlers.digest(), m.handlers.clone().with_defaults(Default::default()));
        self.record_defaults(&Owner { node: m.node.clone(), generation }, &m.handlers);
        Ok(Registered {
            generation,
            begun: interrupted.len(),
            requeued: [buffered, interrupted].concat(),
            dead,
        })
    }
}

impl Apply<LeaseOf> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &LeaseOf) -> StoreResult<Option<LeaseRow>> {
        Ok(self.nodes.get(&m.node).cloned())
    }
}

impl Apply<Renew> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Renew) -> StoreResult<Renewal> {
        self.check_live(&m.owner)?;
        if let Some(lease) = self.live_mut(&m.owner) {
            lease.renewals += 1;
        }
        let notes = self.notes.entry(m.owner.node.clone()).or_default_sorted();
        notes.renewed_ms = now.unix_ms;
        let is_drain_requested = notes.is_drain_requested;
        self.expire(now);
        let held = self.held.get(&m.owner.node).into_iter().flatten();
        let rows = held.filter_map(|seq| self.rows.get(seq)).filter(|row| row.is_cancelled);
        let cancelled = rows.map(|row| Claim { job: row.spec.id, token: row.token }).collect();
        Ok(Renewal { cancelled, is_drain_requested, weights_version: self.weights_version })
    }
}

impl Apply<Leases> for JobTable {
    fn apply(&mut self, _: StoreTime, Leases: &Leases) -> StoreResult<Vec<LeaseRow>> {
        Ok(self.nodes.values().filter(|row| !row.reaped).cloned().collect())
    }
}

impl Apply<Reap> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Reap) -> StoreResult<Option<Reaped>> {
        let lease = self.live_mut(&m.owner).filter(|lease| lease.renewals == m.renewals);
        let Some(lease) = lease else { return Ok(None) };
        lease.reaped = true;
        Ok(Some(self.orphan(now, &m.owner.node, LeaseEnd::of_reap(m.ended))))
    }
}

impl Apply<DeclareLeaseEnd> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &DeclareLeaseEnd) -> StoreResult<()> {
        if self.live_mut(&m.owner).is_some() {
            self.declared_ends.insert(m.owner.node.clone(), m.end);
        }
        Ok(())
    }
}

impl Apply<Retire> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Retire) -> StoreResult<usize> {
        let Some(lease) = self.live_mut(&m.owner) else { return Ok(0) };
        lease.reaped = true;
        let orphans = self.orphan(now, &m.owner.node, LeaseEnd::Stop);
        Ok(orphans.buffered.len() + orphans.interrupted.len())
    }
}

impl Apply<Identify> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &Identify) -> StoreResult<StoreId> {
        match self.mesh.get_or_insert_with(|| m.mesh.clone()) {
            mesh if *mesh == m.mesh => Ok(self.id),
            other => Err(StoreError::OtherMesh(other.clone())),
        }
    }
}

impl Apply<ClaimsOf> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ClaimsOf) -> StoreResult<Holdings> {
        let held = self.nodes.get(&m.owner.node).filter(|lease| lease.owner == m.owner);
        let held = held.and_then(|_| self.held.get(&m.owner.node)).into_iter().flatten();
        let mut holdings = Holdings::default();
        for row in held.filter_map(|seq| self.rows.get(seq)) {
            let is_last = row.spec.terms.at_most_once || row.attempts >= row.spec.max_attempts;
            let claim = Claim { job: row.spec.id, token: row.token };
            holdings.add(claim, row.state == JobState::Running, is_last);
        }
        Ok(holdings)
    }
}

impl Apply<HandlersOf> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &HandlersOf) -> StoreResult<Option<HandlerSet>> {
        let empty = HandlerSet::default();
        let known = (m.digest == empty.digest()).then_some(&empty);
        Ok(known.or_else(|| self.sets.get(&m.digest)).cloned())
    }
}
