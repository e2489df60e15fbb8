//! Calls `meshwork.open_turns`.

use actix_rt::time::Instant;
use meshwork_protocol::id::{Generation, HandlerName};
use meshwork_protocol::store::actors::{Next, OpenTurn, OpenTurns, Opened};
use meshwork_protocol::store::turns::State;
use meshwork_protocol::store::{StoreError, StoreResult, queue_name};
use serde::Serialize;
use tokio_postgres::Row;
use uuid::Uuid;

use crate::store::postgres::exchange::to_json;
use crate::store::postgres::history::Reached;
use crate::store::postgres::link::Link;
use crate::store::postgres::rows::{Fields, RowError, Whole, job_id, list, number, uuid};
use crate::store::postgres::session::{Access, Session, Tries};
use crate::store::postgres::step::step;
use crate::store::postgres::task::Task;
use crate::store::postgres::upkeep::set_aside;

const OPEN: &str = "SELECT * FROM meshwork.open_turns($1, $2, $3, $4, $5, $6, $7, $8)";

#[derive(Serialize)]
struct TurnRow<'a> {
    tenant: &'a str,
    key: &'a str,
    known: i64,
    may_claim: bool,
    most: i32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    arrivals: Vec<(Uuid, i64)>,
    #[serde(flatten)]
    held: Option<Held>,
    #[serde(flatten)]
    probe: Option<Probe<'a>>,
}

#[derive(Serialize)]
struct Held {
    held: Uuid,
    token: i64,
}

#[derive(Serialize)]
struct Probe<'a> {
    handler: &'a str,
    queue: &'a str,
    limit_key: Option<&'a str>,
}

impl<'a> TurnRow<'a> {
    fn new(turn: &'a OpenTurn) -> Self {
        Self {
            tenant: turn.key.tenant.as_str(),
            key: &turn.key.key,
            known: turn.known,
            may_claim: turn.may_claim,
            most: i32::try_from(turn.followers).unwrap_or(i32::MAX),
            arrivals: turn.arrivals.iter().map(|(job, ms)| (uuid(job), number(*ms))).collect(),
            held: turn.held.map(|it| Held { held: uuid(&it.job), token: number(it.token.0) }),
            probe: turn.probe.as_deref().map(|it| Probe {
                handler: it.handler.as_str(),
                queue: queue_name(it.terms.queue.as_ref()),
                limit_key: it.terms.limit.as_deref(),
            }),
        }
    }
}

impl Task for OpenTurns {
    async fn run(&self, session: &mut Session, deadline: Instant) -> StoreResult<Vec<Opened>> {
        let Self { owner, accepts, turns } = self;
        let rows = to_json(&turns.iter().map(TurnRow::new).collect::<Vec<_>>());
        let stamps = session.database.stamps(turns.len());
        let open = async |link: &Link, is_repeat: bool| {
            let call = step!(
                OPEN,
                link.database.epoch(),
                owner.node.as_str(),
                number(owner.generation.0),
                is_repeat,
                stamps.start() - 1,
                accepts.names().map(HandlerName::as_str).collect::<Vec<_>>(),
                accepts.queues(),
                &*rows,
            );
            Ok(Reply::new(&link.call(call).await?, owner.generation)?)
        };
        let mut tries = Tries::new(Access::Idempotent, deadline);
        let reply = session.run(&mut tries, open).await;
        if reply.is_err() && tries.is_in_doubt && turns.iter().any(|turn| turn.may_claim) {
            session.database.state().doubts.push((owner.node.clone(), stamps));
        }
        let Reply { opened, unreadable } =
            reply?.ok_or_else(|| StoreError::LeaseLost(owner.clone()))?;
        set_aside(session, unreadable).await;
        let claim = opened.iter().find_map(|it| match &it.next {
            Next::Message(job) => Some(job.claim()),
            _ => None,
        });
        if let Some(claim) = claim {
            session.database.state().history.note_job(claim, Reached::Stored);
        }
        Ok(opened)
    }
}

#[derive(Default)]
struct Reply {
    opened: Vec<Opened>,
    /// The jobs whose rows cannot be decoded, with the reasons.
    unreadable: Vec<(Uuid, String)>,
}

impl Reply {
    /// Returns `None` if the caller has no lease.
    fn new(row: &Row, generation: Generation) -> Result<Option<Self>, RowError> {
        if !row.try_get::<_, bool>("is_live")? {
            return Ok(None);
        }
        let mut reply = Self::default();
        for record in list(row, "opened")? {
            reply.push(record, generation)?;
        }
        Ok(Some(reply))
    }

    /// Decodes a `meshwork.opened`.
    fn push(&mut self, record: &[u8], generation: Generation) -> Result<(), RowError> {
        let mut fields = Fields::of(record)?;
        let state = State { version: fields.next()?, record: fields.text()?.map(Into::into) };
        let timers = fields.next::<Option<Vec<Uuid>>>()?.into_iter().flatten().map(job_id);
        let (kind, late) = (fields.text()?, fields.duration()?.unwrap_or_default());
        let whole = fields.next::<Option<&[u8]>>()?.map(Whole::new).transpose()?;
        let job = whole.and_then(|whole| {
            let note = |error| (whole.id, format!("its row cannot be read: {error}"));
            whole.job(Some(generation)).map_err(|error| self.unreadable.push(note(error))).ok()
        });
        let next = match (kind, job) {
            (None, _) => Next::Nothing,
            (Some("held"), _) => Next::Held,
            (Some("message"), Some(job)) => Next::Message(job),
            (Some("timer" | "lone timer"), Some(job)) => {
                Next::Timer { spec: job.spec, late, is_alone: kind == Some("lone timer") }
            }
            _ => Next::Blocked,
        };
        let is_blocked = next == Next::Blocked;
        let records = fields.next::<Option<Vec<&[u8]>>>()?.unwrap_or_default();
        // A follower that cannot be read is set aside when it is claimed.
        let spec = |record: &&[u8]| Some(Whole::new(record).ok()?.job(None).ok()?.spec);
        let followers: Vec<_> = records.iter().filter(|_| !is_blocked).map_while(spec).collect();
        self.opened.push(Opened {
            state,
            timers: timers.collect(),
            next,
            is_complete: fields.next::<bool>()? && !is_blocked && followers.len() == records.len(),
            followers,
            is_restricted: fields.next()?,
        });
        Ok(())
    }
}
