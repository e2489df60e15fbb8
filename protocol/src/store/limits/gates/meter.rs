//! Measures how many more jobs each gate admits, and takes tokens from the gates' buckets when jobs
//! start.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::bucket::{Bucket, Tokens};
use super::matching::{Names, Rules};
use super::order::JobSortKey;
use super::savings::{Saved, Saving};
use crate::job::queue::HandlerQueue;
use crate::store::limits::bounds::WAKE_FALLBACK_MS;
use crate::store::limits::rules::Gate;
use crate::store::limits::rules::{Limit, LimitScope};

/// The stored data from which a gate's room is computed.
#[allow(clippy::missing_errors_doc, reason = "every error is the store's")]
pub trait GateRows {
    /// The error of the store.
    type Error;

    /// Calls `each` with the names of every claimed or running job, and whether it has yet to
    /// take a token, because it has neither started nor resumes from a suspension.
    fn held(&self, each: &mut dyn FnMut(Names<'_>, bool)) -> Result<(), Self::Error>;

    /// Reads the token bucket of a gate.
    fn bucket(&self, gate: &Gate) -> Result<Option<Bucket>, Self::Error>;

    /// Returns `true` if any limit key has a wake, without which it has no saving.
    fn has_wakes(&self) -> Result<bool, Self::Error>;

    /// Reads the token bucket of a gate together with its savings, even those whose time is over.
    fn bucket_and_savings(&self, gate: &Gate)
    -> Result<(Option<Bucket>, Vec<Saving>), Self::Error>;
}

/// What a job needs at one of its gates: a permit, and `cost` tokens.
#[derive(Clone, Copy, Debug)]
pub(super) struct Charge {
    /// The index of the gate in `Meter::readings`.
    pub(super) gate: usize,
    pub(super) cost: u64,
}

/// The current usage of one gate.
#[derive(Clone, Debug)]
pub(super) struct GateUsage {
    pub(super) gate: Gate,
    limit: Limit,
    /// The number of claimed and running jobs.
    pub(super) held: u64,
    /// The tokens that are reserved for claimed but unstarted jobs.
    pub(super) unstarted: u64,
    /// `None` if the limit has no rate, or the bucket has not been read yet.
    pub(super) tokens: Option<Tokens>,
    /// The monotonic time until which the gate is paused.
    pub(super) pause_end_ms: Option<u64>,
    pub(super) savings: Vec<Saving>,
    /// The savings whose time is over. A claim may still renew them.
    pub(super) expired: Vec<Saving>,
    /// Whether the bucket and the savings have been read.
    is_read: bool,
}

impl GateUsage {
    /// Returns how many more jobs the concurrency limit admits.
    pub(super) fn free_permits(&self) -> u64 {
        self.limit.concurrency.map_or(u64::MAX, |most| u64::from(most).saturating_sub(self.held))
    }

    /// Returns how many more jobs of cost 1 may be claimed, regardless of savings.
    pub(super) fn room(&self) -> u64 {
        self.free_permits().min(self.free_tokens())
    }

    /// Returns the tokens that are neither spent nor reserved for claimed jobs.
    pub(super) fn free_tokens(&self) -> u64 {
        self.tokens.map_or(u64::MAX, |tokens| tokens.available().saturating_sub(self.unstarted))
    }

    /// Returns the gate's capacity when it is unused.
    pub(super) fn size(&self) -> u64 {
        size_of_limit(self.limit)
    }

    /// Returns the tokens that a job needs to start. If a lowered limit has left its `cost` above the
    /// burst, a full bucket suffices, and the start leaves the bucket in debt.
    pub(super) fn need(&self, cost: u64) -> u64 {
        self.tokens.map_or(cost, |tokens| cost.min(tokens.burst()))
    }

    /// Returns when the saving for the job `seq` began, if there is one.
    pub(super) fn saved_since(&self, seq: u64) -> Option<u64> {
        self.savings.iter().find(|it| it.job.2 == seq).map(|it| it.job.1)
    }

    /// Returns the saved room that `job` may not use. In a turn of the lane `turn_of`, the saving from
    /// that lane's last turn does not count.
    pub(super) fn saved_before(
        &self,
        (priority, _, seq): JobSortKey,
        turn_of: Option<&HandlerQueue>,
    ) -> Saved {
        let place = (priority, self.saved_since(seq).unwrap_or(u64::MAX), seq);
        // An update may have lowered the job's priority since its own saving began.
        let earlier = self.savings.iter().filter(|it| it.job < place && it.job.2 != seq);
        let earlier = earlier.filter(|it| it.is_kept || Some(&it.lane) != turn_of);
        earlier.fold(Saved::default(), |sum, it| Saved {
            permits: sum.permits + u64::from(it.is_kept),
            tokens: sum.tokens + it.tokens,
        })
    }

    /// Returns `true` if a saving is kept for a job of `lane` that waits at another key.
    pub(super) fn keeps_saving(&self, lane: &HandlerQueue) -> bool {
        self.savings.iter().any(|it| it.is_kept && it.lane == *lane)
    }

    /// Returns `true` if savings have all the free permits.
    pub(super) fn are_permits_saved(&self) -> bool {
        self.free_permits() <= self.savings.iter().filter(|it| it.is_kept).count() as u64
    }

    /// Returns `true` if the rate covers `cost`, after `ahead` tokens for other jobs.
    pub(super) fn has_tokens(&self, ahead: u64, cost: u64) -> bool {
        self.free_tokens() >= ahead + self.need(cost)
    }

    /// Returns when to check again whether the gate [has these tokens](Self::has_tokens).
    pub(super) fn tokens_at(&self, ahead: u64, cost: u64, now_ms: u64) -> u64 {
        let others = self.unstarted + ahead;
        let at_ms = self.tokens.map_or(0, |it| it.covers_at_ms(others + self.need(cost)));
        // The other jobs may never start.
        at_ms.clamp(now_ms + 1, if others > 0 { now_ms + WAKE_FALLBACK_MS } else { u64::MAX })
    }

    /// Returns `true` if a job of this cost may be claimed, regardless of savings.
    pub(super) fn fits(&self, cost: u64) -> bool {
        self.fits_beyond(Saved::default(), cost)
    }

    /// Returns `true` if a job of this cost may be claimed without using what is `saved`.
    pub(super) fn fits_beyond(&self, saved: Saved, cost: u64) -> bool {
        self.free_permits() > saved.permits && self.has_tokens(saved.tokens, cost)
    }

    /// Counts a claimed job, for which `tokens` are reserved.
    pub(super) fn add(&mut self, tokens: u64) {
        self.held += 1;
        self.unstarted += tokens;
    }
}

/// The usage of all gates during one request. Claimed and running jobs are counted once, when the
/// first gate is read.
#[derive(Debug)]
pub(super) struct Meter<'a> {
    pub(super) rules: &'a Rules,
    now_ms: u64,
    is_counted: bool,
    has_wakes: Option<bool>,
    /// For each scope, maps a gate's name to its index in `readings`.
    positions: [HashMap<Arc<str>, usize>; 4],
    pub(super) readings: Vec<GateUsage>,
}

impl<'a> Meter<'a> {
    pub(super) fn new(rules: &'a Rules, now_ms: u64) -> Self {
        let (positions, readings) = Default::default();
        Self { rules, now_ms, is_counted: false, has_wakes: None, positions, readings }
    }

