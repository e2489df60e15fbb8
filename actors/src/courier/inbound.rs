//! The receiving end of a stream of `Courier`. It runs in the task of the listener's connection.

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;

use actix::prelude::*;
use actix_rt::time::sleep;
use arc_swap::ArcSwap;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::transport::bounds::PARCEL_RECEIPT_EVERY;
use meshwork_protocol::transport::parcels::ParcelInbox;
use meshwork_protocol::wire::datagram::Sender;
use meshwork_protocol::wire::parcel::{ParcelFrame, ParcelReceipt};
use tokio::sync::mpsc;

use crate::courier::services::Services;
use crate::membership::member_table::{MemberTable, is_member};
use crate::transport::channel::{Channel, ChannelReader};
use crate::transport::links::LinkError;
use crate::transport::messages::Parcels;

/// Registers the stream that a peer has opened. The reply is `None` if the peer is not a live member.
#[derive(Debug, Message)]
#[rtype(result = "Option<Inbound>")]
pub struct Attach(pub Sender);

/// Serves one incoming stream.
pub struct Inbound {
    pub(super) peer: Sender,
    pub(super) table: Arc<ArcSwap<MemberTable>>,
    pub(super) services: Arc<Services>,
    /// Signals that payloads for the peer were lost. Closed when a newer stream replaces this one.
    pub(super) losses: mpsc::Receiver<()>,
}

impl Inbound {
    /// Delivers the stream's payloads until it ends.
    pub(crate) async fn run(mut self, channel: Channel) {
        let (services, peer) = (self.services.clone(), self.peer.node.clone());
        let mut loss = ReportOnDrop(Some((&services, &peer)));
        match self.serve(channel).await {
            Ok(()) => loss.disarm(),
            Err(error) => tracing::debug!(%peer, %error, "a stream for application traffic failed"),
        }
    }

    async fn serve(&mut self, channel: Channel) -> Result<(), LinkError> {
        let ((reader, mut writer), frames) = (channel.split(), Cell::new(0));
        let mut delivery = pin!(deliver(reader, &self.services, &self.peer.node, &frames));
        loop {
            let has_lost = tokio::select! {
                biased;
                loss = self.losses.recv() => match loss {
                    Some(()) => true,
                    None => return Ok(()),
                },
                () = sleep(PARCEL_RECEIPT_EVERY) => false,
                closed = &mut delivery => break closed?,
            };
            if !is_member(&self.table, &self.peer.node, self.peer.generation) {
                return Err(LinkError::NoMember);
            }
            writer.send(&ParcelReceipt { frames: frames.get(), has_lost }).await?;
        }
        self.losses.close();
        writer
            .send(&ParcelReceipt { frames: frames.get(), has_lost: !self.losses.is_empty() })
            .await
    }
}

/// Reads each frame only after the services have handled the previous one.
async fn deliver(
    mut reader: ChannelReader,
    services: &Services,
    from: &NodeId,
    frames: &Cell<u64>,
) -> Result<(), LinkError> {
    let mut inbox = ParcelInbox::default();
    loop {
        let frame = reader.receive().await?;
        frames.set(frames.get() + 1);
        let ParcelFrame::Pieces(pieces) = frame else { return Ok(()) };
        for (service, payloads) in inbox.receive(pieces)? {
            let (parcels, ..) = services.0.get(&service).ok_or(LinkError::NoService)?;
            let handled = parcels.send(Parcels { from: from.clone(), payloads });
            handled.await.map_err(|_| LinkError::NoService)?;
        }
    }
}

/// Reports a loss when dropped, so that the services are notified even if the listener aborts the
/// task to make room for another connection.
struct ReportOnDrop<'a>(Option<(&'a Services, &'a NodeId)>);

impl ReportOnDrop<'_> {
    fn disarm(&mut self) {
        self.0 = None;
    }
}

impl Drop for ReportOnDrop<'_> {
    fn drop(&mut self) {
        if let Some((services, peer)) = self.0 {
            services.report_loss(peer);
        }
    }
}
