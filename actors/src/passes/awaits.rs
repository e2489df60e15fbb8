//! Tracks which callers wait for which passes, and delivers each completion to its caller.

use std::cell::RefCell;
use std::rc::Rc;

use meshwork_protocol::passes::PassId;
use tokio::sync::oneshot;

use super::client::pass::{Completion, PassOutcome};
use super::messages::{ExpectPass, ExpectPasses};

/// The callers that await the passes of one client.
///
/// A slot may be reused before its previous pass's completion arrives here, so waiters are keyed by
/// pass and not just by slot. Their number is bounded by the capacity of `PassSubmitter`'s mailbox
/// plus the client's slots.
#[derive(Default)]
pub struct PassAwaits {
    /// The waiters, indexed by slot, each with the generation of its pass.
    places: Vec<Vec<(u64, Waiter)>>,
}

enum Waiter {
    One(oneshot::Sender<Completion<'static>>),
    Many(Rc<RefCell<Batch>>, usize),
}

struct Batch {
    /// One completion per pass. Unfinished passes have a `Cancelled` placeholder.
    ends: Vec<Completion<'static>>,
    missing: usize,
    reply: Option<oneshot::Sender<Vec<Completion<'static>>>>,
}

fn missing(pass: PassId) -> Completion<'static> {
    Completion { pass, tag: 0, attempt: 0, outcome: PassOutcome::Cancelled }
}

impl PassAwaits {
    /// Registers a caller that awaits one pass.
    pub fn expect_one(&mut self, ExpectPass { pass, reply }: ExpectPass) {
        self.put(pass, Waiter::One(reply));
    }

    /// Registers a caller that awaits a batch of passes.
    pub fn expect_many(&mut self, ExpectPasses { passes, reply }: ExpectPasses) {
        let batch = Rc::new(RefCell::new(Batch {
            ends: passes.iter().map(|pass| missing(*pass)).collect(),
            missing: passes.len(),
            reply: Some(reply),
        }));
        for (index, pass) in passes.into_iter().enumerate() {
            self.put(pass, Waiter::Many(Rc::clone(&batch), index));
        }
    }

    fn put(&mut self, pass: PassId, waiter: Waiter) {
        let place = pass.slot as usize;
        if place >= self.places.len() {
            self.places.resize_with(place + 1, Vec::new);
        }
        self.places[place].push((pass.generation, waiter));
    }

    fn take(&mut self, pass: PassId) -> Option<Waiter> {
        let place = self.places.get_mut(pass.slot as usize)?;
        let at = place.iter().position(|(generation, _)| *generation == pass.generation)?;
        Some(place.swap_remove(at).1)
    }

    /// Delivers a completion. Returns whether a caller was registered for the pass.
    pub fn ended(&mut self, end: Completion<'static>) -> bool {
        match self.take(end.pass) {
            None => false,
            Some(Waiter::One(reply)) => {
                // The caller may have given up.
                drop(reply.send(end));
                true
            }
            Some(Waiter::Many(batch, index)) => {
                let mut batch = batch.borrow_mut();
                batch.ends[index] = end;
                batch.missing -= 1;
                if batch.missing == 0
                    && let Some(reply) = batch.reply.take()
                {
                    // The caller may have given up.
                    drop(reply.send(std::mem::take(&mut batch.ends)));
                }
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass(slot: u32, generation: u64) -> PassId {
        PassId { slot, generation }
    }

    fn end(pass: PassId) -> Completion<'static> {
        Completion { pass, tag: 7, attempt: 0, outcome: PassOutcome::Poisoned }
    }

    #[test]
    fn a_batch_is_answered_once_in_its_own_order() {
        let mut awaits = PassAwaits::default();
        let (reply, mut answer) = oneshot::channel();
        let passes = vec![pass(5, 1), pass(0, 3), pass(2, 9)];
        awaits.expect_many(ExpectPasses { passes: passes.clone(), reply });
        for of in [2, 0] {
            assert!(awaits.ended(end(passes[of])));
            assert!(answer.try_recv().is_err());
        }
        assert!(awaits.ended(end(passes[1])));
        let told: Vec<_> = passes.iter().map(|pass| end(*pass)).collect();
        assert_eq!(answer.try_recv().unwrap(), told);
        assert!(!awaits.ended(end(passes[1])));
    }

    #[test]
    fn an_end_of_another_pass_of_the_slot_answers_nobody() {
        let mut awaits = PassAwaits::default();
        let (reply, mut answer) = oneshot::channel();
        awaits.expect_one(ExpectPass { pass: pass(1, 2), reply });
        assert!(!awaits.ended(end(pass(1, 1))));
        assert!(answer.try_recv().is_err());
        assert!(awaits.ended(end(pass(1, 2))));
        assert_eq!(answer.try_recv().unwrap().pass, pass(1, 2));
    }

    /// The client frees a slot before it delivers the completion.
    #[test]
    fn the_next_pass_of_a_slot_may_be_expected_before_the_end_of_the_last_is_told() {
        let mut awaits = PassAwaits::default();
        let (reply, mut first) = oneshot::channel();
        awaits.expect_one(ExpectPass { pass: pass(1, 1), reply });
        let (reply, mut second) = oneshot::channel();
        awaits.expect_one(ExpectPass { pass: pass(1, 2), reply });
        assert!(awaits.ended(end(pass(1, 1))));
        assert_eq!(first.try_recv().unwrap().pass, pass(1, 1));
        assert!(awaits.ended(end(pass(1, 2))));
        assert_eq!(second.try_recv().unwrap().pass, pass(1, 2));
    }
}
