//! Maintains this node's own membership record. Only this node advances the record, and no peer's
//! report can stop the node.

use super::{DIAL_EXPIRY, Effect, Members, Phase, Purpose, Target};
use crate::id::{Generation, Incarnation};
use crate::limits::GENERATION_HEARD_MAX;
use crate::member::Member;
use crate::tags::Tags;
use crate::time::Instant;
use crate::wire::stream::Request;

impl Members {
    /// Joins again with the generation that was asked for by [`Effect::GenerationTooLow`].
    pub(super) fn set_generation(&mut self, now: Instant, generation: Generation) {
        if self.is_over() {
            return;
        }
        let me = Member { generation, incarnation: Incarnation(0), ..self.me().clone() };
        (self.phase, self.asked) = (Phase::Joining { asked: None }, None);
        // What is asked under the old generation proves nothing for the new one.
        self.dials.retain(|_, d| !matches!(d.purpose, Purpose::Seed { .. } | Purpose::Join));
        self.put(now, me);
        self.flush();
        self.syncs.restart(now, &mut self.rng);
        self.seeds.restart(now);
        self.dial_seeds(now);
        if self.seeds.is_empty()
            && let Some(member) = self.random_other()
        {
            let request = Request::Join { me: self.me().clone() };
            self.dial(now, Purpose::Join, Target::Addr(member.gossip), request, DIAL_EXPIRY);
        }
    }

    pub(super) fn set_isolated(&mut self, is_isolated: bool) {
        if self.is_over() {
            return;
        }
        let me = self.me().clone();
        self.effects.push_back(Effect::Event(self.table.set_isolated(is_isolated, &me)));
    }

    /// Others believe it by this node's next incarnation.
    pub(super) fn set_tags(&mut self, now: Instant, tags: Tags) {
        if self.is_over() || tags == self.me().tags {
            return;
        }
        let me = self.me();
        let (generation, is_last) = (me.generation, me.incarnation.0 >= GENERATION_HEARD_MAX);
        let incarnation = if is_last { me.incarnation } else { me.incarnation.next() };
        self.put(now, Member { incarnation, tags, ..me.clone() });
        self.flush();
        if is_last {
            // Nobody would believe the next one.
            self.outranked(generation);
        }
    }

    /// What others say of this node. An accusation is refuted by a higher incarnation; of a newer process
    /// the store is asked.
    pub(super) fn hear_of_myself(&mut self, now: Instant, said: &Member) {
        let me = self.me();
        if said.generation > me.generation {
            self.outranked(said.generation);
        } else if said.generation_at() == me.generation_at() && said.precedence() > me.precedence()
        {
            if said.incarnation.0 == GENERATION_HEARD_MAX {
                // Nobody would believe the next one.
                return self.outranked(me.generation);
            }
            let me = Member { incarnation: said.incarnation.next(), ..me.clone() };
            self.counters.refutations += 1;
            self.put(now, me);
        }
    }

    /// The mesh knows a process of this name that is newer. It may be this node's own past, of a store
    /// that was lost, or somebody else's present: the store that grants generations says which, when it
    /// is asked for one above.
    pub(super) fn outranked(&mut self, by: Generation) {
        // Above half of what others believe there is room for the generations that follow.
        if by.0 > GENERATION_HEARD_MAX / 2 {
            return;
        }
        let asked = match &mut self.phase {
            Phase::Joining { asked } => asked,
            Phase::Member => &mut self.asked,
            Phase::Left | Phase::Stopped => return,
        };
        let at_least = by.next();
        if asked.is_none_or(|asked| asked < at_least) {
            *asked = Some(at_least);
            self.effects.push_back(Effect::GenerationTooLow { at_least });
        }
    }
}
