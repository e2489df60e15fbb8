//! Runs a generated program through `FlowContext`, as an application would write it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join_all, try_join, try_join_all};
use futures_util::stream::{self, FuturesUnordered, StreamExt, TryStreamExt};
use meshwork::flows::Step;
use meshwork::prelude::*;
use meshwork::{MeshBuilder, SendSignal, Signal};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::ledger::View;
use super::program::{Join, Label, Mix, NUMBERS, Op, Program, REWOUND, SIGNALS, Work};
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

#[derive(Serialize, Deserialize)]
pub(super) struct Number(pub(super) u32);

impl Signal for Number {
    const NAME: &'static str = "number";
}

async fn flow(flow: Flow, cx: FlowContext, world: Data<World>) -> Result<(), JobError> {
    let start = world.family(flow.seed, |it| {
        it.jobs.insert(flow.path.clone(), cx.id());
        it.starts += 1;
        it.starts
    });
    let salt = (flow.seed << 32) ^ start;
    // Prune between a child's completion and the replay that reads its outcome.
    if fastrand::Rng::with_seed(salt).bool() {
        world.prune_during(flow.seed).await?;
    }
    let view = &RefCell::default();
    let run = Run { flow: &flow, cx: &cx, world: &world, view, salt, offset: flow.offset };
    let returned = run.ops(&flow.program.ops).await;
    if world.mix == Mix::Racing {
        // Receive the remaining signals, to show that no dropped wait has lost one.
        let received = view.borrow().signals.len() as u32;
        for nth in received..NUMBERS {
            run.take(&format!("rest {nth}"), 1_000_000).await?;
        }
        world.family(flow.seed, |it| it.account.end = Some(view.take()));
    }
    returned?;
    world.prune_during(flow.seed).await?;
    if flow.program.fails { Err(JobError::permanent(BUSINESS_FAILURE)) } else { Ok(()) }
}

pub fn node(world: &World) -> MeshBuilder {
    let record = async |Record(seed, path, name), world: Data<World>| {
        world.record(seed, &path, name);
        Ok(())
    };
    let options = JobOptions::new().max_attempts(20);
    Mesh::builder("a")
        .store(Store::memory())
        .data(world.clone())
        .job_with(flow, options)
        .job(record)
}

const INSTANT: Work = Work::Flaky { ms: 0, failures: 0 };

fn at_once(error: &str) -> JobError {
    JobError::retry_after(Duration::ZERO, error.to_owned())
}

