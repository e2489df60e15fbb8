//! The programs of generated declared flows.

use fastrand::Rng;

pub(super) type Label = u32;
pub(super) type Ops = Vec<(Label, Op)>;

/// The number of signals that each flow is sent.
pub(super) const SIGNALS: u32 = 4;
pub(super) const ATTEMPTS: u32 = 3;

/// The behaviour of a step's tries.
#[derive(Clone, Copy, Debug)]
pub(super) enum Work {
    /// Each try takes `ms`, and the first `failures` of them fail.
    Flaky { ms: u64, failures: u32 },
    /// Fails permanently.
    Refused,
    /// The first try exceeds the step's timeout.
    HangsOnce,
}

impl Work {
    pub(super) fn succeeds(self) -> bool {
        !matches!(self, Self::Refused | Self::Flaky { failures: ATTEMPTS.., .. })
    }
}

#[derive(Debug)]
pub(super) enum Op {
    Step(Work),
    WithUndo(Work),
    Sleep(u32),
    Receive,
    Call,
    TryJoin(Ops, Ops),
    Select(Ops, Ops),
    /// Races the operations against a sleep with `select!`, and fails if the sleep wins.
    Timeout(Ops),
    /// Runs two branches at a time with `buffer_unordered`, until one fails.
    Unordered(Vec<Ops>),
    /// Runs two branches at a time with `buffered`, and runs a step after each branch finishes. The
    /// other branch is not polled during that step.
    Buffered(Vec<Ops>),
    /// Catches an error, runs a step that stands for a refund, and returns the error.
    UndoByHand(Ops),
    /// Runs all operations, and then returns their errors as one.
    Collect(Ops),
}

pub(super) fn program(seed: u64) -> (Label, Op) {
    (0, Op::Collect(Generator { rng: Rng::with_seed(seed), labels: 0 }.ops(2, 3)))
}

struct Generator {
    rng: Rng,
    labels: Label,
}

impl Generator {
    fn ops(&mut self, depth: u32, count: usize) -> Ops {
        let op = |_| {
            self.labels += 1;
            (self.labels, self.op(depth))
        };
        (0..count).map(op).collect()
    }

    fn branch(&mut self, depth: u32) -> Ops {
        let count = self.rng.usize(1..3);
        self.ops(depth - 1, count)
    }

    fn op(&mut self, depth: u32) -> Op {
        match self.rng.u8(..if depth == 0 { 9 } else { 18 }) {
            0..3 => Op::Step(self.work()),
            3 | 4 => Op::WithUndo(self.work()),
            5 => Op::Sleep(self.rng.u32(..3)),
            6 | 7 => Op::Receive,
            8 => Op::Call,
            9 | 10 => Op::TryJoin(self.branch(depth), self.branch(depth)),
            11 | 12 => Op::Select(self.branch(depth), self.branch(depth)),
            13 => Op::Timeout(self.branch(depth)),
            14 => Op::Unordered((0..3).map(|_| self.branch(depth)).collect()),
            15 => Op::Buffered((0..3).map(|_| self.branch(depth)).collect()),
            16 => Op::UndoByHand(self.branch(depth)),
            _ => Op::Collect(self.branch(depth)),
        }
    }

    fn work(&mut self) -> Work {
        match self.rng.u8(..10) {
            0 | 1 => Work::Refused,
            2 => Work::HangsOnce,
            3..6 => Work::Flaky { ms: self.rng.u64(..3), failures: self.rng.u32(1..=ATTEMPTS) },
            _ => Work::Flaky { ms: self.rng.u64(..6), failures: 0 },
        }
    }
}
