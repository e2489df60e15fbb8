//! Predicts the effects of a program, with a model that never suspends or replays.

use super::program::{Label, Op, Program, REWOUND};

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
