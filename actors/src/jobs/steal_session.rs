//! The connection from a stealing node (the thief) to one node that it steals from (the victim).

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use meshwork_protocol::dispatch::steal::AskError;
use meshwork_protocol::id::{JobId, NodeId};
use meshwork_protocol::member::Member;
use meshwork_protocol::wire::stream::{Offer, StealFrame, StreamError};
use tokio::sync::mpsc;

use crate::runtime::load_cell::LoadCell;
use crate::transport::channel::{Channel, Endpoint};
use crate::transport::links::{Connector, LinkError};

/// An idle connection is closed after this time.
const CONNECTION_IDLE: Duration = Duration::from_secs(30);

/// The result of a steal request, for `Stealer`.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct OfferArrived {
    /// The victim.
    pub(super) victim: NodeId,
    /// The request's number.
    pub(super) seq: u32,
    /// The victim's offer, or the reason that none arrived.
    pub(super) answer: Result<Offer, AskError>,
}

/// A frame for a session to send.
pub(super) enum SessionCommand {
    /// Requests jobs. The reply is an [`OfferArrived`].
    Ask { seq: u32, max: u32 },
    /// Reports which jobs of an offer this node took. There is no reply.
    Settle { offer: u64, taken: Vec<JobId> },
}

/// One connection to a victim. The victim answers steal requests in order, and does not answer
/// `Settle` frames.
pub(super) struct StealSession {
    pub(super) endpoint: Endpoint,
    pub(super) load: Arc<LoadCell>,
    pub(super) connector: Arc<dyn Connector>,
    pub(super) victim: Member,
    pub(super) stealer: Recipient<OfferArrived>,
}

impl StealSession {
    /// Sends the commands from `queue` until it is closed or has been idle for [`CONNECTION_IDLE`].
    pub(super) async fn run(self, mut queue: mpsc::Receiver<SessionCommand>) {
        let mut channel: Option<Channel> = None;
        while let Ok(Some(command)) = actix_rt::time::timeout(CONNECTION_IDLE, queue.recv()).await {
            match command {
                SessionCommand::Ask { seq, max } => {
                    let asked = self.ask(&mut channel, seq, max).await;
                    if let Err(error) = &asked {
                        tracing::debug!(victim = %self.victim.id, %error, "a steal request failed");
                        self.endpoint.metrics.steals_failed.increment();
                        channel = None;
                    }
                    let answer = asked.map_err(|error| match error {
                        LinkError::ConnectTimeout | LinkError::Io(_) => AskError::Unreachable,
                        LinkError::ResponseTimeout | LinkError::WriteTimeout => AskError::TimedOut,
                        _ => AskError::Broken,
                    });
                    let victim = self.victim.id.clone();
                    self.stealer.do_send(OfferArrived { victim, seq, answer });
                }
                SessionCommand::Settle { offer, taken } => {
                    if self.settle(&mut channel, offer, taken).await.is_err() {
                        channel = None;
                    }
                }
            }
        }
    }

    async fn open<'a>(
        &self,
        channel: &'a mut Option<Channel>,
    ) -> Result<&'a mut Channel, LinkError> {
        if channel.as_ref().is_none_or(Channel::is_outdated) {
            *channel = Some(self.endpoint.dial_member(&*self.connector, &self.victim).await?);
        }
        Ok(channel.as_mut().expect("it was opened"))
    }

    async fn ask(
        &self,
        channel: &mut Option<Channel>,
        seq: u32,
        max: u32,
    ) -> Result<Offer, LinkError> {
        let channel = self.open(channel).await?;
        let load = self.load.load();
        channel.send(&StealFrame::Request { seq, max, load }).await?;
        loop {
            match channel.expect().await? {
                // Skip a late reply to an abandoned request.
                StealFrame::Offer(offer) if offer.seq != seq => {}
                StealFrame::Offer(offer) => return Ok(offer),
                _ => {
                    return Err(StreamError::Unexpected(
                        "this node asked the peer for jobs to steal, but the reply was not an \
                         offer of jobs",
                    )
                    .into());
                }
            }
        }
    }

    async fn settle(
        &self,
        channel: &mut Option<Channel>,
        offer: u64,
        taken: Vec<JobId>,
    ) -> Result<(), LinkError> {
        let channel = self.open(channel).await?;
        channel.send(&StealFrame::Settle { offer, taken }).await
    }
}
