//! Bounds the number of concurrent turns on a node, and applies the node's own limits to them.
//!
//! An actor needs a *turn slot* for each turn. Each actor type and each tenant can use only a share
//! of the turn slots. Stored messages are fetched only while most of that share is free, so a
//! backlog cannot crowd out calls.
//!
//! The limits of tenants, handlers and queues count turns separately from jobs. Otherwise jobs that
//! call an actor could use up a limit that the actor needs.

use std::collections::{BTreeMap, VecDeque};
use std::hash::Hash;
use std::sync::Arc;

use indexmap::IndexMap;

use super::bounds::TURNS_MAX;
use crate::fair::{ClaimFilter, NodeGates, Sharing};
use crate::id::{HandlerName, Tenant};
use crate::job::JobSpec;
use crate::job::queue::HandlerQueue;
use crate::store::actors::state::StateKey;
use crate::time::Instant;

/// The maximum number of concurrent turns of one tenant, so that its slow actors leave room for
/// other tenants.
const TENANT_TURNS_MAX: usize = 768;

/// The maximum number of concurrent turns of one actor type within a tenant, which leaves room for
/// the tenant's other types.
const TYPE_TURNS_MAX: usize = 512;

/// Identifies a group of turns that are subject to the same limits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TurnLane {
    /// The tenant, and the name of the actor type.
    kind: (Tenant, Arc<str>),
    /// The handler and queue of the first message, if a limit applies to it.
    limited: Option<HandlerQueue>,
}

#[derive(Debug)]
pub(super) struct TurnSlots {
    sharing: Sharing,
    gates: NodeGates,
    taken: usize,
    by_tenant: IndexMap<Tenant, usize>,
    by_kind: IndexMap<(Tenant, Arc<str>), usize>,
    /// The actors waiting for a turn slot. The flag is set if the actor holds a claim.
    waiting: BTreeMap<TurnLane, VecDeque<(StateKey, bool)>>,
    /// The lane that got the last turn slot. Lanes are served round-robin.
    last: Option<TurnLane>,
    /// Whether a turn slot or a rate token has become free since the lanes were last examined.
    may_grant: bool,
}

fn count<K: Hash + Eq + Clone>(counts: &mut IndexMap<K, usize>, key: &K, change: isize) {
    match counts.get(key).unwrap_or(&0).saturating_add_signed(change) {
        0 => counts.swap_remove(key),
        count => counts.insert(key.clone(), count),
    };
}

impl TurnSlots {
    pub(super) fn new(sharing: Sharing) -> Self {
        let (by_tenant, by_kind, waiting) = Default::default();
        let gates = NodeGates::new(sharing.clone());
        Self { sharing, gates, taken: 0, by_tenant, by_kind, waiting, last: None, may_grant: false }
    }

    pub(super) fn gates(&self) -> &NodeGates {
        &self.gates
    }

    /// Returns `true` if no actor holds or awaits a turn slot.
    pub(super) fn is_empty(&self) -> bool {
        self.taken == 0 && self.waiting.is_empty()
    }

    /// Returns the lane of a turn. `first` is the turn's first message, if known.
    pub(super) fn lane(
        &self,
        tenant: &Tenant,
        actor: &Arc<str>,
        first: Option<&JobSpec>,
    ) -> TurnLane {
        let is_limited = |job: &&JobSpec| {
            self.gates.has_limits(&job.handler)
                || self.gates.has_limits_for(tenant)
                || self.gates.is_capped(job.terms.queue.as_ref())
        };
        TurnLane {
            kind: (tenant.clone(), actor.clone()),
            limited: first.filter(is_limited).map(HandlerQueue::of),
        }
    }

    /// Returns `true` if no limit counts `job` individually. The job can then share another
    /// message's turn slot.
    pub(super) fn may_share(&self, job: &JobSpec) -> bool {
        !self.gates.has_limits(&job.handler)
            && self.sharing.tenants.of(&job.tenant).limits().rate.is_none()
    }

    /// Returns `true` if less than `1 / parts` of the turn slots available to the lane are in use.
    fn is_below(&self, TurnLane { kind, .. }: &TurnLane, parts: usize) -> bool {
        self.taken * parts < TURNS_MAX
            && self.by_tenant.get(&kind.0).is_none_or(|taken| taken * parts < TENANT_TURNS_MAX)
            && self.by_kind.get(kind).is_none_or(|taken| taken * parts < TYPE_TURNS_MAX)
    }

    /// Returns `true` if so few turn slots are in use that an actor can read its stored messages
    /// itself, without waiting for the host's next claim request. Claim requests continue up to a
    /// higher usage, so that busy actors cannot starve the others.
    ///
    /// Such a read ignores queues' caps. It is therefore not allowed while a claimed message of the
    /// same tenant and actor type waits, or the host could claim any number of messages.
    pub(super) fn is_quiet(&self, lane: &TurnLane) -> bool {
        let alike = self.waiting.iter().filter(|(it, _)| it.kind == lane.kind);
        self.is_below(lane, 4) && !alike.flat_map(|it| it.1).any(|(_, has_claim)| *has_claim)
    }

    fn is_open(&self, lane: &TurnLane) -> bool {
        let admits = |HandlerQueue { handler, queue }: &HandlerQueue| {
            self.gates.is_open(&lane.kind.0, handler) && self.gates.is_open_in(queue.as_ref())
        };
        self.is_below(lane, 1) && lane.limited.as_ref().is_none_or(admits)
    }

