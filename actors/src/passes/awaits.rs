//! Tracks which callers wait for which passes, and delivers each completion to its caller.

use std::cell::RefCell;
use std::rc::Rc;

use meshwork_protocol::passes::PassId;
use tokio::sync::oneshot;

use super::client::pass::{Completion, PassOutcome};
use super::messages::{ExpectPass, ExpectPasses};

/// The callers that await the passes of one client.
///
/// A slot may be reused before the completion of its previous pass arrives here, so waiters are
/// keyed by pass and not just by slot. The number of waiters is at most the capacity of
/// `PassSubmitter`'s mailbox plus the number of the client's slots.
#[derive(Default)]
pub struct PassAwaits {
    /// The waiters, indexed by slot, each with the generation of its pass.
    by_slot: Vec<Vec<(u64, PassWaiter)>>,
}

enum PassWaiter {
    One(oneshot::Sender<Completion<'static>>),
    Many(Rc<RefCell<AwaitedBatch>>, usize),
}

struct AwaitedBatch {
    /// One completion per pass. Unfinished passes have a `Cancelled` placeholder.
    completions: Vec<Completion<'static>>,
    missing: usize,
    reply: Option<oneshot::Sender<Vec<Completion<'static>>>>,
}

fn missing(pass: PassId) -> Completion<'static> {
    Completion { pass, tag: 0, attempt: 0, outcome: PassOutcome::Cancelled }
}

impl PassAwaits {
    /// Registers a caller that awaits one pass.
    pub fn expect_one(&mut self, ExpectPass { pass, reply }: ExpectPass) {
        self.put(pass, PassWaiter::One(reply));
    }

    /// Registers a caller that awaits a batch of passes.
    pub fn expect_many(&mut self, ExpectPasses { passes, reply }: ExpectPasses) {
        let batch = Rc::new(RefCell::new(AwaitedBatch {
            completions: passes.iter().map(|pass| missing(*pass)).collect(),
            missing: passes.len(),
            reply: Some(reply),
        }));
        for (index, pass) in passes.into_iter().enumerate() {
            self.put(pass, PassWaiter::Many(Rc::clone(&batch), index));
        }
    }

    fn put(&mut self, pass: PassId, waiter: PassWaiter) {
        let slot = pass.slot as usize;
        if slot >= self.by_slot.len() {
            self.by_slot.resize_with(slot + 1, Vec::new);
        }
        self.by_slot[slot].push((pass.generation, waiter));
    }

    fn take(&mut self, pass: PassId) -> Option<PassWaiter> {
        let slot = self.by_slot.get_mut(pass.slot as usize)?;
        let at = slot.iter().position(|(generation, _)| *generation == pass.generation)?;
        Some(slot.swap_remove(at).1)
    }

    /// Delivers a completion. Returns whether a caller was registered for the pass.
    pub fn deliver(&mut self, end: Completion<'static>) -> bool {
        match self.take(end.pass) {
            None => false,
            Some(PassWaiter::One(reply)) => {
                // The caller may have given up.
                drop(reply.send(end));
                true
            }
            Some(PassWaiter::Many(batch, index)) => {
                let mut batch = batch.borrow_mut();
                batch.completions[index] = end;
                batch.missing -= 1;
                if batch.missing == 0
                    && let Some(reply) = batch.reply.take()
                {
                    // The caller may have given up.
                    drop(reply.send(std::mem::take(&mut batch.completions)));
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
    fn batch_gets_one_reply_with_its_completions_in_submission_order() {
        let mut awaits = PassAwaits::default();
        let (reply, mut answer) = oneshot::channel();
        let passes = vec![pass(5, 1), pass(0, 3), pass(2, 9)];
        awaits.expect_many(ExpectPasses { passes: passes.clone(), reply });
        for of in [2, 0] {
            assert!(awaits.deliver(end(passes[of])));
            assert!(answer.try_recv().is_err());
        }
        assert!(awaits.deliver(end(passes[1])));
        let told: Vec<_> = passes.iter().map(|pass| end(*pass)).collect();
        assert_eq!(answer.try_recv().unwrap(), told);
        assert!(!awaits.deliver(end(passes[1])));
    }

    #[test]
    fn completion_of_another_generation_is_not_delivered() {
        let mut awaits = PassAwaits::default();
        let (reply, mut answer) = oneshot::channel();
        awaits.expect_one(ExpectPass { pass: pass(1, 2), reply });
        assert!(!awaits.deliver(end(pass(1, 1))));
        assert!(answer.try_recv().is_err());
        assert!(awaits.deliver(end(pass(1, 2))));
        assert_eq!(answer.try_recv().unwrap().pass, pass(1, 2));
    }

    /// The client frees a slot before it delivers the completion.
    #[test]
    fn reused_slot_can_be_awaited_before_previous_completion_arrives() {
        let mut awaits = PassAwaits::default();
        let (reply, mut first) = oneshot::channel();
        awaits.expect_one(ExpectPass { pass: pass(1, 1), reply });
        let (reply, mut second) = oneshot::channel();
        awaits.expect_one(ExpectPass { pass: pass(1, 2), reply });
        assert!(awaits.deliver(end(pass(1, 1))));
        assert_eq!(first.try_recv().unwrap().pass, pass(1, 1));
        assert!(awaits.deliver(end(pass(1, 2))));
        assert_eq!(second.try_recv().unwrap().pass, pass(1, 2));
    }
}
