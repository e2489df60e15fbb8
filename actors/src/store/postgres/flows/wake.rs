//! Sends a signal in the statement of an exchange, before that exchange's claim.

use meshwork_protocol::store::flows::resume::FlowChanges;
use meshwork_protocol::store::flows::signals::Posted;
use meshwork_protocol::store::flows::wake::{SignalAndClaim, Signalled};
use meshwork_protocol::store::{StoreError, StoreResult};

use super::signals::start;
use crate::runtime::task::spawn;
use crate::store::postgres::exchange::{ExchangeRequest, SignalPart, SignalReply};
use crate::store::postgres::posts::{SignalRow, read_changes, read_reply};
use crate::store::postgres::request_queue::PendingRequest;
use crate::store::postgres::worker::RequestQueues;
use crate::store::reply;

fn read(reply: StoreResult<SignalReply>) -> (StoreResult<Posted>, Option<FlowChanges>) {
    match reply {
        // If the steps cannot be decoded, the attempt reads them again and reports the error.
        Ok(SignalReply { posted, steps }) => {
            (read_reply(&posted), steps.and_then(|json| read_changes(&json).ok()))
        }
        Err(error) => (Err(error), None),
    }
}

/// Queues the request.
pub(crate) fn signal_and_claim(queues: &RequestQueues, asked: PendingRequest<SignalAndClaim>) {
    let PendingRequest { request, account, deadline, caller } = asked;
    let SignalAndClaim { mut signal, claim, known } = request;
    let ((of_signal, sent), (of_claim, claimed)) = (reply::channel(), reply::channel());
    let (job, successor) = (signal.start.take(), SignalRow::of(&signal).successor);
    let request = SignalPart { signal: signal.clone(), successor, known };
    let changes = [
        ExchangeRequest::Signal(PendingRequest {
            request,
            account: account.clone(),
            deadline,
            caller: Some(of_signal),
        }),
        ExchangeRequest::ClaimDue(PendingRequest {
            request: claim,
            account: account.clone(),
            deadline,
            caller: Some(of_claim),
        }),
    ];
    queues.signal(account.clone(), 2 + signal.payload.len() / 1_024, changes.into());
    let queues = queues.clone();
    spawn(async move {
        let (posted, steps) = read(sent.await.unwrap_or(Err(StoreError::Stopped)));
        let claimed = claimed.await.unwrap_or(Err(StoreError::Stopped));
        let posted = match (posted, job) {
            (Ok(Posted::Unknown), Some(job)) => {
                let asked = PendingRequest { request: signal, account, deadline, caller: None };
                start(&queues, &asked, job).await
            }
            (posted, _) => posted,
        };
        let mut answer = Signalled { posted, claimed, steps: None };
        answer.steps = answer.started().and(steps);
        if let Some(caller) = caller {
            caller.send(Ok(answer));
        }
    });
}
