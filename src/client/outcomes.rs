//! Drives [`Outcomes`] for a client, so that all waiting callers share their lookups and watches.

use std::collections::HashMap;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::Recipient;
use actix_rt::time::sleep;
use futures_util::FutureExt;
use futures_util::future::Fuse;
use meshwork_actors::jobs::messages::OutcomeError;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::notices::Notices;
use meshwork_protocol::dispatch::bounds::LOOKUP_JOBS_MAX;
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::dispatch::outcomes::{AwaitReply, Effect, Input, Outcomes, WaiterId};
use meshwork_protocol::id::{JobId, NodeId};
use meshwork_protocol::job::Recorded;
use meshwork_protocol::machine::Machine;
use meshwork_protocol::relay::notifier::Notifier;
use meshwork_protocol::store::{Cancelled, Lookup, StoreError};
use meshwork_protocol::wire::hint::Hint;
use tokio::sync::{mpsc, oneshot};

use super::live::ParcelsStored;

type OutcomeSender = oneshot::Sender<Result<Recorded, OutcomeError>>;

/// How an awaited job was stored.
pub(super) enum Stored {
    /// A while ago, or by another process.
    Earlier,
    /// By this client a moment ago, for this handler.
    JustNow(&'static str),
    /// By this client a moment ago, with the client as its origin.
    AsCall,
}

/// A job, and the caller that waits for its outcome.
pub(super) type Awaited = (JobId, Stored, OutcomeSender);

/// Answers callers until `awaited` is closed or the store is permanently unavailable. Clears
/// `is_reachable` if notifications turn out not to reach the client.
pub(super) async fn serve(
    store: &StoreHandle,
    (name, is_reachable): (NodeId, &AtomicBool),
    mut notices: Option<Notices>,
    route: &Recipient<ParcelsStored>,
    mut awaited: mpsc::Receiver<Awaited>,
    mut cancelled: mpsc::Receiver<JobId>,
) {
    let mut outcomes = Outcomes::without_hints(name.clone(), Clock.now());
    outcomes.set_watching(notices.is_some());
    let (mut notifier, mut notify) = (Notifier::new(name), Box::pin(Fuse::terminated()));
    let mut callers = HashMap::<WaiterId, OutcomeSender>::new();
    let (mut arrived, mut last_waiter) = (Vec::new(), 0);
    let (mut lookup, mut asked) = (Box::pin(Fuse::terminated()), Vec::new());
    loop {
        if let Some(hints) = notifier.take(Clock.now()) {
            notify.set(store.call(hints).fuse());
        }
        let deadline = outcomes.poll_timeout().into_iter().chain(notifier.next_deadline()).min();
        let delay = deadline.map(|at| at.saturating_since(Clock.now()));
        let timer = async {
            match delay {
                Some(delay) => sleep(delay).await,
                None => pending().await,
            }
        };
        tokio::select! {
            count = awaited.recv_many(&mut arrived, LOOKUP_JOBS_MAX) => {
                if count == 0 {
                    return;
                }
            }
            answer = &mut lookup => {
                if matches!(answer, Err(StoreError::Stopped | StoreError::Gone(_))) {
                    return;
                }
                let asked = std::mem::take(&mut asked);
                outcomes.handle(Clock.now(), Input::LookedUp { asked, answer });
            }
            is_listening = &mut notify => {
                notifier.sent();
                if is_listening == Ok(false) {
                    is_reachable.store(false, Ordering::Relaxed);
                    outcomes.set_watching(false);
                }
            }
            Some(jobs) = finished(notices.as_mut(), route) => {
                outcomes.handle(Clock.now(), Input::EndedElsewhere(jobs));
            }
            Some(job) = cancelled.recv() => {
                let jobs = Cancelled { ended: vec![job], running: Vec::new() };
                outcomes.handle(Clock.now(), Input::Cancelled(jobs));
            }
            () = timer => {}
        }
        for (job, stored, caller) in arrived.drain(..) {
            last_waiter += 1;
            let waiter = WaiterId(last_waiter);
            callers.insert(waiter, caller);
            let input = match stored {
                Stored::Earlier => Input::Await { waiter, job },
                Stored::JustNow(handler) => Input::AwaitOwn { waiter, job, handler },
                Stored::AsCall => Input::AwaitCall { waiter, job },
            };
            outcomes.handle(Clock.now(), input);
        }
        outcomes.handle_timeout(Clock.now());
        while let Some(effect) = outcomes.poll_effect() {
            match effect {
                Effect::Answer { waiter, answer } => {
                    if let Some(caller) = callers.remove(&waiter) {
                        // The caller may have stopped waiting.
                        drop(caller.send(match answer {
                            AwaitReply::Outcome(recorded) => Ok(recorded),
                            AwaitReply::NoSuchJob(job) => Err(OutcomeError::NoSuchJob(job)),
                            AwaitReply::Busy => Err(OutcomeError::Busy),
                        }));
                    }
                }
                Effect::LookUp { jobs } => {
                    asked.clone_from(&jobs);
                    lookup.set(store.call(Lookup { jobs }).fuse());
                }
                Effect::Relay(to, hint) => notifier.push(to, hint),
                Effect::FindAbandoned => {
                    let gone = callers.extract_if(|_, caller| caller.is_closed());
                    outcomes
                        .handle(Clock.now(), Input::Abandoned(gone.map(|(id, _)| id).collect()));
                }
                // These effects occur only when jobs finish or are cancelled on a node.
                Effect::NotifyFinished { .. } | Effect::NotifyCancelled { .. } => {}
            }
        }
    }
}

/// Returns the next called or watched jobs that have finished, or `None` if the store sends no hints.
/// Hints about parcels go to `route`.
async fn finished(
    notices: Option<&mut Notices>,
    route: &Recipient<ParcelsStored>,
) -> Option<Vec<JobId>> {
    let notices = notices?;
    loop {
        match notices.next().await? {
            Notice::Hint(_, Hint::Finished(jobs)) => return Some(jobs),
            // It is safe to drop the hint if the route's actix mailbox is full, because the queued
            // messages will make the route fetch its parcels anyway.
            Notice::Hint(from, Hint::Parcels) => drop(route.try_send(ParcelsStored(from))),
            _ => {}
        }
    }
}
