//! Changes and lists the pauses of limit keys and tenants. The SQL functions in `schema` enforce them.

use actix_rt::time::Instant;
use meshwork_protocol::store::StoreResult;
use meshwork_protocol::store::limits::pauses::{ListPauses, Pause, PauseGate};
use tokio_postgres::Row;

use super::rules::{apply_rule, scope};
use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::{RowError, unsigned};
use crate::store::postgres::session::{AccessMode, PgSession};
use crate::store::postgres::task::Task;

const PAUSE: &str = "SELECT * FROM meshwork.pause_gate($1::smallint, $2, $3)";
const LIST: &str = "
    SELECT p.scope, p.name, p.end_ms, c.steady_ms FROM meshwork.limit_pauses p, meshwork.clock() c
    WHERE p.end_ms > c.steady_ms ORDER BY p.scope, p.name";

impl Task for PauseGate {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<bool> {
        let (scope, name) = (self.gate.0 as i16, &*self.gate.1);
        // The server adds its own time.
        let for_ms = self.change.end_ms(0).map(u64::cast_signed);
        let pause = async |conn: &PgConnection| {
            let [changed] = conn.run([query!(PAUSE, scope, name, for_ms)]).await?;
            if let Some(row) = changed.first()
                && row.try_get(0)?
            {
                apply_rule(conn, scope, name).await?;
            }
            Ok(!changed.is_empty())
        };
        session.transact(AccessMode::Idempotent, deadline, pause).await
    }
}

impl Read for ListPauses {
    fn query(&self) -> Query<'_> {
        query!(LIST)
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<Pause>, RowError> {
        let pause = |row: &Row| {
            let gate = (scope(row.try_get(0)?)?, row.try_get::<_, &str>(1)?.into());
            Ok(Pause::new(gate, unsigned(row.try_get(2)?)?, unsigned(row.try_get(3)?)?))
        };
        rows.iter().map(pause).collect()
    }
}
