//! The handlers of `DequeOwner` for enqueue requests, from the application and from running jobs.

use actix::prelude::*;
use meshwork_protocol::store::StoreError;

use crate::jobs::deque_owner::DequeOwner;
use crate::jobs::messages::CheckJob;
use crate::request::batch::{Batch, BatchOfHandler, Tickets};
use crate::request::chosen_ids::ChosenIds;
use crate::request::enqueue::{
    Accepted, Enqueue, EnqueueError, Job, OfHandler, Ticket, UntypedEnqueue,
};
use crate::runtime::driver::Carrier;
use crate::runtime::fair::FairContext;
use crate::runtime::task::SpawnedResponse;

type EnqueueResponse<T> = SpawnedResponse<Result<T, EnqueueError>>;

impl DequeOwner {
    fn enqueue_batch(
        &mut self,
        batch: Batch,
        of_handler: bool,
        ctx: &mut FairContext<Self>,
    ) -> EnqueueResponse<Tickets> {
        let accepted = match batch.into_jobs() {
            Ok(requests)
                if requests.len() > 1 && requests.iter().any(UntypedEnqueue::has_chosen_id) =>
            {
                let (store, me) = (self.identities(), ctx.address());
                Box::pin(async move {
                    ChosenIds::of(&requests).check(&store).await?;
                    let accepted = me.send(CheckedBatch { requests, of_handler }).await;
                    accepted.unwrap_or(Err(EnqueueError::Stopping))
                })
            }
            Ok(requests) => self.enqueue(requests, of_handler, ctx),
            Err(error) => return SpawnedResponse::new(async { Err(error) }),
        };
        SpawnedResponse::new(async move { accepted.await.map(Tickets::new) })
    }

    fn enqueue_one<J: Job>(
        &mut self,
        job: Enqueue<J>,
        of_handler: bool,
        ctx: &mut FairContext<Self>,
    ) -> EnqueueResponse<Ticket<J>> {
        let accepted = match job.into_untyped() {
            Ok(request) => self.enqueue(vec![request], of_handler, ctx),
            Err(error) => return SpawnedResponse::new(async { Err(error) }),
        };
        SpawnedResponse::new(async move {
            let accepted = accepted.await?.first().copied();
            accepted.map(Ticket::accepted).ok_or(EnqueueError::Store(StoreError::Stopped))
        })
    }
}

impl<J: Job> Handler<Enqueue<J>> for DequeOwner {
    type Result = EnqueueResponse<Ticket<J>>;

    fn handle(&mut self, job: Enqueue<J>, ctx: &mut Self::Context) -> Self::Result {
        self.enqueue_one(job, false, ctx)
    }
}

impl<J: Job> Handler<OfHandler<J>> for DequeOwner {
    type Result = EnqueueResponse<Ticket<J>>;

    fn handle(&mut self, OfHandler(job): OfHandler<J>, ctx: &mut Self::Context) -> Self::Result {
        self.enqueue_one(job, true, ctx)
    }
}

impl Handler<Batch> for DequeOwner {
    type Result = EnqueueResponse<Tickets>;

    fn handle(&mut self, batch: Batch, ctx: &mut Self::Context) -> Self::Result {
        self.enqueue_batch(batch, false, ctx)
    }
}

impl Handler<BatchOfHandler> for DequeOwner {
    type Result = EnqueueResponse<Tickets>;

    fn handle(&mut self, batch: BatchOfHandler, ctx: &mut Self::Context) -> Self::Result {
        self.enqueue_batch(batch.0, true, ctx)
    }
}

/// A batch whose chosen ids belong to no different jobs.
#[derive(Message)]
#[rtype(result = "Result<Vec<Accepted>, EnqueueError>")]
struct CheckedBatch {
    requests: Vec<UntypedEnqueue>,
    of_handler: bool,
}

impl Handler<CheckedBatch> for DequeOwner {
    type Result = EnqueueResponse<Vec<Accepted>>;

    fn handle(&mut self, batch: CheckedBatch, ctx: &mut Self::Context) -> Self::Result {
        SpawnedResponse::new(self.enqueue(batch.requests, batch.of_handler, ctx))
    }
}

impl Handler<CheckJob> for DequeOwner {
    type Result = Result<(), EnqueueError>;

    fn handle(&mut self, CheckJob(job): CheckJob, _: &mut Self::Context) -> Self::Result {
        let (now, dispatcher) = (self.driver().now(), self.driver().machine_mut());
        let checked = dispatcher.check_job(now, job);
        checked.map_err(|refusal| EnqueueError::refused(refusal, dispatcher.insert_time(now)))
    }
}
