//! Helpers that build the messages, timers and turns of actors.

use std::sync::Arc;
use std::time::Duration;

use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::{Owner, Tenant};
use meshwork_protocol::job::encoding::TimerOrigin;
use meshwork_protocol::job::{Due, JobSpec, Terms};
use meshwork_protocol::store::actors::state::{State, StateKey};
use meshwork_protocol::store::actors::turns::*;

use super::requests::{ask, handlers, spec};

pub fn actor(key: &str) -> StateKey {
    StateKey { tenant: Tenant::default_tenant(), key: key.into() }
}

pub fn message(n: u64, key: &str) -> JobSpec {
    let terms = Terms { serial: Some(key.into()), ..Terms::default() };
    JobSpec { key: Some(key.into()), pinned: true, terms, ..spec(n) }
}

pub fn timer(n: u64, key: &str, ms: u64) -> JobSpec {
    let (origin, due) = (TimerOrigin::Timer.node(), Due::After { ms });
    JobSpec { origin, due, terms: Terms::default(), ..message(n, key) }
}

/// Returns the message of a fired timer.
pub fn fired(n: u64, key: &str) -> JobSpec {
    JobSpec { origin: TimerOrigin::Fired.node(), ..message(n, key) }
}

/// Returns the result `n`, with a duration of `n` milliseconds.
pub fn answer(n: u64) -> MessageOutcome {
    MessageOutcome { result: n.to_string().into(), ran: Duration::from_millis(n) }
}

/// Returns an actor's stored state with this version. Version 0 has no record.
pub fn version(version: i64) -> State {
    State { version, record: (version != 0).then(|| format!("v{version}").into()) }
}

/// Returns a request that opens a turn without claiming a message.
pub fn reading(key: &str) -> OpenTurn {
    OpenTurn {
        key: actor(key),
        known: 0,
        held: None,
        may_claim: false,
        followers: 9,
        probe: None,
        arrivals: Vec::new(),
    }
}

pub fn claiming(key: &str) -> OpenTurn {
    OpenTurn { may_claim: true, ..reading(key) }
}

/// Returns a turn that stores call `n` for an actor without a state.
pub fn calling(n: u64, key: &str) -> CloseTurn {
    CloseTurn { calls: vec![(message(n, key).into(), answer(n))], ..CloseTurn::new(actor(key), 0) }
}

pub async fn open(store: &StoreHandle, owner: &Owner, turn: OpenTurn) -> OpenedTurn {
    let request = OpenTurns { owner: owner.clone(), accepts: handlers(), turns: vec![turn] };
    ask(store, request).await.unwrap().remove(0)
}

pub async fn close(store: &StoreHandle, owner: &Owner, turn: CloseTurn) -> CloseOutcome {
    let request = CloseTurns { owner: owner.clone(), turns: vec![Arc::new(turn)] };
    ask(store, request).await.unwrap().remove(0)
}
