//! The simulated type of durable actor. Its state lists the messages that have changed it.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::durable::{Codec, TimerEntry, TurnData, message_of_timer};
use crate::id::{JobId, NodeId};
use crate::job::encoding::TimerOrigin;
use crate::job::fields::{Whole, decode_whole};
use crate::job::{Due, JobSpec, Terms};
use crate::store::NewJob;

/// The state of a simulated actor.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Ledger {
    /// The messages that have changed the state, in order.
    pub entries: Vec<JobId>,
    /// The timers by name, each with the id of its first job and the number of times it has yet to
    /// fire.
    pub armed: BTreeMap<u8, (JobId, u8)>,
    /// The number of ticks received from timers that were already reset, cleared or used up.
    pub stray_ticks: u32,
    /// The field that `Version::NewField` adds. It counts the entries written by versions that know
    /// this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    marks: Option<usize>,
}

/// A simulated release of the application code that defines [`Ledger`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// The first release.
    First,
    /// Adds a field, so the first release cannot read the states that it writes.
    NewField,
    /// Adds the field and also raises the state's format number, so the other releases cannot read
    /// the states that it writes.
    NewFormat,
}

/// What a message does to the ledger if it succeeds. Every variant except `Read` adds an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LedgerOp {
    /// Changes nothing.
    Read,
    /// Only adds its entry.
    Write,
    /// Sends a `Write` to the actor with this address. The new message's id is
    /// `job.id.child("sent")`.
    Pay(Arc<str>),
    /// Sets or resets a timer.
    Arm {
        /// The timer's name.
        name: u8,
        /// The timer's delay and period, in milliseconds.
        ms: u64,
        /// How many times the timer fires. 0 clears it.
        ticks: u8,
    },
    /// The message of a fired timer. Contains the timer's name and the id of its first job.
    Tick(u8, JobId),
}

/// The reply to a message.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LedgerReply {
    /// The number of entries before the message.
    pub position: usize,
    /// The ledger's `marks` field before the message, if the node's [`Version`] has that field.
    pub marks: Option<usize>,
}

/// The arguments of a message.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::sim) struct LedgerMessage {
    /// The encoded [`AttemptScript`](super::AttemptScript) of the message's attempts.
    pub(in crate::sim) play: Arc<str>,
    pub(in crate::sim) deed: LedgerOp,
}

impl LedgerMessage {
    pub(super) fn of(job: &JobSpec) -> Self {
        serde_json::from_str(&job.arguments).expect("the arguments of a message")
    }

    pub(in crate::sim) fn arguments(&self) -> Arc<str> {
        serde_json::to_string(self).expect("it has no map").into()
    }
}

impl Ledger {
    /// The name of the type.
    pub const NAME: &str = "ledger";

    /// Applies a message to the actor's ledger, and returns the reply.
    pub(super) fn handle(context: &mut TurnData, job: &JobSpec, node: &NodeId) -> Arc<str> {
        let it: &mut Self =
            context.state.as_mut().and_then(|it| it.downcast_mut()).expect("a ledger");
        let LedgerMessage { play, deed } = LedgerMessage::of(job);
        let receipt = LedgerReply { position: it.entries.len(), marks: it.marks };
        if deed != LedgerOp::Read {
            it.entries.push(job.id);
            it.marks = it.marks.map(|marks| marks + 1);
        }
        // A message that this handler sends reuses the current message's script of run times and
        // failures.
        let child = |name, deed, serial| JobSpec {
            id: job.id.child(name),
            arguments: LedgerMessage { play, deed }.arguments(),
            origin: node.clone(),
            terms: Terms { serial, queue: job.terms.queue.clone(), ..Terms::default() },
            ..job.clone()
        };
        let mut send = |spec: JobSpec| {
            context.jobs.push(NewJob {
                spec: spec.into(),
                affinity: node.clone(),
                claim: false,
                start: false,
            });
        };
        match deed {
            LedgerOp::Read | LedgerOp::Write => {}
            LedgerOp::Pay(to) => {
                send(JobSpec { key: Some(to.clone()), ..child("sent", LedgerOp::Write, Some(to)) });
            }
            LedgerOp::Arm { name, ms, ticks } => {
                let first = job.id.child("timer");
                let (due, origin, message) =
                    (Due::After { ms }, TimerOrigin::Timer.node(), message_of_timer(first));
                send(JobSpec { due, origin, ..child("timer", LedgerOp::Tick(name, first), None) });
                let repeating = TimerEntry::repeating(message, ms);
                context.timers.0.insert_sorted(
                    name.to_string(),
                    if ticks > 1 { repeating } else { TimerEntry::Once(message) },
                );
                it.armed.insert(name, (first, ticks));
            }
            LedgerOp::Tick(name, first) => match it.armed.get_mut(&name) {
                Some((armed, left)) if *armed == first => *left -= 1,
                _ => it.stray_ticks += 1,
            },
        }
        for (name, _) in it.armed.extract_if(.., |_, (_, left)| *left == 0) {
            context.timers.0.shift_remove(&name.to_string());
        }
        serde_json::to_string(&receipt).expect("two numbers").into()
    }
}

/// The fields of [`Ledger`] that `Version::First` knows.
#[derive(Serialize, Deserialize)]
struct FirstLedger {
    entries: Vec<JobId>,
    armed: BTreeMap<u8, (JobId, u8)>,
    stray_ticks: u32,
}

impl Codec for Version {
    fn format(&self) -> u32 {
        (*self == Self::NewFormat).into()
    }

    fn initial(&self) -> Result<Box<dyn Any>, String> {
        Ok(Box::new(Ledger { marks: (*self != Self::First).then_some(0), ..Ledger::default() }))
    }

    fn decode(&self, _: u32, json: &str) -> Result<Whole<Box<dyn Any>>, String> {
        let ledger = if *self == Self::First {
            decode_whole(json).map(|FirstLedger { entries, armed, stray_ticks }| Ledger {
                entries,
                armed,
                stray_ticks,
                marks: None,
            })
        } else {
            decode_whole(json).map(|it: Ledger| Ledger { marks: it.marks.or(Some(0)), ..it })
        };
        let value = Box::new(ledger.map_err(|error| error.to_string())?);
        Ok(Whole { value, has_removed: false })
    }

    fn encode(&self, state: &dyn Any) -> Result<Box<RawValue>, String> {
        to_raw_value(state.downcast_ref::<Ledger>().ok_or("no ledger")?)
            .map_err(|error| error.to_string())
    }
}
