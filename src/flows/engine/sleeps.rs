//! Stores and replays a flow's sleeps.

use std::time::Duration;

use meshwork_protocol::flow::{StepKind, StepLookup};
use meshwork_protocol::store::StepValue;
use meshwork_protocol::time::micros;

use super::active_step::reach;
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::step_scope::refusal;

pub(crate) async fn sleep(cx: &JobContext, name: &str, duration: Duration) -> Result<(), JobError> {
    if cx.0.job.spec.terms.at_most_once {
        return Err(refusal(
            cx,
            format!(
                "the sleep `{name}` needs a second run of the handler, which an at-most-once job \
             cannot have; enqueue the remaining work as a delayed job"
            ),
        ));
    }
    let step = reach(cx, name, StepKind::Sleep(duration)).await?;
    let left = match step.found {
        StepLookup::New => {
            let sleep = StepValue::SleepMs(micros(duration).div_ceil(1_000));
            step.send(step.request(sleep)).await?;
            duration
        }
        StepLookup::Sleep(left) => left,
        _ => Duration::ZERO,
    };
    if !left.is_zero() {
        step.pause(left).await;
    }
    step.await_turn().await;
    step.pass();
    Ok(())
}