    /// Tries to acquire a turn slot, and returns `true` on success. Otherwise queues the actor for
    /// [`grant`](Self::grant).
    pub(super) fn request(
        &mut self,
        now: Instant,
        lane: &TurnLane,
        key: &StateKey,
        has_claim: bool,
    ) -> bool {
        let may_overtake = self.waiting.is_empty() || !self.may_grant;
        let is_free = may_overtake && self.is_open(lane);
        if is_free {
            self.enter(now, lane);
        } else {
            self.waiting.entry(lane.clone()).or_default().push_back((key.clone(), has_claim));
        }
        is_free
    }

    /// Takes a queued actor out of its lane.
    pub(super) fn withdraw(&mut self, lane: &TurnLane, key: &StateKey) {
        let Some(waiting) = self.waiting.get_mut(lane) else { return };
        waiting.iter().position(|(it, _)| it == key).map(|at| waiting.remove(at));
        if waiting.is_empty() {
            self.waiting.remove(lane);
        }
    }

    /// Grants a turn slot to the next queued actor whose limits allow it.
    pub(super) fn grant(&mut self, now: Instant) -> Option<(StateKey, TurnLane)> {
        if !std::mem::take(&mut self.may_grant) {
            return None;
        }
        let later = self
            .last
            .iter()
            .flat_map(|last| self.waiting.range(last..).filter(move |it| it.0 != last));
        let (lane, waiting) = later.chain(&self.waiting).find(|(lane, _)| self.is_open(lane))?;
        let (key, lane) = (waiting.front()?.0.clone(), lane.clone());
        self.withdraw(&lane, &key);
        self.enter(now, &lane);
        (self.last, self.may_grant) = (Some(lane.clone()), true);
        Some((key, lane))
    }

    fn enter(&mut self, now: Instant, lane: &TurnLane) {
        self.count(lane, 1);
        if let Some(HandlerQueue { handler, queue }) = &lane.limited {
            self.gates.enter(now, &lane.kind.0, handler);
            self.gates.enter_queue(now, queue.as_ref());
        }
    }

    pub(super) fn leave(&mut self, now: Instant, lane: &TurnLane) {
        self.count(lane, -1);
        self.may_grant = true;
        if let Some(HandlerQueue { handler, queue }) = &lane.limited {
            self.gates.leave(now, &lane.kind.0, handler);
            self.gates.leave_queue(now, queue.as_ref());
            self.gates.take_toggled();
        }
    }

    fn count(&mut self, TurnLane { kind, .. }: &TurnLane, change: isize) {
        self.taken = self.taken.saturating_add_signed(change);
        count(&mut self.by_tenant, &kind.0, change);
        count(&mut self.by_kind, kind, change);
    }

    /// Returns how many more turn slots can be filled with newly claimed messages.
    pub(super) fn room(&self) -> usize {
        (TURNS_MAX * 3 / 4).saturating_sub(self.taken)
    }

    /// Returns the tenants, handlers and queues that a claim must skip. `types` maps each handler
    /// to its actor type.
    pub(super) fn exclusions(&self, types: &IndexMap<HandlerName, Arc<str>>) -> ClaimFilter {
        let mut except = ClaimFilter::default();
        let tenants = self.by_tenant.iter().filter(|(_, taken)| **taken * 2 >= TENANT_TURNS_MAX);
        except.tenants.extend(tenants.map(|(tenant, _)| tenant.clone()));
        for ((tenant, actor), _) in
            self.by_kind.iter().filter(|(_, taken)| **taken * 2 >= TYPE_TURNS_MAX)
        {
            let handlers = types.iter().filter(|(_, of)| *of == actor);
            except.kinds.extend(handlers.map(|(handler, _)| (tenant.clone(), handler.clone())));
        }
        for (TurnLane { kind: (tenant, _), limited }, waiting) in &self.waiting {
            let limited =
                limited.as_ref().filter(|_| waiting.iter().any(|(_, has_claim)| *has_claim));
            match limited {
                Some(it) if !self.gates.is_open_for(&it.handler) => {
                    except.handlers.insert(it.handler.clone())
                }
                Some(it) if !self.gates.is_open_in(it.queue.as_ref()) => {
                    except.queues.insert(it.queue.clone())
                }
                Some(_) => except.tenants.insert(tenant.clone()),
                None => false,
            };
        }
        except
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.gates.handle_timeout(now);
        self.gates.take_toggled();
        self.may_grant = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::deque::fixtures::{at_ms, spec};

    #[test]
    fn actors_claim_no_more_messages_while_one_of_their_type_waits_for_a_capped_queue() {
        let mut slots =
            TurnSlots::new(Sharing { queues: [(None, 1)].into(), ..Sharing::default() });
        let (job, [cart, other]) = (spec(1), ["cart", "other"].map(Arc::<str>::from));
        let capped = slots.lane(&job.tenant, &cart, Some(&job));
        let is_quiet =
            |slots: &TurnSlots, kind| slots.is_quiet(&slots.lane(&job.tenant, kind, None));
        let key = |key: &str| StateKey { tenant: job.tenant.clone(), key: key.into() };

        assert!(slots.request(at_ms(0), &capped, &key("cart/1"), true));
        assert!(is_quiet(&slots, &cart));
        assert!(!slots.request(at_ms(0), &capped, &key("cart/2"), true));
        assert!(!is_quiet(&slots, &cart) && is_quiet(&slots, &other));
        slots.leave(at_ms(1), &capped);
        assert_eq!(slots.grant(at_ms(1)), Some((key("cart/2"), capped)));
        assert!(is_quiet(&slots, &cart));
    }
}
