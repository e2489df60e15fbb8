//! Runs a generated program through `JobContext`, as an application would write it.
#![allow(deprecated, reason = "tests the released steps of `JobContext`")]

use std::cell::RefCell;
use std::time::Duration;

use futures_util::future::{join_all, try_join, try_join_all};
use futures_util::stream::{FuturesUnordered, TryStreamExt};
use meshwork::prelude::*;
use meshwork::{MeshBuilder, SendSignal, Signal};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::program::{Join, Label, Op, Program, REWOUND, SIGNALS};
use super::world::{BUSINESS_FAILURE, QUOTE, World};

#[derive(Serialize, Deserialize)]
pub struct Flow {
    pub seed: u64,
    pub path: Vec<Label>,
    pub program: Program,
    /// The offset added to the labels of effects: [`REWOUND`] if this child flow replaces a child
    /// that a rewind discarded, and otherwise 0.
    pub offset: Label,
}

impl Job for Flow {
    const NAME: &'static str = "flow";
    type Output = ();
}

/// A job that does nothing but record one effect in the `World`.
#[derive(Serialize, Deserialize)]
pub struct Record(pub u64, pub Vec<Label>, pub String);

impl Job for Record {
    const NAME: &'static str = "record";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
struct Go<T, const N: usize>(T);

impl<T: Serialize + DeserializeOwned + 'static, const N: usize> Signal for Go<T, N> {
    const NAME: &'static str = {
        let names: [&str; SIGNALS] = ["a", "b", "c"];
        names[N]
    };
}

pub fn node(world: &World) -> MeshBuilder {
    let flow = async |flow: Flow, cx: JobContext, world: Data<World>| {
        world.family(flow.seed, |it| it.jobs.insert(flow.path.clone(), cx.id()));
        // Prune between a child's completion and the replay that reads its outcome.
        if fastrand::Rng::with_seed((flow.seed << 32) ^ cx.fencing_token()).bool() {
            world.prune_during(flow.seed).await?;
        }
        Run { flow: &flow, cx, world: &world, offset: flow.offset }.ops(&flow.program.ops).await?;
        world.prune_during(flow.seed).await?;
        if flow.program.fails { Err(JobError::permanent(BUSINESS_FAILURE)) } else { Ok(()) }
    };
    let record = async |Record(seed, path, name), world: Data<World>| {
        world.record(seed, &path, name);
        Ok(())
    };
    let options = JobOptions::new().max_attempts(20);
    Mesh::builder("a").data(world.clone()).job_with(flow, options).job(record)
}

fn at_once(error: impl std::fmt::Display) -> JobError {
    JobError::retry_after(Duration::ZERO, error.to_string())
}

struct Run<'a> {
    flow: &'a Flow,
    cx: JobContext,
    world: &'a World,
    /// The offset added to the labels of effects. Step names do not include it.
    offset: Label,
}