    /// Reads the gates of a job. Returns its charges, in the order of their scopes.
    pub(super) fn read<R: GateRows>(
        &mut self,
        rows: &R,
        names: Names<'_>,
    ) -> Result<Vec<Charge>, R::Error> {
        let (rules, mut charges) = (self.rules, Vec::new());
        for (scope, name, limit) in rules.gates(names) {
            if !std::mem::replace(&mut self.is_counted, true) {
                rows.held(&mut |names, needs_token| {
                    for (scope, name, limit) in rules.gates(names) {
                        let at = self.position(scope, name, limit);
                        self.readings[at].add(if needs_token {
                            names.cost(scope, name)
                        } else {
                            0
                        });
                    }
                })?;
            }
            let at = self.position(scope, name, limit);
            if !std::mem::replace(&mut self.readings[at].is_read, true)
                && (limit.rate.is_some() || scope == LimitScope::Key && self.has_wakes(rows)?)
            {
                let reading = &mut self.readings[at];
                let (bucket, savings) = rows.bucket_and_savings(&reading.gate)?;
                reading.tokens = Tokens::new(limit, bucket, self.now_ms);
                (reading.savings, reading.expired) =
                    savings.into_iter().partition(|it| it.until_ms > self.now_ms);
            }
            charges.push(Charge { gate: at, cost: names.cost(scope, name) });
        }
        Ok(charges)
    }

