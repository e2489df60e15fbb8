//! Recovers the jobs of a lease that has ended.

use crate::id::NodeId;
use crate::job::JobState;
use crate::store::clock::StoreTime;
use crate::store::model::JobTable;
use crate::store::nodes::leases::Reaped;
use crate::store::nodes::recovery::{HeldJob, LeaseEnd, Strike, Strikes};

impl JobTable {
    /// Revokes all claims of `node`.
    pub(super) fn orphan(&mut self, now: StoreTime, node: &NodeId, end: LeaseEnd) -> Reaped {
        let seqs: Vec<u64> = self.held.get(node).into_iter().flatten().copied().collect();
        let rows = seqs.iter().filter_map(|seq| self.rows.get(seq));
        let held = rows.map(|row| HeldJob {
            started: (row.state == JobState::Running).then_some(row.started),
            charges: row.charges,
            strikes: row.strikes,
            is_last: row.attempts >= row.spec.max_attempts,
            runs_once: row.spec.runs_once(),
            is_cancelled: row.is_cancelled,
            is_message: row.spec.is_message(),
            is_suspect: row.is_suspect,
            is_flow: !row.steps.is_empty(),
        });
        let held: Vec<HeldJob> = held.collect();
        let slots = self.slots.get(node).copied().unwrap_or_default();
        let end = self.declared_ends.swap_remove(node).unwrap_or(end);
        if let Some(notes) = self.notes.shift_remove(node) {
            self.departed.insert(node.clone(), (notes.renewed_ms, end));
        }
        let (mut reaped, mut strikes) = (Reaped::default(), Strikes::default());
        let mut dead = Vec::new();
        for (seq, orphaned) in seqs.into_iter().zip(self.crash_rule.orphan(end, slots, &held)) {
            dead.extend((orphaned.state == JobState::Dead).then_some(seq));
            self.change(seq, |row| {
                reaped.add(row.spec.id, &orphaned);
                if let Some(error) = &orphaned.error {
                    row.fail(now, error, None);
                    row.postponement = None;
                }
                if orphaned.state.is_final() {
                    row.finished_ms = now.unix_ms;
                }
                row.state = orphaned.state;
                row.cause = orphaned.cause();
                row.token = row.token.next();
                row.owner = None;
                row.attempts -= u32::from(orphaned.is_uncounted);
                row.charges = orphaned.charges;
                row.strikes = orphaned.strikes;
                strikes.add(row.spec.id, &orphaned);
                row.is_suspect |= orphaned.is_suspect;
                if orphaned.had_begun {
                    row.expires = None;
                }
                if orphaned.state == JobState::Failed {
                    row.due = now.after(orphaned.delay_ms());
                }
            });
        }
        self.strikes.insert(node.clone(), strikes);
        self.report_deaths(now, dead);
        self.settle(now);
        reaped
    }

    /// Withdraws the strikes of a lease whose process has registered again.
    pub(super) fn withdraw_strikes(&mut self, strikes: Strikes) {
        for (job, strike) in strikes.0 {
            self.change_if(
                &job,
                |row| !row.state.is_final(),
                |row| {
                    row.strikes = row.strikes.saturating_sub(1);
                    match strike {
                        Strike::Counted => {}
                        Strike::Suspected => row.is_suspect = false,
                        Strike::Charged => {
                            row.charges.crashes = row.charges.crashes.saturating_sub(1);
                        }
                    }
                },
            );
        }
    }
}
