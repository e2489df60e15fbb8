//! Connects the courier, which carries the traffic of applications between nodes.

use actix::prelude::*;
use meshwork_actors::courier::services::{ServiceRecipients, Services};
use meshwork_actors::courier::{Courier, Setup};
use meshwork_actors::runtime::fair::FairContext;
use meshwork_actors::runtime::start::Unstarted;
use meshwork_actors::transport::channel::Endpoint;
use meshwork_actors::transport::messages::{LinkLost, Parcels, Unsent};
use meshwork_protocol::wire::parcel::Service;

use crate::wiring::record::Wiring;
use crate::wiring::shared::Shared;
use crate::wiring::unstarted::UnstartedNode;

const COURIER: &str = "Courier";

/// Returns the function that builds the courier on its arbiter.
pub(super) fn connect(
    w: &mut Wiring,
    to: &UnstartedNode,
    shared: &Shared,
) -> impl FnOnce(&mut FairContext<Courier>) -> Courier + Send + use<> {
    let setup = Setup {
        endpoint: Endpoint {
            identity: w.reads(COURIER, &shared.identity),
            keyring: w.reads(COURIER, &shared.keyring),
            metrics: w.writes(COURIER, &shared.metrics),
        },
        table: w.reads(COURIER, &shared.table),
        connector: shared.connector.clone(),
        links: Some(w.recipient(COURIER, &to.jobs.lease_keeper)),
    };
    let unsent: Recipient<Unsent> = w.recipient(COURIER, &to.singletons);
    let services = [
        (Service::Actors, service(w, &to.durable.host, None)),
        (Service::Singletons, service(w, &to.singletons, Some(unsent))),
    ];
    move |_| Courier::new(setup, Services(services.into()))
}

fn service<A>(
    w: &mut Wiring,
    actor: &Unstarted<A>,
    unsent: Option<Recipient<Unsent>>,
) -> ServiceRecipients
where
    A: Actor<Context = FairContext<A>> + Handler<Parcels> + Handler<LinkLost>,
{
    (w.recipient(COURIER, actor), w.recipient(COURIER, actor), unsent)
}
