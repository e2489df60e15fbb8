//! `StealListener` serves steal requests from other nodes.
//!
//! It owns the TCP listener of the steal port, one session per connection, and the rate limit. It
//! receives connections, and sends [`Surrender`] and [`Settle`] to the deque owner. For a connection
//! that carries application traffic, it sends [`Attach`] to the courier. If it dies, the node stops.
//!
//! The handshake identifies the stealing node. That node must be a live member, and its generation
//! must match the member table. The listener sends any other node an empty offer, and does not
//! involve the deque owner. If stealing from this node is disabled, every node gets an empty offer.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use crate::runtime::fair::FairContext;
use crate::runtime::start::node_actor;
use actix::prelude::*;
use actix_rt::time::timeout;
use arc_swap::ArcSwap;
use futures_util::FutureExt as _;
use meshwork_protocol::dispatch::steal::RateLimit;
use meshwork_protocol::id::Owner;
use meshwork_protocol::transport::handshake::Port;
use meshwork_protocol::wire::datagram::Sender;
use meshwork_protocol::wire::stream::{Offer, OfferedJob, StealFrame, StreamError};
use tokio::net::TcpListener;

use crate::courier::inbound::Attach;
use crate::jobs::messages::{Settle, Surrender};
use crate::membership::member_table::{MemberTable, is_member};
use crate::runtime::clock::Clock;
use crate::transport::channel::Endpoint;
use crate::transport::links::LinkError;
use crate::transport::listener::{Admitted, listen};

/// A thief that sends nothing for this long is disconnected.
const SESSION_IDLE: Duration = Duration::from_secs(60);

/// The recipients of the listener's messages.
pub struct Recipients {
    /// `DequeOwner`.
    pub surrender: Recipient<Surrender>,
    /// `DequeOwner`.
    pub settle: Recipient<Settle>,
    /// `Courier`.
    pub attach: Recipient<Attach>,
}

/// The actor that serves steal requests.
pub struct StealListener {
    /// Moved into the listening task when the actor starts.
    port: Option<(TcpListener, Endpoint, Victim)>,
}

impl StealListener {
    /// Creates the actor from a bound listener. Must be called on the arbiter that will run it. If
    /// `serves` is `false`, every thief gets an empty offer.
    ///
    /// # Panics
    /// Panics if the listener cannot be registered with the runtime, since the node cannot run
    /// without it.
    pub fn new(
        endpoint: Endpoint,
        table: Arc<ArcSwap<MemberTable>>,
        listener: std::net::TcpListener,
        limit: RateLimit,
        serves: bool,
        recipients: Recipients,
    ) -> Self {
        let listener = TcpListener::from_std(listener)
            .expect("failed to register the steal listener with the runtime");
        let victim =
            Victim { table, limit: RefCell::new(limit), serves, is_encrypted: false, recipients };
        Self { port: Some((listener, endpoint, victim)) }
    }

    /// Sets whether the node encrypts payloads. It then offers only claims, and thieves read the
    /// jobs from the store. A thief without the key could otherwise run a job and store its result
    /// unencrypted.
    #[must_use]
    pub fn encrypted(mut self, is_encrypted: bool) -> Self {
        self.port.iter_mut().for_each(|(.., victim)| victim.is_encrypted = is_encrypted);
        self
    }
}

node_actor!(StealListener);

impl Actor for StealListener {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if let Some((listener, endpoint, victim)) = self.port.take() {
            let serve = async move |thief| victim.serve(thief).await;
            ctx.spawn(listen(listener, endpoint, Port::Steal, serve).map(drop).into_actor(self));
        }
    }
}

/// The state shared by the sessions of all thieves.
struct Victim {
    table: Arc<ArcSwap<MemberTable>>,
    limit: RefCell<RateLimit>,
    serves: bool,
    is_encrypted: bool,
    recipients: Recipients,
}

impl Victim {
    async fn serve(&self, admitted: Admitted) -> Result<(), LinkError> {
        let Admitted { mut channel, peer: thief, source, entry: place } = admitted;
        while let Ok(frame) = timeout(SESSION_IDLE, channel.receive()).await {
            match frame? {
                None => break,
                Some(StealFrame::Request { seq, max, load }) => {
                    let offer = if self.serves
                        && is_member(&self.table, &thief.node, thief.generation)
                    {
                        let allowed =
                            self.limit.borrow_mut().allow_from(Clock.now(), &thief.node, source);
                        let max = if allowed { max as usize } else { 0 };
                        let surrender = Surrender { thief: owner(&thief), seq, max, load };
                        // A closed mailbox means that the node is stopping.
                        let Ok(mut offer) = self.recipients.surrender.send(surrender).await else {
                            break;
                        };
                        for job in offer.jobs.iter_mut().filter(|_| self.is_encrypted) {
                            *job = OfferedJob::Named(job.claim());
                        }
                        offer
                    } else {
                        empty_offer(seq)
                    };
                    channel.send(&StealFrame::Offer(offer)).await?;
                }
                Some(StealFrame::Settle { offer, taken }) => {
                    // Await the reply, so that a thief cannot flood the deque owner with these
                    // messages.
                    let settle = Settle { thief: owner(&thief), offer, taken };
                    if self.recipients.settle.send(settle).await.is_err() {
                        break;
                    }
                }
                Some(StealFrame::Parcels) => {
                    if let Ok(Some(inbound)) = self.recipients.attach.send(Attach(thief)).await {
                        place.move_to_parcels();
                        inbound.run(channel).await;
                    }
                    break;
                }
                Some(_) => {
                    return Err(StreamError::Unexpected(
                        "the peer sent an offer of jobs, but on this connection it may only \
                         request jobs",
                    )
                    .into());
                }
            }
        }
        Ok(())
    }
}

