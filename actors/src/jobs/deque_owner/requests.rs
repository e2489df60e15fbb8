//! Sends the dispatcher's requests to the store, and turns each answer into the dispatcher's input.
//!
//! Each method sends its request before it returns, so the store receives the requests in the order
//! of the dispatcher's effects.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use actix::prelude::*;
use futures_util::FutureExt;
use meshwork_protocol::dispatch::deque::Input;
use meshwork_protocol::dispatch::executor::CompletionBatch;
use meshwork_protocol::flow::cache::{EarlyRead, FlowCache};
use meshwork_protocol::job::handlers::HandlersDigest;
use meshwork_protocol::store::fair_queue::joint_tenant;
use meshwork_protocol::store::flows::signals::{PostSignal, Posted, Receiver};
use meshwork_protocol::store::flows::wake::{SignalAndClaim, Signalled};
use meshwork_protocol::store::jobs::affinity::{Claimed, Route};
use meshwork_protocol::store::jobs::claims::{ClaimAndReport, FinishAndClaim};
use meshwork_protocol::store::{
    ClaimDue, HandlersOf, Insert, Leases, NextDue, ReadIdentities, Release, Retake, SaveStep,
    StoreError, StoreResult, Unserved,
};
use tokio::sync::oneshot;

use crate::jobs::messages::{Finished, RequestFailed};
use crate::runtime::clock::Clock;
use crate::runtime::metrics::Metrics;
use crate::store::health::log_if_gone;
use crate::store::messages::StoreRecipient;

/// The store's recipients, one for each request that the deque owner sends.
pub struct StoreRecipients {
    /// Inserts accepted jobs.
    pub insert: StoreRecipient<Insert>,
    /// Reads the jobs that have the ids which users chose.
    pub identities: StoreRecipient<ReadIdentities>,
    /// Stores the steps that start children.
    pub save_step: StoreRecipient<SaveStep>,
    /// Claims due jobs.
    pub claim: StoreRecipient<ClaimAndReport>,
    /// Records the results of finished attempts, and claims the next jobs in the same request.
    pub finish_and_claim: StoreRecipient<FinishAndClaim>,
    /// Sends the application's signals.
    pub signal: StoreRecipient<PostSignal>,
    /// Sends a signal, and claims the flow that it wakes in the same request.
    pub signal_and_claim: StoreRecipient<SignalAndClaim>,
    /// Changes the affinity of jobs that have a routing key.
    pub route: StoreRecipient<Route>,
    /// Reports which jobs wait, and when the next one is due.
    pub next_due: StoreRecipient<NextDue>,
    /// Revokes an expired steal offer.
    pub retake: StoreRecipient<Retake>,
    /// Releases claims.
    pub release: StoreRecipient<Release>,
    /// Reads the handlers of a peer.
    pub handlers_of: StoreRecipient<HandlersOf>,
    /// Lists the handlers that have waiting jobs but that no node runs.
    pub unserved: StoreRecipient<Unserved>,
    /// Lists the nodes that could run those handlers.
    pub leases: StoreRecipient<Leases>,
}

impl StoreRecipients {
    /// Claims jobs. If `after` holds completed attempts, the same request records them first, and
    /// the store's answer for them goes to `finished`.
    pub(super) fn claim(
        &self,
        request: ClaimDue,
        after: Option<CompletionBatch>,
        finished: &Recipient<Finished>,
        failed: &Recipient<RequestFailed>,
        metrics: &Arc<Metrics>,
    ) -> impl Future<Output = Input> + use<> {
        let request = ClaimAndReport(request);
        let tenant = after.as_ref().is_none_or(CompletionBatch::may_overtake).then(joint_tenant);
        let claim = match after.map(CompletionBatch::into_request) {
            None => self.claim.call_for(tenant, request).left_future(),
            Some((receipt, finish)) => {
                let finished = finished.clone();
                let both = self.finish_and_claim.call_for(tenant, FinishAndClaim(finish, request));
                let claim = both.map(move |both| {
                    let (answer, claimed) = both.unwrap_or_else(|e| (Err(e.clone()), Err(e)));
                    finished.do_send(Finished { receipt, answer });
                    claimed
                });
                claim.right_future()
            }
        };
        claim_input(claim, failed, metrics)
    }

