//! `Overseer` decides when a node must stop, and why.
//!
//! The overseer turns notices and actor failures into a single decision, so that no other actor
//! needs to know how a node is stopped. It owns the node's join status, the stop reason and whether
//! an operator has requested a drain, and publishes them on watch channels. If the overseer dies,
//! those channels close and the node stops.
//!
//! It receives [`NodeNotice`] from the membership store and the lease keeper, and reports of actors
//! that died. It sends [`RegisterAgain`] to the lease keeper.

use std::net::SocketAddr;

use crate::runtime::fair::FairContext;
use actix::prelude::*;
use meshwork_protocol::id::Generation;
use tokio::sync::{mpsc, watch};

use crate::runtime::messages::{NodeNotice, RegisterAgain};
use crate::runtime::start::{ActorDeath, node_actor};

/// The reason why a node stopped. Returned by `Mesh::stopped`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// The node was shut down on request.
    ShutDown,
    /// Another live node has the same id.
    IdInUse {
        /// The address of the other node.
        holder: SocketAddr,
    },
    /// A newer process with the same node id has replaced this one.
    Fenced {
        /// The generation of the newer process.
        by: Generation,
    },
    /// The database was removed, moved, replaced, restored or upgraded while the node was using it.
    ///
    /// A temporary outage of the database does not stop a node.
    StoreGone {
        /// A description of what happened to the database.
        reason: String,
    },
    /// One of the node's actors stopped unexpectedly.
    ActorDied {
        /// The type name of the actor.
        actor: String,
        /// The panic message, or a description of how the actor stopped.
        reason: String,
    },
    /// One of the node's threads was blocked for longer than `MeshBuilder::stall_limit`, for
    /// example by a handler that never yields.
    ArbiterBlocked {
        /// The name of the blocked arbiter: `control`, `work`, `tenant-0`, `tenant-1` and so on.
        arbiter: String,
    },
    /// The actix `System` that the node ran in has stopped.
    SystemEnded,
    /// The node shut down gracefully because an operator asked for that, with `Mesh::drain_node`,
    /// `meshwork drain` or the dashboard. This is not a failure.
    Drained,
}

impl std::fmt::Display for StopReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::ShutDown => f.write_str("shutdown was requested"),
            Self::IdInUse { holder } => {
                write!(
                    f,
                    "a live node at {holder} already has this id; choose another id, or stop that \
                     node"
                )
            }
            Self::Fenced { by } => {
                write!(
                    f,
                    "a newer process with the same node id (generation {by}) has replaced this one"
                )
            }
            Self::StoreGone { reason } => write!(f, "the store is gone: {reason}"),
            Self::ActorDied { actor, reason } => write!(f, "the {actor} actor stopped: {reason}"),
            Self::ArbiterBlocked { arbiter } => {
                write!(
                    f,
                    "arbiter `{arbiter}` was blocked for longer than stall_limit; move blocking \
                     code to job_blocking"
                )
            }
            Self::SystemEnded => f.write_str("the actix System stopped"),
            Self::Drained => f.write_str("an operator drained the node"),
        }
    }
}

/// A node's progress in joining the mesh through its seeds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Joining {
    /// Whether the node has joined through at least one seed.
    pub joined: bool,
    /// The seeds for which the last attempt to join failed, as pairs of seed and reason.
    pub unreachable: Vec<(String, String)>,
    /// The seeds that responded but belong to a different mesh. They are also listed in
    /// `unreachable`. With its current configuration, this node cannot join through them.
    pub refused: Vec<(String, String)>,
}

/// The node's join status. Wraps [`Joining`], which is public and cannot gain a field.
#[derive(Clone, Debug, Default)]
pub struct JoinStatus {
    /// The progress in joining through other nodes.
    pub joining: Joining,
    /// Whether every seed address has turned out to belong to this node, as happens if the seed is
    /// the name of a service with only one replica. The flag stays set, so that a second replica
    /// which fails to start does not make the first one unready.
    pub is_own_seed: bool,
}

/// The actor that decides when the node must stop.
pub struct Overseer {
    stop: watch::Sender<Option<StopReason>>,
    seeding: watch::Sender<JoinStatus>,
    drain: watch::Sender<bool>,
    deaths: Option<mpsc::UnboundedReceiver<ActorDeath>>,
    register: Recipient<RegisterAgain>,
}

impl Overseer {
    /// Creates an overseer that watches `deaths`, and publishes on `stop`, `seeding` and `drain`.
    pub fn new(
        stop: watch::Sender<Option<StopReason>>,
        seeding: watch::Sender<JoinStatus>,
        drain: watch::Sender<bool>,
        deaths: mpsc::UnboundedReceiver<ActorDeath>,
        register: Recipient<RegisterAgain>,
    ) -> Self {
        Self { stop, seeding, drain, deaths: Some(deaths), register }
    }

    /// Publishes the stop reason, unless one is already set.
    fn stop(&self, reason: StopReason) {
        self.stop.send_if_modified(|stop| {
            let first = stop.is_none();
            if first {
                *stop = Some(reason);
            }
            first
        });
    }
}

node_actor!(Overseer);

impl Actor for Overseer {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if let Some(mut deaths) = self.deaths.take() {
            ctx.add_stream(futures_util::stream::poll_fn(move |cx| deaths.poll_recv(cx)));
        }
    }
}

impl StreamHandler<ActorDeath> for Overseer {
    fn handle(&mut self, ActorDeath { actor, reason }: ActorDeath, _: &mut Self::Context) {
        self.stop(StopReason::ActorDied { actor: actor.into(), reason });
    }

    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<NodeNotice> for Overseer {
    type Result = ();

    fn handle(&mut self, notice: NodeNotice, _: &mut Self::Context) {
        match notice {
            NodeNotice::GenerationTooLow { at_least } => {
                self.register.do_send(RegisterAgain { at_least });
            }
            NodeNotice::StoreGone(reason) => self.stop(StopReason::StoreGone { reason }),
            NodeNotice::DrainRequested => {
                self.drain.send_replace(true);
            }
            NodeNotice::Fenced { by } => self.stop(StopReason::Fenced { by }),
            NodeNotice::Refused { holder } => self.stop(StopReason::IdInUse { holder }),
            NodeNotice::Joined => self.seeding.send_modify(|seeding| {
                seeding.joining = Joining { joined: true, ..Joining::default() };
            }),
            NodeNotice::OwnSeed => self.seeding.send_modify(|seeding| {
                seeding.joining = Joining { joined: seeding.joining.joined, ..Joining::default() };
                seeding.is_own_seed = true;
            }),
            NodeNotice::SeedUnreachable { seed, reason, refused } => {
                if refused {
                    tracing::warn!(
                        seed,
                        reason,
                        runbook = "docs/runbook/nodes.md#cannot-join",
                        "a seed (a node to join through) rejected this node because their mesh \
                         settings or stores differ; will retry, but a starting node fails if \
                         every seed rejects it",
                    );
                } else {
                    tracing::warn!(
                        seed,
                        reason,
                        runbook = "docs/runbook/nodes.md#cannot-join",
                        "failed to join through a seed; will retry",
                    );
                }
                self.seeding.send_modify(|seeding| {
                    let Joining { unreachable, refused: others, .. } = &mut seeding.joining;
                    unreachable.retain(|(known, _)| *known != seed);
                    others.retain(|(known, _)| *known != seed);
                    if refused {
                        others.push((seed.clone(), reason.clone()));
                    }
                    unreachable.push((seed, reason));
                });
            }
        }
    }
}