#[derive(Clone, Copy)]
pub(super) struct Run<'a> {
    pub(super) flow: &'a Flow,
    pub(super) cx: &'a FlowContext,
    pub(super) world: &'a World,
    pub(super) view: &'a RefCell<View>,
    /// A seed that differs in each replay.
    salt: u64,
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

    /// Returns a function that records an effect.
    fn effect(&self, what: &str, label: Label) -> impl Fn() -> Result<(), JobError> + use<> {
        let (world, seed, path) = (self.world.clone(), self.flow.seed, self.flow.path.clone());
        let name = format!("{what} {}", label + self.offset);
        move || {
            world.record(seed, &path, name.clone());
            Ok(())
        }
    }

    fn step(&self, what: &str, label: Label) -> Step<()> {
        let effect = self.effect(what, label);
        self.cx.step(format!("{what} {label}"), async move |_| effect())
    }

    /// Adds a result to those that the handler has seen.
    pub(super) fn see(&self, name: &str, result: &dyn std::fmt::Debug) {
        self.view.borrow_mut().results.push(format!("{name}: {result:?}"));
    }

    async fn op(&self, label: Label, op: &Op) -> Result<(), JobError> {
        let result = self.perform(label, op).await;
        self.see(&label.to_string(), &result.as_ref().map_err(JobError::message));
        result
    }

    async fn perform(&self, label: Label, op: &Op) -> Result<(), JobError> {
        let (cx, name, tick) = (self.cx, &label.to_string(), self.world.tick);
        let (world, seed, own) = (self.world.clone(), self.flow.seed, label + self.offset);
        let record =
            |what| Enqueue::new(&Record(seed, self.flow.path.clone(), format!("{what} {own}")));
        let (done, undo) = (self.effect("done", label), record("undo"));
        match op {
            &Op::Step(yields) => {
                let work = async move |_| {
                    for _ in 0..yields {
                        tokio::task::yield_now().await;
                    }
                    done()
                };
                cx.step(name, work).await
            }
            Op::Flaky => {
                let work = async move |_| {
                    if world.trips(seed, own, false) { Err(at_once("unavailable")) } else { done() }
                };
                cx.step(name, work).await
            }
            Op::Declined => {
                let (charge, wallet) = (self.effect("card", label), format!("wallet {own}"));
                let card = async move |_| {
                    let has_paid =
                        world.family(seed, |it| it.effects.iter().any(|it| it.name == wallet));
                    if has_paid { charge() } else { Err(at_once("unavailable")) }
                };
                let is_paid = cx.step(name, card).max_attempts(2).await.is_ok();
                if is_paid { Ok(()) } else { self.step("wallet", label).await }
            }
            Op::Loop => {
                let work = async move |step: StepContext| {
                    if step.attempt() < 3 {
                        Err(JobError::retry_after(tick, "busy"))
                    } else {
                        done()
                    }
                };
                cx.step(name, work).await
            }
            Op::Fetch => {
                let fetch = async {
                    tokio::time::sleep(Duration::from_millis(2)).await;
                    self.step("done", label).await
                };
                try_join(cx.sleep(name, tick), fetch).await.map(drop)
            }
            Op::Sleep(ticks) => {
                cx.sleep(name, tick * *ticks as u32).await?;
                self.step("done", label).await
            }
            &Op::Receive { name, at, is_malformed_first } => match name {
                0 => self.receive::<0>(label, at, is_malformed_first).await,
                1 => self.receive::<1>(label, at, is_malformed_first).await,
                _ => self.receive::<2>(label, at, is_malformed_first).await,
            },
            Op::Race => tokio::select! {
                result = self.step("done", label) => result,
                result = cx.sleep(name, Duration::from_secs(86_400 * 365)) => result,
            },
            Op::Compensate => {
                cx.compensate(name, undo).await?;
                self.step("done", label).await
            }
            Op::WithUndo => {
                cx.step_with_undo(name, async move |_| done(), move |()| undo.clone()).await
            }
            &Op::Broken { panics } => {
                let work = async move |_| match world.trips(seed, own, true) {
                    true if panics => std::panic::resume_unwind(Box::new("a bug")),
                    true => Err(JobError::permanent("an outage")),
                    false => done(),
                };
                cx.step(name, work).await
            }
            Op::Cancel => {
                let (mesh, id) = (world.lock().mesh.clone().unwrap(), cx.id());
                let has_run = Rc::new(Cell::new(false));
                let flag = has_run.clone();
                let cancel = async move |_| {
                    flag.set(true);
                    Ok(mesh.cancel_all(vec![id]).await.map(drop)?)
                };
                cx.step(name, cancel).await?;
                self.step(if has_run.get() { "although cancelled" } else { "done" }, label).await
            }
            Op::Continue => {
                let mut program = self.flow.program.clone();
                let done = program.ops.iter().position(|(_, op)| matches!(op, Op::Continue));
                program.ops.drain(..=done.unwrap());
                cx.continue_with(&Flow { program, path: self.flow.path.clone(), ..*self.flow })
                    .await
            }
            Op::Rewound { ops, panics } => {
                self.rewound(label, ops, *panics).await?;
                self.step("done", label).await
            }
            Op::Join(join, branches) => {
                // The step's name includes the order in which the branches finished. If a replay
                // changed that order, the step would run again.
                let order = self.join(*join, branches).await?;
                cx.step(format!("{label} after {order:?}"), async move |_| done()).await
            }
            Op::Child { program, is_awaited } => {
                let path = [&self.flow.path[..], &[own]].concat();
                let child = Flow { seed, path, program: program.clone(), offset: self.offset };
                let child = cx.start_child(name, Enqueue::new(&child)).await?;
                if *is_awaited {
                    let outcome =
                        cx.outcome(format!("outcome {label}"), &child).await?.into_result();
                    if program.fails && outcome.is_err() {
                        return self.step("fallback", label).await;
                    }
                    outcome.map_err(JobError::permanent)?;
                }
                self.step("done", label).await
            }
            Op::Tried { work, has_undo } => self.tried(name, *work, *has_undo).await,
            Op::Take => self.take(name, 2).await,
            Op::Call => cx.call(name, record("call")).await,
            Op::TryJoin(left, right) => tokio::try_join!(self.ops(left), self.ops(right)).map(drop),
            // `select!` polls its branches in a random order.
            Op::Select(left, right) => tokio::select! {
                result = self.ops(left) => result,
                result = self.ops(right) => result,
            },
            Op::Timeout(ops) => tokio::select! {
                result = self.ops(ops) => result,
                _ = cx.sleep(name, tick) => Err(JobError::permanent("too slow")),
            },
            Op::Unordered(branches) => {
                stream::iter(branches)
                    .map(|ops| self.ops(ops))
                    .buffer_unordered(2)
                    .try_collect()
                    .await
            }
            Op::Buffered(branches) => {
                let mut results =
                    stream::iter(branches).map(|ops| self.ops(ops)).buffered(2).enumerate();
                while let Some((nth, result)) = results.next().await {
                    self.tried(&format!("{name} after {nth}"), INSTANT, false).await?;
                    result?;
                }
                Ok(())
            }
            Op::UndoByHand(ops) => match self.ops(ops).await {
                Ok(()) => Ok(()),
                failed => self.tried(name, INSTANT, false).await.and(failed),
            },
            Op::Collect(ops) => {
                let mut errors = Vec::new();
                for (label, op) in ops {
                    errors
                        .extend(Box::pin(self.op(*label, op)).await.err().map(|it| it.to_string()));
                }
                if errors.is_empty() { Ok(()) } else { Err(JobError::permanent(errors.join(", "))) }
            }
        }
    }

    async fn take(&self, name: &str, ticks: u32) -> Result<(), JobError> {
        let number = self.cx.receive(name, self.world.tick * ticks).await?.map(|Number(n)| n);
        self.view.borrow_mut().signals.extend(number);
        self.see(name, &number);
        Ok(())
    }

    async fn rewound(
        &self,
        label: Label,
        ops: &[(Label, Op)],
        panics: bool,
    ) -> Result<(), JobError> {
        let (cx, world) = (self.cx, self.world);
        let is_fixed = world.family(self.flow.seed, |it| it.tripped.contains(&label));
        let offset = cx.step(QUOTE, async move |_| Ok(if is_fixed { REWOUND } else { 0 })).await?;
        Run { offset, ..*self }.ops(ops).await?;
        if offset == REWOUND {
            return Ok(());
        }
        if world.trips(self.flow.seed, label + self.offset, false) {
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
            self.world.trips(self.flow.seed, label + self.offset, is_malformed_first);
            self.world
                .lock()
                .signals
                .entry((self.flow.seed, label + self.flow.offset))
                .or_insert((at, signals));
        }
        let limit = self.world.tick * if at.is_some() { 1_000_000 } else { 2 };
        match self.cx.receive::<Go<Label, N>>(label.to_string(), limit).await? {
            Some(Go(sent_to)) => self.step("received", sent_to).await,
            None => self.step("missed", label).await,
        }
    }

    /// Runs the branches, and returns the order in which they finished. Each replay polls them in
    /// a different order.
    async fn join(
        &self,
        join: Join,
        branches: &[Vec<(Label, Op)>],
    ) -> Result<Vec<usize>, JobError> {
        let order = &RefCell::new(Vec::new());
        let mut branches: Vec<_> = branches.iter().enumerate().collect();
        fastrand::Rng::with_seed(self.salt).shuffle(&mut branches);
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
