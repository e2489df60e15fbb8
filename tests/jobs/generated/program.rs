//! Generates the programs of flows, and computes their effects without ever suspending them.

use fastrand::Rng;
use serde::{Deserialize, Serialize};

/// The number of an operation in its family, from which it derives the names of its steps.
pub(super) type Label = u32;

/// The number of signal names. A job waits for each at most once, so that every signal has one reader.
pub(super) const SIGNALS: usize = 3;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Program {
    pub(super) ops: Vec<(Label, Op)>,
    /// Whether the job ends with a business failure.
    pub(super) fails: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Op {
    /// A step that yields this often before its effect.
    Step(u8),
    /// A step that fails the attempt once. Its error is passed on unchanged, quoted or replaced.
    Flaky(u8),
    /// A step that fails until the handler has used a fallback.
    Declined,
    /// A step that a loop tries three times under one name, with a sleep between the tries.
    Loop,
    /// A step after an await that is not a step, beside a sleep.
    Fetch,
    Sleep(u64),
    /// A wait for a signal that is sent at a time, or else times out.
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
    Nested(Vec<(Label, Op)>),
    Join(Join, Vec<Vec<(Label, Op)>>),
    Child {
        program: Program,
        is_awaited: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Join {
    All,
    Try,
    Unordered,
}

/// Which operations a family may have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mix {
    /// No attempt fails, so the time of each effect is known.
    Smooth,
    /// Attempts fail, and the root has mistakes.
    Faulty,
    /// Any job dies in an outage, and none has compensations.
    Outages,
    /// Jobs are cancelled, and children are not always awaited. The effects cannot be predicted.
    Unruly,
}

pub(super) struct Generator {
    rng: Rng,
    mix: Mix,
    labels: Label,
}

/// The position of an operation.
#[derive(Clone, Copy)]
struct Place {
    depth: u32,
    may_break: bool,
    /// Whether a join depends on the order of its branches, which an await outside steps can change.
    is_joined: bool,
}

impl Generator {
    pub(super) fn program(seed: u64, mix: Mix) -> Program {
        let mut it = Self { rng: Rng::with_seed(seed), mix, labels: 0 };
        let fails = it.rng.u8(..4) < if mix == Mix::Unruly { 3 } else { 1 };
        let may_break = matches!(mix, Mix::Faulty | Mix::Outages);
        Program { ops: it.ops(Place { depth: 0, may_break, is_joined: false }, &mut 0), fails }
    }

    fn ops(&mut self, place: Place, signals: &mut usize) -> Vec<(Label, Op)> {
        let count = self.rng.usize(1..=if place.depth == 0 { 6 } else { 3 });
        let labelled = |_| {
            self.labels += 1;
            (self.labels, self.op(place, signals))
        };
        (0..count).map(labelled).collect()
    }

    fn op(&mut self, place: Place, signals: &mut usize) -> Op {
        let (inner, mix) = (Place { depth: place.depth + 1, ..place }, self.mix);
        match self.rng.u8(..if place.depth < 3 { 20 } else { 14 }) {
            0 if mix != Mix::Smooth => Op::Flaky(self.rng.u8(..3)),
            1 | 2 => Op::Declined,
            3 => Op::Loop,
            4 if !place.is_joined => Op::Fetch,
            5 | 6 => Op::Sleep(self.rng.u64(1..4)),
            7 | 8 if *signals < SIGNALS => {
                *signals += 1;
                let at = (self.rng.u8(..4) > 0).then(|| self.rng.u64(..6));
                let is_malformed_first = at.is_some() && place.may_break && self.rng.u8(..3) == 0;
                Op::Receive { name: *signals - 1, at, is_malformed_first }
            }
            9 => Op::Race,
            10 if mix != Mix::Outages => Op::Compensate,
            11 if mix != Mix::Outages => Op::WithUndo,
            12 if place.may_break => Op::Broken { panics: mix == Mix::Faulty || self.rng.bool() },
            12 if mix == Mix::Unruly && !place.is_joined => Op::Cancel,
            14 => Op::Nested(self.ops(inner, signals)),
            15..=17 => {
                let join = match self.rng.u8(..24) {
                    0 => Join::Unordered,
                    1..12 => Join::All,
                    _ => Join::Try,
                };
                let inner = Place { is_joined: true, ..inner };
                Op::Join(join, (0..self.rng.u8(2..4)).map(|_| self.ops(inner, signals)).collect())
            }
            18 | 19 => {
                let fails = self.rng.u8(..3) == 0;
                let may_break = place.may_break && mix == Mix::Outages && !fails;
                let ops = self.ops(Place { may_break, is_joined: false, ..inner }, &mut 0);
                let is_awaited = mix != Mix::Unruly || self.rng.bool();
                Op::Child { program: Program { ops, fails }, is_awaited }
            }
            _ => Op::Step(self.rng.u8(..3)),
        }
    }
}

/// The effects of a family, each with its time.
#[derive(Default)]
pub(super) struct Reference(Vec<(String, u64)>);

impl Reference {
    pub(super) fn effects(program: &Program) -> Vec<(String, u64)> {
        let mut reference = Self::default();
        reference.job(program, 0);
        reference.0.sort();
        reference.0
    }

    fn job(&mut self, program: &Program, now: u64) -> u64 {
        let mut undos = Vec::new();
        let now = self.ops(&program.ops, now, &mut undos);
        self.0.extend(undos.iter().filter(|_| program.fails).map(|it| (format!("undo {it}"), now)));
        now
    }

    /// Returns the time at which `ops` are done.
    fn ops(&mut self, ops: &[(Label, Op)], mut now: u64, undos: &mut Vec<Label>) -> u64 {
        for (label, op) in ops {
            let (effect, at) = match op {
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
            self.0.push((format!("{effect} {label}"), at));
            now = at + u64::from(matches!(op, Op::Fetch));
        }
        now
    }
}
