//! The sending end of a stream of `Courier`.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;

use actix_rt::task::yield_now;
use actix_rt::time::sleep;
use arc_swap::ArcSwap;
use meshwork_protocol::member::Member;
use meshwork_protocol::time::Instant;
use meshwork_protocol::transport::bounds::PARCEL_RECEIPT_EVERY;
use meshwork_protocol::transport::parcels::{ParcelOutbox, Progress};
use meshwork_protocol::wire::parcel::{ParcelFrame, ParcelReceipt, ParcelService};
use meshwork_protocol::wire::stream::StealFrame;
use tokio::sync::Notify;

use crate::courier::services::Services;
use crate::membership::member_table::{MemberTable, is_member};
use crate::transport::channel::{ChannelReader, ChannelWriter, Endpoint};
use crate::transport::links::{Connector, LinkError};

/// The payloads for one peer.
#[derive(Default)]
pub(super) struct PeerQueue {
    outbox: RefCell<ParcelOutbox>,
    wake_writer: Notify,
    has_sent: Cell<bool>,
}

impl PeerQueue {
    /// Queues the payloads, and returns those that do not fit.
    pub(super) fn push(&self, service: ParcelService, payloads: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        self.wake_writer.notify_one();
        self.outbox.borrow_mut().push(service, payloads)
    }

    /// Returns whether any payload may have been sent.
    pub(super) fn has_sent(&self) -> bool {
        self.has_sent.get()
    }

    pub(super) fn take_outbox(&self) -> ParcelOutbox {
        self.outbox.take()
    }

    fn is_empty(&self) -> bool {
        self.outbox.borrow().is_empty()
    }
}

pub(super) struct Outbound {
    pub(super) endpoint: Endpoint,
    pub(super) table: Arc<ArcSwap<MemberTable>>,
    pub(super) connector: Arc<dyn Connector>,
    pub(super) services: Arc<Services>,
    pub(super) peer: Member,
    pub(super) queue: Rc<PeerQueue>,
}

/// The state of one connection.
struct OutboundSession {
    progress: RefCell<Progress>,
    is_closing: Cell<bool>,
    opened_at: actix_rt::time::Instant,
}

impl OutboundSession {
    /// Returns the time since the connection opened. Uses the runtime's clock, as the stream's
    /// other timeouts do.
    fn now(&self) -> Instant {
        Instant::ZERO + self.opened_at.elapsed()
    }
}

impl Outbound {
    /// Sends queued payloads until the stream becomes idle. `Ok` means that the peer has received
    /// them all.
    pub(super) async fn run(self) -> Result<(), LinkError> {
        while !self.queue.is_empty() {
            let mut channel = self.endpoint.dial_member(&*self.connector, &self.peer).await?;
            channel.send(&StealFrame::Parcels).await?;
            let (reader, writer) = channel.split();
            let progress = RefCell::new(Progress::new(Instant::ZERO));
            let opened_at = actix_rt::time::Instant::now();
            let session = OutboundSession { progress, is_closing: Cell::new(false), opened_at };
            tokio::select! {
                biased;
                Err(error) = self.write(writer, &session) => return Err(error),
                closed = self.read_receipts(reader, &session) => closed?,
                error = self.monitor(&session) => return Err(error),
            }
        }
        Ok(())
    }

    async fn write(
        &self,
        mut writer: ChannelWriter,
        session: &OutboundSession,
    ) -> Result<!, LinkError> {
        let PeerQueue { outbox, wake_writer, has_sent } = &*self.queue;
        loop {
            let (now, is_empty) = (session.now(), self.queue.is_empty());
            let is_idle = is_empty && session.progress.borrow().is_idle(now);
            if is_idle || (writer.is_outdated() && outbox.borrow().is_between_payloads()) {
                session.progress.borrow_mut().send(now);
                session.is_closing.set(true);
                writer.send(&ParcelFrame::Close).await?;
                return pending().await;
            }
            if is_empty {
                wake_writer.notified().await;
                continue;
            }
            has_sent.set(true);
            let frame = ParcelFrame::Pieces(outbox.borrow_mut().take_frame());
            session.progress.borrow_mut().send(now);
            writer.send(&frame).await?;
            if !self.queue.is_empty() {
                // Encrypting a whole backlog at once would hold up the arbiter.
                yield_now().await;
            }
        }
    }

    /// Returns when the peer has confirmed the end of the stream.
    async fn read_receipts(
        &self,
        mut reader: ChannelReader,
        session: &OutboundSession,
    ) -> Result<(), LinkError> {
        loop {
            let ParcelReceipt { frames, has_lost } = reader.receive().await?;
            if has_lost {
                self.services.report_loss(&self.peer.id);
            }
            session.progress.borrow_mut().confirm(session.now(), frames);
            if session.is_closing.get() && session.progress.borrow().is_confirmed() {
                return Ok(());
            }
        }
    }

    async fn monitor(&self, session: &OutboundSession) -> LinkError {
        loop {
            sleep(PARCEL_RECEIPT_EVERY).await;
            if !is_member(&self.table, &self.peer.id, self.peer.generation) {
                return LinkError::NoMember;
            }
            if session.progress.borrow().is_stalled(session.now()) {
                return LinkError::ResponseTimeout;
            }
            // Wake the writer. It closes the stream if the stream is idle or the encryption key is
            // outdated.
            self.queue.wake_writer.notify_one();
        }
    }
}