    fn has_wakes<R: GateRows>(&mut self, rows: &R) -> Result<bool, R::Error> {
        let has_wakes = self.has_wakes.map_or_else(|| rows.has_wakes(), Ok)?;
        Ok(*self.has_wakes.insert(has_wakes))
    }

    fn position(&mut self, scope: LimitScope, name: &str, limit: Limit) -> usize {
        let positions = &mut self.positions[scope as usize];
        positions.get(name).copied().unwrap_or_else(|| {
            let (name, at) = (Arc::<str>::from(name), self.readings.len());
            positions.insert(name.clone(), at);
            let (pause_end_ms, gate) = (self.rules.pause_end(scope, &name), (scope, name));
            self.readings.push(GateUsage {
                gate,
                limit,
                held: 0,
                unstarted: 0,
                tokens: None,
                pause_end_ms,
                savings: Vec::new(),
                expired: Vec::new(),
                is_read: false,
            });
            at
        })
    }
}

/// Returns a function that finds a job's first gate without room. The function counts the claimed
/// and running jobs once, however often it is called.
#[allow(clippy::type_complexity, reason = "an alias cannot name a closure")]
pub fn closed_gate<'a, R: GateRows>(
    rules: &'a Rules,
    rows: &'a R,
    now_ms: u64,
) -> impl FnMut(Names<'_>) -> Result<Option<(LimitScope, String)>, R::Error> {
    let mut meter = Meter::new(rules, now_ms);
    move |names| {
        let charges = meter.read(rows, names)?;
        let closed = charges.iter().find(|it| !meter.readings[it.gate].fits(it.cost));
        let closed = closed.map(|it| &meter.readings[it.gate]);
        Ok(closed.map(|GateUsage { gate: (scope, name), .. }| (*scope, name.to_string())))
    }
}

/// Counts the tokens that the starts of one request take, per rate-limited gate.
#[derive(Debug, Default)]
pub struct Starts(BTreeMap<Gate, (Limit, u64)>);

impl Starts {
    /// Counts the start of a job.
    pub fn add(&mut self, rules: &Rules, names: Names<'_>) {
        for (scope, name, limit) in rules.gates(names).filter(|(.., limit)| limit.rate.is_some()) {
            self.0.entry((scope, name.into())).or_insert((limit, 0)).1 += names.cost(scope, name);
        }
    }

    /// Returns the buckets that the store has to write for these starts. If `undone_since_ms` is
    /// set, the starts happened at or after that time, and are refunded.
    ///
    /// # Errors
    /// Returns any error from the store.
    pub fn buckets<R: GateRows>(
        self,
        rows: &R,
        now_ms: u64,
        undone_since_ms: Option<u64>,
    ) -> Result<Vec<(Gate, Bucket)>, R::Error> {
        let mut buckets = Vec::with_capacity(self.0.len());
        for (gate, (limit, starts)) in self.0 {
            let Some(tokens) = Tokens::new(limit, rows.bucket(&gate)?, now_ms) else { continue };
            let refund = undone_since_ms.map(|since_ms| tokens.refund(starts, since_ms));
            buckets.push((gate, refund.unwrap_or_else(|| tokens.debit(starts))));
        }
        Ok(buckets)
    }
}

/// Returns how many jobs a limit admits at once while it is unused.
pub(super) fn size_of_limit(Limit { concurrency, rate, burst, .. }: Limit) -> u64 {
    let burst = rate.map(|(starts, _)| burst.unwrap_or(starts));
    concurrency.into_iter().chain(burst).min().map_or(u64::MAX, u64::from)
}
