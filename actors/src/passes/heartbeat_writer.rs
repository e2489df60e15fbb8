//! `HeartbeatWriter` periodically increments the heartbeats of this process's workers and clients.
//!
//! It owns only its timer, and neither receives nor sends messages. It runs separately from the
//! worker threads, so a long pass does not stall the heartbeat.
//!
//! If it dies, the node stops. Until the process exits, watchdogs see the stalled heartbeats, check
//! the locks, and find that the workers are still alive.

use actix::prelude::*;
use meshwork_protocol::passes::bounds::PASS_BEAT_EVERY;

use super::directory::heartbeat::Heartbeat;
use crate::runtime::fair::FairContext;
use crate::runtime::start::node_actor;

/// The actor that writes this process's heartbeats.
pub struct HeartbeatWriter(Heartbeat);

impl HeartbeatWriter {
    /// Creates the actor.
    pub fn new(heartbeat: Heartbeat) -> Self {
        Self(heartbeat)
    }
}

node_actor!(HeartbeatWriter);

impl Actor for HeartbeatWriter {
    type Context = FairContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.0.beat();
        ctx.run_interval(PASS_BEAT_EVERY, |writer, _| writer.0.beat());
    }
}
