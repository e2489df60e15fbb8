//! Calls `meshwork.open_turns`.

use actix_rt::time::Instant;
use meshwork_protocol::id::{Generation, HandlerName};
use meshwork_protocol::job::costs::LimitCosts;
use meshwork_protocol::store::actors::state::State;
use meshwork_protocol::store::actors::turns::{NextWork, OpenTurn, OpenTurns, OpenedTurn};
use meshwork_protocol::store::{StoreError, StoreResult, queue_name};
use serde::Serialize;
use tokio_postgres::Row;
use uuid::Uuid;

use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::exchange::to_json;
use crate::store::postgres::maintenance::set_aside;
use crate::store::postgres::query::query;
use crate::store::postgres::rows::{
    EncodedJob, RecordReader, RowError, job_id, list, number, uuid,
};
use crate::store::postgres::session::{AccessMode, PgSession, RetryState};
use crate::store::postgres::stamps::Reached;
use crate::store::postgres::task::Task;

const OPEN: &str = "SELECT * FROM meshwork.open_turns($1, $2, $3, $4, $5, $6, $7, $8)";

#[derive(Serialize)]
struct OpenTurnRow<'a> {
    tenant: &'a str,
    key: &'a str,
    known: i64,
    may_claim: bool,
    most: i32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    arrivals: Vec<(Uuid, i64)>,
    #[serde(flatten)]
    held: Option<HeldClaimRow>,
    #[serde(flatten)]
    probe: Option<ProbeRow<'a>>,
}

#[derive(Serialize)]
struct HeldClaimRow {
    held: Uuid,
    token: i64,
}

#[derive(Serialize)]
struct ProbeRow<'a> {
    handler: &'a str,
    queue: &'a str,
    limit_key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit_costs: Option<&'a LimitCosts>,
}

impl<'a> OpenTurnRow<'a> {
    fn new(turn: &'a OpenTurn) -> Self {
        Self {
            tenant: turn.key.tenant.as_str(),
            key: &turn.key.key,
            known: turn.known,
            may_claim: turn.may_claim,
            most: i32::try_from(turn.followers).unwrap_or(i32::MAX),
            arrivals: turn.arrivals.iter().map(|(job, ms)| (uuid(job), number(*ms))).collect(),
            held: turn
                .held
                .map(|it| HeldClaimRow { held: uuid(&it.job), token: number(it.token.0) }),
            probe: turn.probe.as_deref().map(|it| ProbeRow {
                handler: it.handler.as_str(),
                queue: queue_name(it.terms.queue.as_ref()),
                limit_key: it.terms.limit.as_deref(),
                limit_costs: it.terms.limit_costs.as_ref(),
            }),
        }
    }
}

impl Task for OpenTurns {
    async fn run(
        &self,
        session: &mut PgSession,
        deadline: Instant,
    ) -> StoreResult<Vec<OpenedTurn>> {
        let Self { owner, accepts, turns } = self;
        let rows = to_json(&turns.iter().map(OpenTurnRow::new).collect::<Vec<_>>());
        let stamps = session.database.stamps(turns.len());
        let open = async |conn: &PgConnection, is_repeat: bool| {
            let call = query!(
                OPEN,
                conn.database.epoch(),
                owner.node.as_str(),
                number(owner.generation.0),
                is_repeat,
                stamps.start() - 1,
                accepts.names().map(HandlerName::as_str).collect::<Vec<_>>(),
                accepts.queues(),
                &*rows,
            );
            Ok(OpenTurnsReply::new(&conn.call(call).await?, owner.generation)?)
        };
        let mut tries = RetryState::new(AccessMode::Idempotent, deadline);
        let reply = session.run(&mut tries, open).await;
        if reply.is_err() && tries.is_in_doubt && turns.iter().any(|turn| turn.may_claim) {
            session.database.state().stamps_in_doubt.push((owner.node.clone(), stamps));
        }
        let OpenTurnsReply { opened, unreadable } =
            reply?.ok_or_else(|| StoreError::LeaseLost(owner.clone()))?;
        set_aside(session, unreadable).await;
        let claim = opened.iter().find_map(|it| match &it.next {
            NextWork::Message(job) => Some(job.claim()),
            _ => None,
        });
        if let Some(claim) = claim {
            session.database.state().history.note_job(claim, Reached::Stored);
        }
        Ok(opened)
    }
}

#[derive(Default)]
struct OpenTurnsReply {
    opened: Vec<OpenedTurn>,
    /// The jobs whose rows cannot be decoded, with the reasons.
    unreadable: Vec<(Uuid, String)>,
}

impl OpenTurnsReply {
    /// Decodes the reply. Returns `None` if the calling node has no lease.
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

    /// Decodes one record of the SQL type `meshwork.opened`, and adds it to the reply.
    fn push(&mut self, record: &[u8], generation: Generation) -> Result<(), RowError> {
        let mut fields = RecordReader::of(record)?;
        let state = State { version: fields.next()?, record: fields.text()?.map(Into::into) };
        let timers = fields.next::<Option<Vec<Uuid>>>()?.into_iter().flatten().map(job_id);
        let (kind, late) = (fields.text()?, fields.duration()?.unwrap_or_default());
        let whole = fields.next::<Option<&[u8]>>()?.map(EncodedJob::new).transpose()?;
        let job = whole.and_then(|whole| {
            let note = |error| (whole.id, format!("its row cannot be read: {error}"));
            whole.job(Some(generation)).map_err(|error| self.unreadable.push(note(error))).ok()
        });
        let next = match (kind, job) {
            (None, _) => NextWork::Nothing,
            (Some("held"), _) => NextWork::Held,
            (Some("message"), Some(job)) => NextWork::Message(job),
            (Some("timer" | "lone timer"), Some(job)) => {
                NextWork::Timer { spec: job.spec, late, is_alone: kind == Some("lone timer") }
            }
            _ => NextWork::Blocked,
        };
        let is_blocked = next == NextWork::Blocked;
        let records = fields.next::<Option<Vec<&[u8]>>>()?.unwrap_or_default();
        // Stop at the first further message whose row cannot be decoded. That message is set aside
        // later, when it is claimed.
        let spec = |record: &&[u8]| Some(EncodedJob::new(record).ok()?.job(None).ok()?.spec);
        let followers: Vec<_> = records.iter().filter(|_| !is_blocked).map_while(spec).collect();
        self.opened.push(OpenedTurn {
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
