//! Operators' actions on flows, and the arguments of children.

use meshwork::prelude::*;
use meshwork::{SendSignal, Signal};
use serde::{Deserialize, Serialize};

use crate::waits::{HOUR, Log, Paid, note, result, start};

fn log(cx: &JobContext) -> Data<Log> {
    cx.data().unwrap()
}

#[derive(Serialize, Deserialize)]
struct Mistyped(String);

impl Signal for Mistyped {
    const NAME: &'static str = Paid::NAME;
}

#[actix::test]
async fn a_rewind_restores_a_signal_that_only_the_code_could_not_decode() {
    async fn order(cx: JobContext) -> Result<String, JobError> {
        cx.compensate("refund", note("refund")).await?;
        cx.step("quote", async { Ok(()) }).await?;
        if log(&cx).count("fixed") == 0 {
            cx.receive::<Mistyped>("paid", HOUR).await?;
        }
        let first = cx.receive::<Paid>("paid", HOUR).await?;
        Ok(format!("{first:?} {:?}", cx.receive::<Paid>("again", HOUR).await?))
    }

    for (is_retried, from) in [(false, "quote"), (true, "quote"), (true, "paid"), (true, "again")] {
        let (test, ticket, log) = start(order).await;
        test.mesh().signal(SendSignal::new(&ticket, &Paid(5))).await.unwrap();
        assert_eq!(test.drain().await.halted.len(), 1);
        log.add("fixed");
        if is_retried {
            assert_eq!(test.mesh().retry(&ticket).await, Ok(true));
            test.drain().await;
        }
        test.mesh().rewind(&ticket, from).await.unwrap();
        test.drain().await;
        test.advance(HOUR);
        assert_eq!(result(&test, &ticket).await, "Some(Paid(5)) None", "{is_retried} {from}");
    }
}
