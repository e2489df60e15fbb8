//! The services that `Courier` delivers to.

use std::collections::BTreeMap;

use actix::Recipient;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::wire::parcel::Service;

use crate::transport::messages::{LinkLost, Parcels};

/// The recipients of each service of this node.
pub struct Services(pub BTreeMap<Service, (Recipient<Parcels>, Recipient<LinkLost>)>);

impl Services {
    pub(super) fn report_loss(&self, peer: &NodeId) {
        for (_, lost) in self.0.values() {
            lost.do_send(LinkLost(peer.clone()));
        }
    }
}
