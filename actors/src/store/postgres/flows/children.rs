//! Lets a step claim the children that it inserts.
//!
//! The node learns of these claims only from the reply to the call that stores the step. If that
//! reply is lost, the next exchange finds the claims by their stamps and releases them, without
//! counting an attempt.

use meshwork_protocol::id::NodeId;
use meshwork_protocol::store::{SaveStep, Saved};
use serde::Serialize;

use crate::store::postgres::database::PgDatabase;
use crate::store::postgres::exchange::to_json;
use crate::store::postgres::rows::number;

/// The field `owner` of a request to `meshwork.post`.
#[derive(Serialize)]
pub(crate) struct Claimant {
    pub(crate) node: NodeId,
    pub(crate) generation: i64,
    /// The children's stamps start at this value plus one.
    pub(crate) stamp: i64,
    /// Whether to start the child immediately. `None` unless the step has exactly one child and
    /// `meshwork.insert_claimed` can insert it.
    pub(crate) starts: Option<bool>,
    #[serde(skip)]
    children: usize,
}

impl Claimant {
    pub(crate) fn of(step: &SaveStep) -> Option<Self> {
        let owner = step.claimant()?;
        let starts = match &step.jobs[..] {
            [child] if child.is_immediate(&owner.node) => Some(child.start),
            _ => None,
        };
        let (node, generation) = (owner.node.clone(), number(owner.generation.0));
        Some(Self { node, generation, stamp: 0, starts, children: step.jobs.len() })
    }

    /// Reserves new stamps, and returns the JSON object `request` with `self` added as its `owner`
    /// field.
    pub(crate) fn stamp_request(&mut self, database: &PgDatabase, request: &str) -> String {
        self.stamp = database.stamps(self.children).start() - 1;
        format!(r#"{{"owner":{},{}"#, to_json(self), &request[1..])
    }

    /// Handles a call whose reply was lost. The next exchange will release the children that the
    /// call claimed, unless `reply` (the reply to the retry) reports those claims.
    pub(crate) fn mark_in_doubt(&self, database: &PgDatabase, reply: Option<&str>) {
        if !matches!(reply.map(serde_json::from_str), Some(Ok(Saved::Claimed(_)))) {
            let stamps = self.stamp + 1..=self.stamp + self.children as i64;
            database.state().stamps_in_doubt.push((self.node.clone(), stamps));
        }
    }
}
