//! The scripts of simulated flows.

use fastrand::Rng;

use crate::sim::jobs::attempt_script::AttemptAction;

/// The timeout of each wait for the signal `go`.
pub(super) const TIMEOUT_MS: u64 = 700;

/// A script's depth is its seed modulo this number. The depth limits how many further levels of
/// child flows and continued runs the script can start.
const DEPTHS: u32 = 3;

/// A sequence of named steps.
pub(super) type ScriptBranch = Vec<(String, ScriptOp)>;

pub(super) enum ScriptOp {
    /// Works for this many milliseconds.
    Work(u64),
    /// Fails with an error that the handler catches.
    Declined,
    /// Fails its first two tries.
    Flaky,
    /// Panics during the job's first few claims, like a bug that is fixed later.
    Mistake,
    Sleep(u64),
    /// Waits for the signal `go`. A timeout fails the flow if the signal is required.
    Receive {
        is_required: bool,
    },
    Compensate(AttemptAction),
    Start(Vec<AttemptAction>),
    /// Waits for the children that the named step has started.
    Await(String),
}

pub(super) enum ScriptEnding {
    Succeed,
    Fail,
    Continue(AttemptAction),
}

/// One run of a flow.
pub(super) struct Script {
    /// The stages of the run, in order. The branches of a stage run concurrently, and are joined
    /// before the next stage.
    pub(super) joins: Vec<Vec<ScriptBranch>>,
    pub(super) ending: ScriptEnding,
}

impl Script {
    /// Returns the script for `act`, or `None` if `act` is not a flow.
    pub(super) fn of(act: AttemptAction) -> Option<Self> {
        match act {
            AttemptAction::Flow => Some(Self::fixed()),
            AttemptAction::Script(seed) => Some(
                Generator { rng: Rng::with_seed(seed.into()), depth: seed % DEPTHS, names: 0 }
                    .script(),
            ),
            _ => None,
        }
    }

    fn fixed() -> Self {
        let steps = [
            ("outer", ScriptOp::Compensate(AttemptAction::Succeed)),
            ("optional", ScriptOp::Receive { is_required: false }),
            ("inner", ScriptOp::Compensate(AttemptAction::Retry)),
            (
                "parts",
                ScriptOp::Start(vec![
                    AttemptAction::Succeed,
                    AttemptAction::Retry,
                    AttemptAction::Fail,
                ]),
            ),
            ("required", ScriptOp::Receive { is_required: true }),
            ("done", ScriptOp::Await("parts".into())),
        ];
        Self {
            joins: vec![vec![steps.map(|(name, op)| (name.into(), op)).into()]],
            ending: ScriptEnding::Succeed,
        }
    }
}

struct Generator {
    rng: Rng,
    depth: u32,
    names: u32,
}

impl Generator {
    fn script(mut self) -> Script {
        let count = self.rng.u8(1..4);
        let join = |_| (0..self.rng.u8(1..4)).map(|_| self.branch()).collect();
        let joins = (0..count).map(join).collect();
        let ending = match (self.rng.u8(..4), self.successor()) {
            (0, _) => ScriptEnding::Fail,
            (1 | 2, Some(next)) => ScriptEnding::Continue(next),
            _ => ScriptEnding::Succeed,
        };
        Script { joins, ending }
    }

    fn successor(&mut self) -> Option<AttemptAction> {
        Some(AttemptAction::Script(self.rng.u32(..1 << 24) * DEPTHS + self.depth.checked_sub(1)?))
    }

    fn branch(&mut self) -> ScriptBranch {
        let mut steps = Vec::new();
        for _ in 0..self.rng.u8(1..4) {
            self.names += 1;
            let name = self.names.to_string();
            let (op, next) = match self.rng.u8(..24) {
                0 => (ScriptOp::Flaky, None),
                1 => (ScriptOp::Mistake, None),
                2..=4 => (ScriptOp::Declined, Some(ScriptOp::Work(1))),
                5..=7 => (ScriptOp::Sleep(self.rng.u64(1..300)), None),
                8..=11 => (ScriptOp::Receive { is_required: false }, None),
                12 => (ScriptOp::Compensate(AttemptAction::Succeed), Some(ScriptOp::Mistake)),
                13 | 14 => (ScriptOp::Compensate(AttemptAction::Succeed), None),
                15..=17 => {
                    let child = self
                        .successor()
                        .filter(|_| self.rng.bool())
                        .unwrap_or(AttemptAction::Succeed);
                    (
                        ScriptOp::Start(vec![child]),
                        (self.rng.u8(..4) > 0).then(|| ScriptOp::Await(name.clone())),
                    )
                }
                _ => (ScriptOp::Work(self.rng.u64(..20)), None),
            };
            steps.push((name.clone(), op));
            steps.extend(next.map(|op| (format!("after {name}"), op)));
        }
        steps
    }
}
