//! Runs a generated program through `FlowContext`, as an application would write it.

use std::cell::RefCell;
use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use meshwork::MeshBuilder;
use meshwork::prelude::*;
use serde::{Deserialize, Serialize};

use super::ledger::{Ledger, Try, View};
use super::program::{ATTEMPTS, Label, Op, Ops, SIGNALS, Work, program};

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Flow {
    pub(super) seed: u64,
    /// The unit of sleeps, waits and backoffs.
    pub(super) tick: Duration,
}

impl Job for Flow {
    const NAME: &'static str = "flow";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
enum Entry {
    Call(u64, Label),
    Undo(u64, String),
}

impl Job for Entry {
    const NAME: &'static str = "entry";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
pub(super) struct Number(pub(super) u32);

impl Signal for Number {
    const NAME: &'static str = "number";
}

pub(super) fn node(ledger: &Ledger) -> MeshBuilder {
    let entry = async |entry: Entry, ledger: Data<Ledger>| {
        match entry {
            Entry::Call(seed, label) => ledger.of(seed, |it| it.calls.push(label)),
            Entry::Undo(seed, step) => _ = ledger.of(seed, |it| it.undone.insert(step)),
        }
        Ok(())
    };
    Mesh::builder("a").data(ledger.clone()).job(flow).job(entry)
}

/// Runs the program, receives the remaining signals, and fails, so that its compensations run.
async fn flow(flow: Flow, cx: FlowContext, ledger: Data<Ledger>) -> Result<(), JobError> {
    let run = Run { flow, cx, ledger, view: RefCell::default() };
    let returned = run.op(&program(flow.seed)).await;
    let received = run.view.borrow().signals.len() as u32;
    for nth in received..SIGNALS {
        run.receive(&format!("rest {nth}"), 1_000_000).await?;
    }
    run.ledger.of(flow.seed, |it| it.end = Some(run.view.take()));
    returned.and(Err(JobError::retry("the customer has withdrawn")))
}

const INSTANT: Work = Work::Flaky { ms: 0, failures: 0 };

struct Run {
    flow: Flow,
    cx: FlowContext,
    ledger: Data<Ledger>,
    view: RefCell<View>,
}

impl Run {
    async fn ops(&self, ops: &Ops) -> Result<(), JobError> {
        for op in ops {
            Box::pin(self.op(op)).await?;
        }
        Ok(())
    }

    async fn op(&self, (label, op): &(Label, Op)) -> Result<(), JobError> {
        let (cx, name, Flow { seed, tick }) = (&self.cx, &label.to_string(), self.flow);
        let result = match op {
            Op::Step(work) => self.step(name, *work, false).await,
            Op::WithUndo(work) => self.step(name, *work, true).await,
            Op::Sleep(ticks) => cx.sleep(name, tick * *ticks).await,
            Op::Receive => self.receive(name, 2).await,
            Op::Call => cx.call(name, Enqueue::new(&Entry::Call(seed, *label))).await,
            Op::TryJoin(left, right) => tokio::try_join!(self.ops(left), self.ops(right)).map(drop),
            // `select!` polls its branches in a random order.
            Op::Select(left, right) => tokio::select! {
                result = self.ops(left) => result,
                result = self.ops(right) => result,
            },
            Op::Timeout(ops) => tokio::select! {
                result = self.ops(ops) => result,
                _ = cx.sleep(name, tick) => Err(JobError::retry("too slow")),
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
                    self.step(&format!("{name} after {nth}"), INSTANT, false).await?;
                    result?;
                }
                Ok(())
            }
            Op::UndoByHand(ops) => match self.ops(ops).await {
                Ok(()) => Ok(()),
                failed => self.step(name, INSTANT, false).await.and(failed),
            },
            Op::Collect(ops) => {
                let mut errors = Vec::new();
                for op in ops {
                    errors.extend(Box::pin(self.op(op)).await.err().map(|it| it.to_string()));
                }
                if errors.is_empty() { Ok(()) } else { Err(JobError::retry(errors.join(", "))) }
            }
        };
        self.see(name, &result.as_ref().map_err(JobError::message));
        result
    }

    fn see(&self, name: &str, result: &dyn std::fmt::Debug) {
        self.view.borrow_mut().results.push(format!("{name}: {result:?}"));
    }

    async fn receive(&self, name: &str, ticks: u32) -> Result<(), JobError> {
        let number = self.cx.receive(name, self.flow.tick * ticks).await?.map(|Number(n)| n);
        self.view.borrow_mut().signals.extend(number);
        self.see(name, &number);
        Ok(())
    }

    async fn step(&self, name: &str, work: Work, has_undo: bool) -> Result<(), JobError> {
        let (Flow { seed, tick }, basis, own) =
            (self.flow, self.view.borrow().clone(), name.to_owned());
        let tries = async move |step| try_once(step, seed, own.clone(), work, basis.clone()).await;
        let mut step = if has_undo {
            self.ledger.of(seed, |it| it.undoable.insert(name.into()));
            let undo = Entry::Undo(seed, name.into());
            self.cx.step_with_undo(name, tries, move |_| Enqueue::new(&undo))
        } else {
            self.cx.step(name, tries)
        };
        if matches!(work, Work::HangsOnce) {
            step = step.timeout(Duration::from_millis(3));
        }
        let result = step.max_attempts(ATTEMPTS).backoff(tick, tick).await;
        assert_eq!(result.is_ok(), work.succeeds(), "{name}: {result:?}");
        result.map(|nth| self.see(name, &nth))
    }
}

/// Makes one try. Its result or error is unique, so a replay that gets another one is detected.
async fn try_once(
    cx: StepContext,
    seed: u64,
    step: String,
    work: Work,
    basis: View,
) -> Result<usize, JobError> {
    let (ledger, number) = (cx.data::<Ledger>()?, cx.attempt());
    let nth = ledger.of(seed, |it| {
        it.tries.push(Try { step, number, basis, crashes: it.crashes, is_success: None });
        it.tries.len() - 1
    });
    let end = |is_success| ledger.of(seed, |it| it.tries[nth].is_success = Some(is_success));
    if let Work::Flaky { ms: ms @ 1.., .. } = work {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }
    let result = match work {
        Work::Flaky { failures, .. } if number <= failures => Err(JobError::retry(nth.to_string())),
        Work::Refused => Err(JobError::permanent(nth.to_string())),
        Work::HangsOnce if number == 1 => {
            end(false);
            std::future::pending().await
        }
        _ => Ok(nth),
    };
    end(result.is_ok());
    result
}
