//! The services that `Courier` delivers to.

use actix::Recipient;
use indexmap::IndexMap;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::wire::parcel::ParcelService;

use crate::transport::messages::{LinkLost, Parcels, Unsent};

/// The recipients of one service. If it has no [`Unsent`] recipient, unsent payloads are reported
/// as lost.
pub type ServiceRecipients = (Recipient<Parcels>, Recipient<LinkLost>, Option<Recipient<Unsent>>);

/// The recipients of each service of this node.
pub struct Services(pub IndexMap<ParcelService, ServiceRecipients>);

impl Services {
    pub(super) fn report_loss(&self, peer: &NodeId) {
        for (_, lost, _) in self.0.values() {
            lost.do_send(LinkLost(peer.clone()));
        }
    }

    /// Reports a loss to those services that do not accept [`Unsent`].
    pub(super) fn report_unsent_as_loss(&self, peer: &NodeId) {
        for (_, lost, _) in self.0.values().filter(|(_, _, unsent)| unsent.is_none()) {
            lost.do_send(LinkLost(peer.clone()));
        }
    }

    /// Passes payloads back to their service. Returns `false` if the service does not accept
    /// [`Unsent`].
    pub(super) fn return_unsent(&self, service: ParcelService, unsent: Unsent) -> bool {
        let Some((_, _, Some(recipient))) = self.0.get(&service) else { return false };
        recipient.do_send(unsent);
        true
    }
}
