//! `Overseer`: decides when a node must stop, and why.
//!
//! Owns the node's condition. Receives [`NodeNotice`] from the membership store, and the ends of
//! actors. Sends [`RegisterAgain`] to the lease keeper, and publishes whether the node has joined and
//! whether it must stop. On death the node stops, for the channel that says so closes.

use std::net::SocketAddr;

use crate::runtime::fair::FairContext;
use actix::prelude::*;
use meshwork_protocol::id::Generation;
use tokio::sync::{mpsc, watch};

use crate::runtime::messages::{NodeNotice, RegisterAgain};
use crate::runtime::start::Death;

/// Why a node stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// It was shut down.
    ShutDown,
    /// Another live node has its id.
    IdInUse {
        /// Where that one answers.
        holder: SocketAddr,
    },
    /// A newer generation of its id is in the mesh.
    Fenced {
        /// The newer one.
        by: Generation,
    },
    /// Its store is gone: the database was deleted, moved or replaced.
    StoreGone {
        /// What has become of it.
        reason: String,
    },
    /// One of its actors ended.
    ActorDied {
        /// Its type.
        actor: String,
        /// What it said.
        reason: String,
    },
    /// One of its arbiters was blocked for longer than `MeshBuilder::stall_limit`, by a handler that
    /// does not return to it.
    ArbiterBlocked {
        /// Which one: `control`, `work`, or `tenant-0` and so on.
        arbiter: String,
    },
    /// Its `System` ended.
    SystemEnded,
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
        }
    }
}

/// How far a node has come with its seeds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Joining {
    /// A seed has answered.
    pub joined: bool,
    /// The seeds that did not answer at their last try, and why.
    pub unreachable: Vec<(String, String)>,
    /// Those of them that did answer, and are of another mesh: this node is not one of it as it is set
    /// up.
    pub refused: Vec<(String, String)>,
}

/// The actor.
pub struct Overseer {
    stop: watch::Sender<Option<StopReason>>,
    joining: watch::Sender<Joining>,
    deaths: Option<mpsc::UnboundedReceiver<Death>>,
    register: Recipient<RegisterAgain>,
}

impl Overseer {
    /// Publishes in `stop` and `joining` what it learns from `deaths` and from notices.
    pub fn new(
        stop: watch::Sender<Option<StopReason>>,
        joining: watch::Sender<Joining>,
        deaths: mpsc::UnboundedReceiver<Death>,
        register: Recipient<RegisterAgain>,
    ) -> Self {
        Self { stop, joining, deaths: Some(deaths), register }
    }

    /// The first reason counts.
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

impl Actor for Overseer {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if let Some(mut deaths) = self.deaths.take() {
            ctx.add_stream(futures_util::stream::poll_fn(move |cx| deaths.poll_recv(cx)));
        }
    }
}

impl StreamHandler<Death> for Overseer {
    fn handle(&mut self, Death { actor, reason }: Death, _: &mut Self::Context) {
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
            NodeNotice::Fenced { by } => self.stop(StopReason::Fenced { by }),
            NodeNotice::Refused { holder } => self.stop(StopReason::IdInUse { holder }),
            NodeNotice::Joined => self.joining.send_modify(|joining| {
                joining.joined = true;
                joining.unreachable.clear();
                joining.refused.clear();
            }),
            NodeNotice::SeedUnreachable { seed, reason, refused } => {
                if refused {
                    tracing::warn!(
                        seed,
                        reason,
                        runbook = "docs/RUNBOOK.md#cannot-join",
                        "a seed belongs to a different mesh; will retry",
                    );
                } else {
                    tracing::warn!(
                        seed,
                        reason,
                        runbook = "docs/RUNBOOK.md#cannot-join",
                        "failed to join through a seed; will retry",
                    );
                }
                self.joining.send_modify(|joining| {
                    let Joining { unreachable, refused: others, .. } = joining;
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
