//! Sends a signal in the statement of an exchange, before that exchange's claim.

use meshwork_protocol::store::flows::resume::FlowChanges;
use meshwork_protocol::store::flows::signals::Posted;
use meshwork_protocol::store::flows::wake::{SignalAndClaim, Signalled};
use meshwork_protocol::store::{StoreError, StoreResult};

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
    let SignalAndClaim { signal, claim, known } = request;
    let ((of_signal, sent), (of_claim, claimed)) = (reply::channel(), reply::channel());
    let (units, successor) = (2 + signal.payload.len() / 1_024, SignalRow::of(&signal).successor);
    let changes = vec![
        ExchangeRequest::Signal(PendingRequest {
            request: SignalPart { signal, successor, known },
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
    queues.signal(account, units, changes);
    spawn(async move {
        let (posted, steps) = read(sent.await.unwrap_or(Err(StoreError::Stopped)));
        let claimed = claimed.await.unwrap_or(Err(StoreError::Stopped));
        let mut answer = Signalled { posted, claimed, steps: None };
        answer.steps = answer.started().and(steps);
        if let Some(caller) = caller {
            caller.send(Ok(answer));
        }
    });
}
