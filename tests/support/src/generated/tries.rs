//! Runs the steps whose tries the ledger records.

use std::time::Duration;

use meshwork::prelude::*;

use super::handler::{Record, Run};
use super::ledger::{Try, View};
use super::program::{ATTEMPTS, Work};
use super::world::World;

impl Run<'_> {
    pub(super) async fn tried(
        &self,
        name: &str,
        work: Work,
        has_undo: bool,
    ) -> Result<(), JobError> {
        let (seed, tick) = (self.flow.seed, self.world.tick);
        let (basis, own) = (self.view.borrow().clone(), name.to_owned());
        let tries = async move |step| try_once(step, seed, own.clone(), work, basis.clone()).await;
        let mut step = if has_undo {
            self.world.family(seed, |it| it.account.undoable.insert(name.into()));
            let undo = Record(seed, Vec::new(), format!("undo {name}"));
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
    let (world, number) = (cx.data::<World>()?, cx.attempt());
    let crashes = world.lock().crashes;
    let nth = world.family(seed, |it| {
        it.account.tries.push(Try { step, number, basis, crashes, is_success: None });
        it.account.tries.len() - 1
    });
    let end =
        |is_success| world.family(seed, |it| it.account.tries[nth].is_success = Some(is_success));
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