impl Run<'_> {
    async fn ops(&self, ops: &[(Label, Op)]) -> Result<(), JobError> {
        for (label, op) in ops {
            Box::pin(self.op(*label, op)).await?;
        }
        Ok(())
    }

    async fn effect(&self, what: &str, label: Label) -> Result<(), JobError> {
        let label = label + self.offset;
        self.world.record(self.flow.seed, &self.flow.path, format!("{what} {label}"));
        Ok(())
    }

    async fn step(&self, what: &str, label: Label) -> Result<(), JobError> {
        self.cx.step(&format!("{what} {label}"), self.effect(what, label)).await
    }

    /// Returns whether to inject the fault at `label`. Only the first call for each label returns
    /// `true`.
    fn trips(&self, label: Label, needs_retry: bool) -> bool {
        self.world.family(self.flow.seed, |family| {
            family.needs_retry |= needs_retry;
            family.tripped.insert(label + self.offset)
        })
    }

    fn has_happened(&self, effect: &str) -> bool {
        self.world.family(self.flow.seed, |it| it.effects.iter().any(|it| it.name == effect))
    }

    async fn op(&self, label: Label, op: &Op) -> Result<(), JobError> {
        let (cx, name, tick) = (&self.cx, &label.to_string(), self.world.tick);
        let own = label + self.offset;
        let undo = Record(self.flow.seed, self.flow.path.clone(), format!("undo {own}"));
        let (done, undo) = (self.effect("done", label), Enqueue::new(&undo));
        match op {
            Op::Step(yields) => {
                let work = async {
                    for _ in 0..*yields {
                        tokio::task::yield_now().await;
                    }
                    done.await
                };
                return cx.step(name, work).await;
            }
            Op::Flaky(style) => {
                let work = async {
                    if self.trips(label, false) { Err(at_once("unavailable")) } else { done.await }
                };
                return cx.step(name, work).await.map_err(|error| match style {
                    0 => error,
                    1 => at_once(format!("while working: {error}")),
                    _ => at_once("try later"),
                });
            }
            Op::Declined => {
                let card = async {
                    if !self.has_happened(&format!("wallet {own}")) {
                        return Err(at_once("unavailable"));
                    }
                    self.effect("card", label).await
                };
                let is_paid = cx.step(name, card).await.is_ok();
                return if is_paid { Ok(()) } else { self.step("wallet", label).await };
            }
            Op::Loop => {
                for nth in 0..3 {
                    let work = async move { if nth < 2 { Err(at_once("busy")) } else { Ok(nth) } };
                    match cx.step(name, work).await {
                        Ok(stored) if stored == nth => break,
                        Ok(_) => return self.step("early result", label).await,
                        Err(_) => cx.sleep(&format!("{label} {nth}"), tick).await?,
                    }
                }
            }
            Op::Fetch => {
                let fetch = async {
                    tokio::time::sleep(Duration::from_millis(2)).await;
                    self.step("done", label).await
                };
                return try_join(cx.sleep(name, tick), fetch).await.map(drop);
            }
            Op::Sleep(ticks) => cx.sleep(name, tick * *ticks as u32).await?,
            &Op::Receive { name, at, is_malformed_first } => {
                return match name {
                    0 => self.receive::<0>(label, at, is_malformed_first).await,
                    1 => self.receive::<1>(label, at, is_malformed_first).await,
                    _ => self.receive::<2>(label, at, is_malformed_first).await,
                };
            }
            Op::Race => {
                let limit = format!("limit {label}");
                let limit = cx.sleep(&limit, Duration::from_secs(86_400 * 365));
                return cx.race(name, self.step("done", label), limit).await;
            }
            Op::Compensate => cx.compensate(name, undo).await?,
            Op::WithUndo => return cx.step_with_undo(name, done, |()| undo).await,
            Op::Broken { panics } => {
                let work = async {
                    match self.trips(label, true) {
                        true if *panics => std::panic::resume_unwind(Box::new("a bug")),
                        true => Err(JobError::permanent("an outage")),
                        false => done.await,
                    }
                };
                return cx.step(name, work).await;
            }
            Op::Cancel => {
                let mesh = self.world.lock().mesh.clone().unwrap();
                let cancel =
                    async { Ok(mesh.cancel_all(vec![cx.id()]).await.map(|_| cx.fencing_token())?) };
                if cx.step(name, cancel).await? == cx.fencing_token() {
                    self.step("although cancelled", label).await?;
                }
            }
            Op::Continue => {
                let mut program = self.flow.program.clone();
                let done = program.ops.iter().position(|(_, op)| matches!(op, Op::Continue));
                program.ops.drain(..=done.unwrap());
                cx.continue_with(&Flow { program, path: self.flow.path.clone(), ..*self.flow })
                    .await?;
            }
            Op::Rewound { ops, panics } => self.rewound(label, ops, *panics).await?,
            Op::Nested(ops) => cx.step(name, self.ops(ops)).await?,
            Op::Join(join, branches) => {
                // The step's name includes the order in which the branches finished. If a replay
                // changed that order, the step would run again.
                let order = self.join(*join, branches).await?;
                return cx.step(&format!("{label} after {order:?}"), done).await;
            }
            Op::Child { program, is_awaited } => {
                let path = [&self.flow.path[..], &[own]].concat();
                let child = Flow {
                    seed: self.flow.seed,
                    path,
                    program: program.clone(),
                    offset: self.offset,
                };
                let child = cx.start_child(name, Enqueue::new(&child)).await?;
                if *is_awaited {
                    let outcome =
                        cx.outcome(&format!("outcome {label}"), &child).await?.into_result();
                    if program.fails && outcome.is_err() {
                        return self.step("fallback", label).await;
                    }
                    outcome.map_err(JobError::permanent)?;
                }
            }
        }
        self.step("done", label).await
    }

    async fn rewound(
        &self,
        label: Label,
        ops: &[(Label, Op)],
        panics: bool,
    ) -> Result<(), JobError> {
        let (cx, world) = (&self.cx, self.world);
        let is_fixed = world.family(self.flow.seed, |it| it.tripped.contains(&label));
        let offset = cx.step(QUOTE, async { Ok(if is_fixed { REWOUND } else { 0 }) }).await?;
        Run { cx: cx.clone(), offset, ..*self }.ops(ops).await?;
        if offset == REWOUND {
            return Ok(());
        }
        if self.trips(label, false) {
            world.lock().rewinds.insert(cx.id());
        }
        if panics {
            std::panic::resume_unwind(Box::new("a wrong quote"));
        }
        cx.sleep("until rewound", world.tick * 1_000_000).await
    }

    async fn receive<const N: usize>(
        &self,
        label: Label,
        at: Option<u64>,
        is_malformed_first: bool,
    ) -> Result<(), JobError> {
        if let Some(at) = at {
            let malformed = SendSignal::new(self.cx.id(), &Go::<_, N>(String::new()));
            let mut signals = Vec::from_iter(is_malformed_first.then_some(malformed));
            signals.push(SendSignal::new(self.cx.id(), &Go::<_, N>(label)));
            self.trips(label, is_malformed_first);
            self.world
                .lock()
                .signals
                .entry((self.flow.seed, label + self.flow.offset))
                .or_insert((at, signals));
        }
        let limit = self.world.tick * if at.is_some() { 1_000_000 } else { 2 };
        match self.cx.receive::<Go<Label, N>>(&label.to_string(), limit).await? {
            Some(Go(sent_to)) => self.step("received", sent_to).await,
            None => self.step("missed", label).await,
        }
    }

    /// Runs the branches, and returns the order in which they finished. Each attempt polls them in
    /// a different order.
    async fn join(
        &self,
        join: Join,
        branches: &[Vec<(Label, Op)>],
    ) -> Result<Vec<usize>, JobError> {
        let order = &RefCell::new(Vec::new());
        let mut branches: Vec<_> = branches.iter().enumerate().collect();
        fastrand::Rng::with_seed(self.flow.seed ^ self.cx.fencing_token()).shuffle(&mut branches);
        let branches = branches.into_iter().map(|(nth, ops)| async move {
            self.ops(ops).await.map(|()| order.borrow_mut().push(nth))
        });
        let _: Vec<()> = match join {
            Join::All => join_all(branches).await.into_iter().collect::<Result<_, _>>()?,
            Join::Try => try_join_all(branches).await?,
            Join::Unordered => branches.collect::<FuturesUnordered<_>>().try_collect().await?,
        };
        Ok(order.take())
    }
}
