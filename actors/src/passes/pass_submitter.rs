//! `PassSubmitter` submits passes on behalf of other actors.
//!
//! It owns a pass client, and thus this process's pass slots. It receives [`Submit`],
//! [`SubmitBatch`] and [`Cancel`]. It sends `ExpectPass` and `ExpectPasses` to `ResultCollector`,
//! which later receives `Completed` from the client's collector thread. If the submitter dies, the
//! node stops. Submitted passes keep running, and their replies wait for the next client with the
//! same name.
//!
//! Submission has three steps: write the call into a slot (the only step that can fail), notify
//! `ResultCollector`, and mark the slot as ready. No completion can therefore arrive before it is
//! expected, and no expected pass can fail to be submitted.
//!
//! A spinning worker can reply faster than the collector thread wakes up. So while replies arrive
//! within 3 microseconds of each other, the actor polls for them itself, in a task that yields to
//! the arbiter's other tasks. The actor stops doing so if most of its polls find no reply.

use crate::runtime::fair::FairContext;
use crate::runtime::start::node_actor;
use crate::runtime::task::spawn;
use actix::prelude::*;
use futures_util::future::LocalBoxFuture;
use tokio::sync::oneshot;

use super::client::PassClient;
use super::client::pass::{Completion, Pass, SubmitError};
use super::messages::{Cancel, ExpectPass, ExpectPasses, Submit, SubmitBatch};

/// The actors that the submitter sends to.
pub struct Recipients {
    /// `ResultCollector`, which is told to expect one pass.
    pub expect: Recipient<ExpectPass>,
    /// `ResultCollector`, which is told to expect a batch of passes.
    pub expect_all: Recipient<ExpectPasses>,
}

/// The actor that submits passes. Send it [`Submit`], [`SubmitBatch`] or [`Cancel`].
///
/// Get its address from `Passes::submitter`.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::passes::client::pass::Pass;
/// # use meshwork_actors::passes::{messages::Submit, pass_submitter::PassSubmitter};
/// # async fn example(submitter: actix::Addr<PassSubmitter>) -> Result<(), Box<dyn std::error::Error>> {
/// let completion = submitter.send(Submit(Pass::named("reverse", b"hello".to_vec()))).await??;
/// # Ok(())
/// # }
/// ```
pub struct PassSubmitter {
    client: PassClient,
    recipients: Recipients,
}

impl PassSubmitter {
    /// Creates the actor. The client's [completion callback](PassClient::route_to) must already be
    /// set.
    #[doc(hidden)]
    pub fn new(client: PassClient, recipients: Recipients) -> Self {
        Self { client, recipients }
    }

    fn submit(
        &self,
        pass: &Pass<'static>,
    ) -> Result<oneshot::Receiver<Completion<'static>>, SubmitError> {
        let prepared = self.client.prepare(pass)?;
        let (reply, answer) = oneshot::channel();
        self.recipients.expect.do_send(ExpectPass { pass: prepared.pass(), reply });
        prepared.submit();
        Ok(answer)
    }

    /// Polls for replies on this arbiter, between its other tasks, for as long as they arrive
    /// quickly.
    fn poll_inline(&self) {
        if let Some(mut poller) = self.client.poll_inline() {
            spawn(async move {
                while poller.look() {
                    tokio::task::yield_now().await;
                }
            });
        }
    }

    fn submit_all(
        &self,
        passes: &[Pass<'static>],
    ) -> Result<oneshot::Receiver<Vec<Completion<'static>>>, SubmitError> {
        let prepared = self.client.prepare_all(passes)?;
        let (reply, answer) = oneshot::channel();
        let passes = prepared.passes().collect();
        self.recipients.expect_all.do_send(ExpectPasses { passes, reply });
        prepared.submit();
        Ok(answer)
    }
}

node_actor!(PassSubmitter);

impl Actor for PassSubmitter {
    type Context = FairContext<Self>;
}

impl Handler<Submit> for PassSubmitter {
    type Result = LocalBoxFuture<'static, Result<Completion<'static>, SubmitError>>;

    fn handle(&mut self, Submit(pass): Submit, _: &mut Self::Context) -> Self::Result {
        match self.submit(&pass) {
            Ok(answer) => {
                self.poll_inline();
                Box::pin(async move { answer.await.map_err(|_| SubmitError::Stopped) })
            }
            Err(error) => Box::pin(async move { Err(error) }),
        }
    }
}

impl Handler<SubmitBatch> for PassSubmitter {
    type Result = LocalBoxFuture<'static, Result<Vec<Completion<'static>>, SubmitError>>;

    fn handle(&mut self, SubmitBatch(passes): SubmitBatch, _: &mut Self::Context) -> Self::Result {
        if passes.is_empty() {
            return Box::pin(async { Ok(Vec::new()) });
        }
        match self.submit_all(&passes) {
            Ok(answer) => {
                self.poll_inline();
                Box::pin(async move { answer.await.map_err(|_| SubmitError::Stopped) })
            }
            Err(error) => Box::pin(async move { Err(error) }),
        }
    }
}

impl Handler<Cancel> for PassSubmitter {
    type Result = usize;

    fn handle(&mut self, Cancel(tag): Cancel, _: &mut Self::Context) -> usize {
        self.client.cancel_tagged(tag)
    }
}