    /// Sends a signal with a claim, and returns the answer to the claim. The answer to the signal
    /// goes to `caller`, and the steps of a flow that has started go to `flows`.
    pub(super) fn signal_and_claim(
        &self,
        signal: PostSignal,
        claim: ClaimDue,
        flows: &Arc<Mutex<FlowCache>>,
        caller: oneshot::Sender<StoreResult<Posted>>,
    ) -> impl Future<Output = StoreResult<Claimed>> + use<> {
        let flows = flows.clone();
        let known = match signal.to {
            Receiver::Job { job } => lock(&flows).known(job),
            Receiver::Holder { .. } => None,
        };
        let request = SignalAndClaim { signal, claim: ClaimAndReport(claim), known };
        self.signal_and_claim.call_for(Some(joint_tenant()), request).map(move |answer| {
            let Signalled { posted, claimed, steps } = answer.unwrap_or_else(|error| Signalled {
                posted: Err(error.clone()),
                claimed: Err(error),
                steps: None,
            });
            if let Some((job, changes)) = claimed.iter().flat_map(|it| &it.jobs).next().zip(steps) {
                lock(&flows).add_early_read(EarlyRead { claim: job.claim(), known, changes });
            }
            // The caller may have given up.
            let _ = caller.send(posted);
            claimed
        })
    }

    pub(super) fn check_due(&self, request: NextDue) -> impl Future<Output = Input> + use<> {
        self.next_due.call(request).map(|answer| Input::DueChecked(answer.ok()))
    }

    pub(super) fn route(&self, request: Route) -> impl Future<Output = Input> + use<> {
        // It is safe to ignore an error, because the next claim reports the same jobs for routing
        // again.
        self.route.call(request).map(|answer| Input::Routed(answer.unwrap_or_default()))
    }

    pub(super) fn retake(
        &self,
        offer: u64,
        request: Retake,
    ) -> impl Future<Output = Input> + use<> {
        self.retake.call(request).map(move |answer| {
            if let Some(error) = failure(&answer) {
                tracing::warn!(
                    %error,
                    runbook = "docs/runbook/stores.md#store-fails",
                    "failed to take back jobs that this node offered to another node, which did not \
                     confirm the steal in time; will retry",
                );
            }
            Input::Retaken { offer, held: answer.ok() }
        })
    }

    pub(super) fn handlers_of(
        &self,
        digest: HandlersDigest,
    ) -> impl Future<Output = Input> + use<> {
        self.handlers_of.call(HandlersOf { digest }).map(move |answer| {
            if let Some(error) = failure(&answer) {
                tracing::warn!(
                    %error,
                    %digest,
                    runbook = "docs/runbook/stores.md#store-fails",
                    "failed to read which handlers a member runs; will retry",
                );
            }
            Input::Handlers(digest, answer.ok().flatten())
        })
    }
}

/// Records the answer to a claim that was just sent, and turns it into the dispatcher's input.
pub(super) fn claim_input<F: Future<Output = StoreResult<Claimed>>>(
    claim: F,
    failed: &Recipient<RequestFailed>,
    metrics: &Arc<Metrics>,
) -> impl Future<Output = Input> + use<F> {
    let (asked, failed, metrics) = (Clock.now(), failed.clone(), metrics.clone());
    claim.map(move |answer| {
        metrics.jobs().claims.observe(Clock.now().saturating_since(asked));
        if let Some(error) = failure(&answer) {
            tracing::warn!(
                %error,
                runbook = "docs/runbook/stores.md#store-fails",
                "no jobs could be claimed because the store request failed; will retry",
            );
        }
        match &answer {
            Ok(claimed) => {
                metrics.prefetch_count.add(usize::from(!claimed.jobs.is_empty()));
                metrics.prefetch_jobs.add(claimed.jobs.len());
            }
            Err(_) => failed.do_send(RequestFailed),
        }
        Input::Claimed(answer.ok())
    })
}

fn lock(flows: &Mutex<FlowCache>) -> MutexGuard<'_, FlowCache> {
    flows.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a request's error for the caller to log, unless `log_if_gone` has already handled it.
fn failure<T>(answer: &StoreResult<T>) -> Option<&StoreError> {
    answer.as_ref().err().filter(|error| !log_if_gone(error))
}
