//! Tests middleware around a flow.

use meshwork::handlers::{Middleware, Next};
use meshwork::prelude::*;
use meshwork::testing::TestMesh;

use super::fixtures::*;

/// A middleware that logs each attempt and makes errors permanent. It rejects jobs whose metadata
/// has the middleware's name as a key.
struct Strict(&'static str, Log);

impl Middleware for Strict {
    async fn around(&self, cx: &JobContext, next: Next<'_>) -> Result<(), JobError> {
        self.1.add(self.0);
        match cx.metadata(self.0) {
            Some("skip") => Ok(()),
            Some(_) => Err(JobError::permanent("refused")),
            None => next.run().await.map_err(|e| JobError::permanent(format!("{}: {e}", self.0))),
        }
    }
}

#[test_macros::actix]
async fn middleware_wraps_every_attempt_in_order_and_cannot_swallow_a_suspension() {
    let log = Log::default();
    let node = node(&log, async |cx: FlowContext, _| {
        cx.sleep("nap", HOUR).await.and(Err(JobError::retry("no")))
    });
    let node = node.wrap(Strict("outer", log.clone())).wrap(Strict("inner", log.clone()));
    let test = TestMesh::start(node).await.unwrap();
    let ticket = test.mesh().enqueue(Enqueue::new(&Flow)).await.unwrap();
    assert_eq!(test.drain().await.snoozed, ["sleeping in the step `nap`"]);
    test.advance(HOUR);
    assert_eq!(result(&test, &ticket).await, "outer: inner: no");
    assert_eq!(log.take(), ["outer", "inner", "outer", "inner"]);
    for (value, error) in [("1", "refused"), ("skip", "await Next::run")] {
        test.mesh().enqueue(note("ran").metadata("outer", value)).await.unwrap();
        assert!(test.drain().await.dead[0].contains(error));
        assert_eq!(log.take(), ["outer"]);
    }
}
