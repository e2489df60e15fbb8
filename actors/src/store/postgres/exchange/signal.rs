//! The signal that can precede the claim of an exchange (`wake.sql`).

use meshwork_protocol::id::FencingToken;
use meshwork_protocol::store::Request;
use meshwork_protocol::store::flows::signals::{PostSignal, Receiver};

use crate::store::postgres::query::{Query, query};
use crate::store::postgres::rows::{number, uuid};

/// Takes the 24 parameters of `meshwork.exchange` first. If that call is skipped, its columns are
/// null.
const SIGNAL_AND_EXCHANGE: &str = "
    SELECT e.*, s.posted, CASE WHEN s.receiver IS NOT NULL THEN meshwork.read_after_claim($1, s.receiver, $33, $34) END AS steps
    FROM meshwork.signal_before_claim($1, $2, $6, $5, $25, $26, $27, $28, $29, $30, $31, $32) s LEFT JOIN LATERAL (
        SELECT * FROM meshwork.exchange(
            $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21, $22, $23, $24
        ) WHERE s.receiver IS NOT NULL OFFSET 0
    ) e ON true";

/// The parts of a `SignalAndClaim` other than its claim.
#[derive(Clone, Debug)]
pub(in super::super) struct SignalPart {
    pub(in super::super) signal: PostSignal,
    /// The signal's successor, as JSON.
    pub(in super::super) successor: Option<String>,
    pub(in super::super) known: Option<(u32, FencingToken)>,
}

impl Request for SignalPart {
    type Response = SignalReply;
}

/// The responses to those parts, as JSON.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct SignalReply {
    pub(in super::super) posted: String,
    pub(in super::super) steps: Option<String>,
}

impl SignalPart {
    /// Adds the signal to a call of `meshwork.exchange`.
    pub(super) fn around<'a>(&'a self, exchange: Query<'a>) -> Query<'a> {
        let PostSignal { to, signal, id, payload, .. } = &self.signal;
        let (job, handler, tenant, unique) = match to {
            Receiver::Job { job } => (Some(uuid(job)), None, None, None),
            Receiver::Holder { handler, tenant, unique } => {
                (None, Some(handler.as_str()), Some(tenant.as_str()), Some(&**unique))
            }
        };
        let (run, since) = self.known.map(|(run, token)| (i64::from(run), number(token.0))).unzip();
        let mut call = query!(
            SIGNAL_AND_EXCHANGE,
            job,
            handler,
            tenant,
            unique,
            signal.as_str(),
            &**id,
            &**payload,
            self.successor.as_deref(),
            run,
            since,
        );
        call.values.splice(..0, exchange.values);
        call
    }
}
