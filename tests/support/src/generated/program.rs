//! Generates random programs for flows to run.

use fastrand::Rng;
use serde::{Deserialize, Serialize};

/// The number of an operation within its family. Step names are derived from it.
pub type Label = u32;

/// The number of signal names. A job waits for each name at most once, so that exactly one wait can
/// receive each signal.
pub const SIGNALS: usize = 3;

/// The number of signals that each flow of [`Mix::Racing`] is sent.
pub const NUMBERS: u32 = 4;

/// The number of tries of an [`Op::Tried`].
pub const ATTEMPTS: u32 = 3;

pub type Ops = Vec<(Label, Op)>;

/// The offset added to the labels of effects that a rewind repeats.
pub const REWOUND: Label = 10_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Program {
    pub ops: Ops,
    /// Whether the job deliberately ends with the permanent error `BUSINESS_FAILURE`.
    pub fails: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Op {
    /// A step that yields the given number of times before its effect.
    Step(u8),
    /// A step whose first try fails.
    Flaky,
    /// A step that fails until the handler has used a fallback.
    Declined,
    /// A step that succeeds in its third try, with a backoff of one tick.
    Loop,
    /// A plain await followed by a step, running concurrently with a sleep.
    Fetch,
    Sleep(u64),
    /// A wait for a signal that is sent at time `at`. If `at` is `None`, the wait times out.
    Receive {
        name: usize,
        at: Option<u64>,
        is_malformed_first: bool,
    },
    /// A step that wins a `select!` against a sleep.
    Race,
    Compensate,
    WithUndo,
    /// A panic or a permanent error, until an operator repairs it and retries the family.
    Broken {
        panics: bool,
    },
    /// A step during which the job is cancelled.
    Cancel,
    /// A call of `continue_with`, which leaves the job's remaining operations to its next run.
    Continue,
    /// A step with a wrong result, followed by `ops`. The job then panics or sleeps until it is
    /// rewound to that step.
    Rewound {
        ops: Ops,
        panics: bool,
    },
    Join(Join, Vec<Ops>),
    Child {
        program: Program,
        is_awaited: bool,
    },
    /// A step whose tries are recorded in the ledger.
    Tried {
        work: Work,
        has_undo: bool,
    },
    /// A wait for any of the flow's [`NUMBERS`] signals.
    Take,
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

/// The behaviour of a step's tries.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Work {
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Join {
    All,
    Try,
    Unordered,
}

/// Which operations a family may have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mix {
    /// No step fails by chance, so the time of each effect is known.
    Smooth,
    /// Tries can fail, and the root flow can have bugs.
    Faulty,
    /// Any job can die in an outage, and no job has compensations.
    Outages,
    /// Jobs are cancelled, and children are not always awaited. The effects cannot be predicted.
    Unruly,
    /// Branches race and drop each other. The effects cannot be predicted, so the ledger checks the
    /// rules of flows instead.
    Racing,
}

pub struct Generator {
    rng: Rng,
    mix: Mix,
    labels: Label,
}

/// The position at which an operation is nested in its program. The position restricts which
/// operations can be generated.
#[derive(Clone, Copy)]
struct OpPosition {
    depth: u32,
    may_break: bool,
    /// Whether a retry would repeat a step that fails here. It would not inside a join, even of an
    /// ancestor, because another branch can begin a step after the failure.
    is_retriable: bool,
    /// Whether the operation is in a branch of a join. If so, the operation must not await anything
    /// outside a step, because such an await could change the order in which the branches finish.
    is_joined: bool,
}

impl Generator {
    pub fn program(seed: u64, mix: Mix) -> Program {
        let mut it = Self { rng: Rng::with_seed(seed), mix, labels: 0 };
        if mix == Mix::Racing {
            return Program { ops: vec![(0, Op::Collect(it.racing_ops(2, 3)))], fails: true };
        }
        let fails = it.rng.u8(..4) < if mix == Mix::Unruly { 3 } else { 1 };
        let may_break = matches!(mix, Mix::Faulty | Mix::Outages);
        let mut ops = it
            .ops(OpPosition { depth: 0, may_break, is_retriable: true, is_joined: false }, &mut 0);
        if mix != Mix::Unruly && it.rng.u8(..4) == 0 {
            let first = it.rng.usize(..ops.len());
            let repeated = ops.drain(first..=it.rng.usize(first..ops.len())).collect();
            ops.insert(
                first,
                (0, Op::Rewound { ops: repeated, panics: may_break && it.rng.bool() }),
            );
        }
        it.add_runs(&mut ops);
        Program { ops, fails }
    }

    /// Inserts `Op::Continue` at random positions, to split some of a family's jobs into several
    /// runs.
    fn add_runs(&mut self, ops: &mut Ops) {
        for (_, op) in ops.iter_mut() {
            if let Op::Child { program, .. } = op {
                self.add_runs(&mut program.ops);
            }
        }
        // In `Mix::Unruly`, continue only before the first child, because unwinding a family does
        // not undo the children of earlier runs.
        let has_child = |(_, op): &(_, Op)| matches!(op, Op::Child { .. } | Op::Join(..));
        let last = ops.iter().position(has_child).filter(|_| self.mix == Mix::Unruly);
        while self.rng.u8(..3) == 0 {
            ops.insert(self.rng.usize(..=last.unwrap_or(ops.len())), (0, Op::Continue));
        }
    }

    fn ops(&mut self, position: OpPosition, signals: &mut usize) -> Ops {
        let count = self.rng.usize(1..=if position.depth == 0 { 6 } else { 3 });
        let labelled = |_| {
            self.labels += 1;
            (self.labels, self.op(position, signals))
        };
        (0..count).map(labelled).collect()
    }

    fn op(&mut self, position: OpPosition, signals: &mut usize) -> Op {
        let (inner, mix) = (OpPosition { depth: position.depth + 1, ..position }, self.mix);
        match self.rng.u8(..if position.depth < 3 { 20 } else { 14 }) {
            0 if mix != Mix::Smooth => Op::Flaky,
            1 | 2 => Op::Declined,
            3 => Op::Loop,
            4 if !position.is_joined => Op::Fetch,
            5 | 6 => Op::Sleep(self.rng.u64(1..4)),
            7 | 8 if *signals < SIGNALS => {
                *signals += 1;
                let at = (self.rng.u8(..4) > 0).then(|| self.rng.u64(..6));
                let is_malformed_first =
                    at.is_some() && position.may_break && self.rng.u8(..3) == 0;
                Op::Receive { name: *signals - 1, at, is_malformed_first }
            }
            9 => Op::Race,
            10 if mix != Mix::Outages => Op::Compensate,
            11 if mix != Mix::Outages => Op::WithUndo,
            12 if position.may_break => Op::Broken {
                panics: mix == Mix::Faulty || !position.is_retriable || self.rng.bool(),
            },
            12 if mix == Mix::Unruly && !position.is_joined => Op::Cancel,
            14..=17 => {
                let join = match self.rng.u8(..24) {
                    0 => Join::Unordered,
                    1..12 => Join::All,
                    _ => Join::Try,
                };
                let inner = OpPosition { is_joined: true, is_retriable: false, ..inner };
                Op::Join(join, (0..self.rng.u8(2..4)).map(|_| self.ops(inner, signals)).collect())
            }
            18 | 19 => {
                let fails = self.rng.u8(..3) == 0;
                let may_break = position.may_break && mix == Mix::Outages && !fails;
                let ops = self.ops(OpPosition { may_break, is_joined: false, ..inner }, &mut 0);
                let is_awaited = mix != Mix::Unruly || self.rng.bool();
                Op::Child { program: Program { ops, fails }, is_awaited }
            }
            _ => Op::Step(self.rng.u8(..3)),
        }
    }

    fn racing_ops(&mut self, depth: u32, count: usize) -> Ops {
        let op = |_| {
            self.labels += 1;
            (self.labels, self.racing_op(depth))
        };
        (0..count).map(op).collect()
    }

    fn branch(&mut self, depth: u32) -> Ops {
        let count = self.rng.usize(1..3);
        self.racing_ops(depth - 1, count)
    }

    fn racing_op(&mut self, depth: u32) -> Op {
        match self.rng.u8(..if depth == 0 { 9 } else { 18 }) {
            0..3 => Op::Tried { work: self.work(), has_undo: false },
            3 | 4 => Op::Tried { work: self.work(), has_undo: true },
            5 => Op::Sleep(self.rng.u64(..3)),
            6 | 7 => Op::Take,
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
