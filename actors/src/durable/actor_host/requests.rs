//! Sends the host's requests to the store.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use meshwork_protocol::durable::host::{HostRequest, Response};
use meshwork_protocol::store::actors::turns::{CloseTurns, OpenTurns};
use meshwork_protocol::store::fair_queue::{joint_tenant, sole_tenant};
use meshwork_protocol::store::{
    ClaimAndReport, Finish, Insert, Lookup, NextDue, Release, Route, Start,
};

use crate::live::handle::Live;
use crate::store::messages::StoreRecipient;

/// One store recipient for each type of request that the host sends.
#[derive(Clone)]
#[allow(missing_docs, reason = "each has the name of its request")]
pub struct StoreRecipients {
    pub lookup: StoreRecipient<Lookup>,
    pub open: StoreRecipient<OpenTurns>,
    pub close: StoreRecipient<CloseTurns>,
    pub start: StoreRecipient<Start>,
    pub finish: StoreRecipient<Finish>,
    pub release: StoreRecipient<Release>,
    pub insert: StoreRecipient<Insert>,
    pub claim: StoreRecipient<ClaimAndReport>,
    pub next_due: StoreRecipient<NextDue>,
    pub route: StoreRecipient<Route>,
    /// Announces committed actor states to their watchers.
    pub live: Live,
}

impl StoreRecipients {
    /// Sends a request immediately, and returns a future of the response.
    pub fn send(&self, request: HostRequest) -> BoxFuture<'static, Response> {
        let joint = || Some(joint_tenant());
        match request {
            HostRequest::Lookup(it) => self.lookup.call(it).map(Response::Lookup).boxed(),
            HostRequest::Open(it) => {
                let tenant = sole_tenant(it.turns.iter().map(|turn| &turn.key.tenant));
                self.open.call_for(tenant, it).map(Response::Open).boxed()
            }
            HostRequest::Close(it) => {
                let (live, turns) = (self.live.clone(), it.turns.clone());
                let tenant = sole_tenant(turns.iter().map(|turn| &turn.key.tenant));
                let closed = self.close.call_for(tenant, it).map(move |closed| {
                    live.announce_turns(&turns, closed.as_deref().unwrap_or_default());
                    Response::Close(closed)
                });
                closed.boxed()
            }
            HostRequest::Start(it) => self.start.call_for(joint(), it).map(Response::Start).boxed(),
            HostRequest::Finish(it) => {
                self.finish.call_for(joint(), it).map(Response::Finish).boxed()
            }
            HostRequest::Release(it) => {
                self.release.call_for(joint(), it).map(Response::Release).boxed()
            }
            HostRequest::Insert(number, it) => self
                .insert
                .call_for(it.tenant(), it)
                .map(move |it| Response::Insert(number, it))
                .boxed(),
            HostRequest::Claim(it) => {
                self.claim.call_for(joint(), ClaimAndReport(it)).map(Response::Claim).boxed()
            }
            HostRequest::NextDue(it) => self.next_due.call(it).map(Response::NextDue).boxed(),
            HostRequest::Route(it) => self.route.call(it).map(Response::Route).boxed(),
        }
    }
}