fn empty_offer(seq: u32) -> Offer {
    Offer { seq, offer: 0, expires_ms: 0, jobs: Vec::new(), load: None }
}

fn owner(thief: &Sender) -> Owner {
    Owner { node: thief.node.clone(), generation: thief.generation }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use meshwork_protocol::id::{Generation, Incarnation, NodeId};
    use meshwork_protocol::member::load::Load;
    use meshwork_protocol::member::{Member, MemberState};
    use tokio::net::TcpStream;

    use super::*;
    use crate::runtime::fair::StartFair;
    use crate::transport::channel::tests::endpoint;

    /// A fake deque owner that echoes each request's `max` as the offer's number.
    pub(crate) struct Deque;

    impl Actor for Deque {
        type Context = FairContext<Self>;
    }

    impl Handler<Surrender> for Deque {
        type Result = MessageResult<Surrender>;

        fn handle(&mut self, surrender: Surrender, _: &mut Self::Context) -> Self::Result {
            MessageResult(Offer { offer: surrender.max as u64, ..empty_offer(surrender.seq) })
        }
    }

    impl Handler<Settle> for Deque {
        type Result = ();

        fn handle(&mut self, _: Settle, _: &mut Self::Context) {}
    }

    impl Handler<Attach> for Deque {
        type Result = MessageResult<Attach>;

        fn handle(&mut self, _: Attach, _: &mut Self::Context) -> Self::Result {
            MessageResult(None)
        }
    }

    pub(crate) fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    pub(crate) fn present(name: &str, generation: u64) -> Member {
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        Member {
            id: node(name),
            generation: Generation(generation),
            incarnation: Incarnation::default(),
            state: MemberState::Alive,
            gossip: addr,
            steal: addr,
            handlers: Default::default(),
            accusers: Default::default(),
            tags: Default::default(),
        }
    }

    fn listen(serves: bool) -> SocketAddr {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let addr = listener.local_addr().unwrap();
        let table = MemberTable { epoch: 1, members: Arc::from([present("thief", 7)]) };
        let victim = Deque.start_fair().into_addr();
        StealListener::new(
            endpoint("victim", 1),
            Arc::new(ArcSwap::from_pointee(table)),
            listener,
            RateLimit::new(1),
            serves,
            Recipients {
                surrender: victim.clone().recipient(),
                settle: victim.clone().recipient(),
                attach: victim.recipient(),
            },
        )
        .start_fair();
        addr
    }

    /// Sends two requests for four jobs each, and returns the offers.
    async fn ask_twice(addr: SocketAddr, thief: &str, generation: u64) -> [Offer; 2] {
        let stream = Box::new(TcpStream::connect(addr).await.unwrap());
        let (mut channel, _) =
            endpoint(thief, generation).initiate(Port::Steal, stream).await.unwrap();
        let mut offers = Vec::new();
        for seq in [5, 6] {
            let request = StealFrame::Request { seq, max: 4, load: Load::default() };
            channel.send(&request).await.unwrap();
            match channel.expect().await.unwrap() {
                StealFrame::Offer(offer) => offers.push(offer),
                other => panic!("{other:?}"),
            }
        }
        offers.try_into().unwrap()
    }

    #[test_macros::actix]
    async fn steal_requests_of_a_member_are_served_until_it_exceeds_the_rate_limit() {
        let offers = ask_twice(listen(true), "thief", 7).await;
        assert_eq!(offers, [Offer { offer: 4, ..empty_offer(5) }, empty_offer(6)]);
    }

    #[test_macros::actix]
    async fn thief_with_an_unknown_name_or_a_wrong_generation_gets_empty_offers() {
        let addr = listen(true);
        for (thief, generation) in [("stranger", 7), ("thief", 6), ("thief", 8)] {
            assert_eq!(ask_twice(addr, thief, generation).await, [empty_offer(5), empty_offer(6)]);
        }
        assert_eq!(ask_twice(addr, "thief", 7).await[0].offer, 4, "nor does the rate limit");
    }

    #[test_macros::actix]
    async fn node_with_stealing_disabled_offers_nothing() {
        assert_eq!(ask_twice(listen(false), "thief", 7).await, [empty_offer(5), empty_offer(6)]);
    }
}
