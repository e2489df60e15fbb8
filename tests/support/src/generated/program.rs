//! Generates random programs for flows to run, and predicts their effects with a model that never
//! suspends or replays.

use fastrand::Rng;
use serde::{Deserialize, Serialize};

/// The number of an operation within its family. Step names are derived from it.
pub type Label = u32;

/// The number of signal names. A job waits for each name at most once, so that exactly one wait can
/// receive each signal.
pub const SIGNALS: usize = 3;

/// The offset added to the labels of effects that a rewind repeats.
pub const REWOUND: Label = 10_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Program {
    pub ops: Vec<(Label, Op)>,
    /// Whether the job deliberately ends with the permanent error `BUSINESS_FAILURE`.
    pub fails: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Op {
    /// A step that yields the given number of times before its effect.
    Step(u8),
    /// A step that fails the attempt once. The number selects whether the handler returns the
    /// step's error unchanged, quotes it or replaces it.
    Flaky(u8),
    /// A step that fails until the handler has used a fallback.
    Declined,
    /// A step that a loop tries three times under one name, with a sleep between the tries.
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
        ops: Vec<(Label, Op)>,
        panics: bool,
    },
    Nested(Vec<(Label, Op)>),
    Join(Join, Vec<Vec<(Label, Op)>>),
    Child {
        program: Program,
        is_awaited: bool,
    },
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
    /// No attempt fails, so the time of each effect is known.
    Smooth,
    /// Attempts can fail, and the root flow can have bugs.
    Faulty,
    /// Any job can die in an outage, and no job has compensations.
    Outages,
    /// Jobs are cancelled, and children are not always awaited. The effects cannot be predicted.
    Unruly,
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
    /// Whether the operation is in a branch of a join. If so, the operation must not await anything
    /// outside a step, because such an await could change the order in which the branches finish.
    is_joined: bool,
}

impl Generator {
    pub fn program(seed: u64, mix: Mix) -> Program {
        let mut it = Self { rng: Rng::with_seed(seed), mix, labels: 0 };
        let fails = it.rng.u8(..4) < if mix == Mix::Unruly { 3 } else { 1 };
        let may_break = matches!(mix, Mix::Faulty | Mix::Outages);
        let mut ops = it.ops(OpPosition { depth: 0, may_break, is_joined: false }, &mut 0);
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
    fn add_runs(&mut self, ops: &mut Vec<(Label, Op)>) {
        for (_, op) in ops.iter_mut() {
            if let Op::Child { program, .. } = op {
                self.add_runs(&mut program.ops);
            }
        }
        // In `Mix::Unruly`, continue only before the first child, because unwinding a family does
        // not undo the children of earlier runs.
        let has_child =
            |(_, op): &(_, Op)| matches!(op, Op::Child { .. } | Op::Nested(_) | Op::Join(..));
        let last = ops.iter().position(has_child).filter(|_| self.mix == Mix::Unruly);
        while self.rng.u8(..3) == 0 {
            ops.insert(self.rng.usize(..=last.unwrap_or(ops.len())), (0, Op::Continue));
        }
    }

    fn ops(&mut self, position: OpPosition, signals: &mut usize) -> Vec<(Label, Op)> {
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
            0 if mix != Mix::Smooth => Op::Flaky(self.rng.u8(..3)),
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
            12 if position.may_break => {
                Op::Broken { panics: mix == Mix::Faulty || self.rng.bool() }
            }
            12 if mix == Mix::Unruly && !position.is_joined => Op::Cancel,
            14 => Op::Nested(self.ops(inner, signals)),
            15..=17 => {
                let join = match self.rng.u8(..24) {
                    0 => Join::Unordered,
                    1..12 => Join::All,
                    _ => Join::Try,
                };
                let inner = OpPosition { is_joined: true, ..inner };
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
}

/// The model that predicts the effects of a family, each with its time.
#[derive(Default)]
pub struct Reference {
    effects: Vec<(String, u64)>,
    /// The offset added to each label.
    offset: Label,
}

impl Reference {
    pub fn effects(program: &Program) -> Vec<(String, u64)> {
        let mut reference = Self::default();
        reference.job(program, 0);
        reference.effects.sort();
        reference.effects
    }

    fn job(&mut self, program: &Program, now: u64) -> u64 {
        let mut undos = Vec::new();
        let now = self.ops(&program.ops, now, &mut undos);
        self.effects
            .extend(undos.iter().filter(|_| program.fails).map(|it| (format!("undo {it}"), now)));
        now
    }

    /// Returns the time at which `ops` are done.
    fn ops(&mut self, ops: &[(Label, Op)], mut now: u64, undos: &mut Vec<Label>) -> u64 {
        for (label, op) in ops {
            let label = label + self.offset;
            let (effect, at) = match op {
                Op::Continue => {
                    undos.clear();
                    continue;
                }
                Op::Rewound { ops, .. } => {
                    now = self.ops(ops, now, undos);
                    self.offset = REWOUND;
                    now = self.ops(ops, now, undos);
                    self.offset = 0;
                    ("done", now)
                }
                Op::Declined => ("wallet", now),
                Op::Loop => ("done", now + 2),
                Op::Sleep(ticks) => ("done", now + ticks),
                Op::Receive { at: Some(at), .. } => ("received", now.max(*at)),
                Op::Receive { at: None, .. } => ("missed", now + 2),
                Op::Nested(ops) => ("done", self.ops(ops, now, undos)),
                Op::Join(_, branches) => {
                    ("done", branches.iter().map(|it| self.ops(it, now, undos)).max().unwrap())
                }
                Op::Child { program, .. } => {
                    (if program.fails { "fallback" } else { "done" }, self.job(program, now))
                }
                _ => ("done", now),
            };
            undos.extend(matches!(op, Op::Compensate | Op::WithUndo).then_some(label));
            self.effects.push((format!("{effect} {label}"), at));
            now = at + u64::from(matches!(op, Op::Fetch));
        }
        now
    }
}
