//! Stores and lists the weights of tenants. Claims read them with the SQL function `weight`.

use actix_rt::time::Instant;
use meshwork_protocol::fair::TenantWeight;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::store::StoreResult;
use meshwork_protocol::store::limits::weights::{ListWeights, SetWeight};
use tokio_postgres::Row;

use crate::store::postgres::connection::PgConnection;
use crate::store::postgres::query::{Query, query};
use crate::store::postgres::read::Read;
use crate::store::postgres::rows::RowError;
use crate::store::postgres::session::{AccessMode, PgSession};
use crate::store::postgres::task::Task;

const SET: &str = "
    WITH stored AS (
        INSERT INTO meshwork.tenant_weights AS w (tenant, weight) SELECT $1::text, $2::integer WHERE $2 IS NOT NULL
        ON CONFLICT (tenant) DO UPDATE SET weight = $2 WHERE w.weight <> $2 RETURNING 1
    ),
    removed AS (DELETE FROM meshwork.tenant_weights WHERE tenant = $1 AND $2 IS NULL RETURNING 1)
    UPDATE meshwork.store SET weights_version = weights_version + 1
    WHERE EXISTS (SELECT FROM stored) OR EXISTS (SELECT FROM removed) RETURNING 1";
const LIST: &str =
    "SELECT tenant, weight FROM meshwork.tenant_weights WHERE tenant > $1 ORDER BY tenant LIMIT $2";

impl Task for SetWeight {
    async fn run(&self, session: &mut PgSession, deadline: Instant) -> StoreResult<bool> {
        let (tenant, weight) = (self.tenant.as_str(), self.weight.map(u32::cast_signed));
        let set = async |conn: &PgConnection| {
            let [changed] = conn.run([query!(SET, tenant, weight)]).await?;
            Ok(!changed.is_empty())
        };
        session.transact(AccessMode::Idempotent, deadline, set).await
    }
}

impl Read for ListWeights {
    fn query(&self) -> Query<'_> {
        query!(LIST, self.after.as_ref().map_or("", Tenant::as_str), i64::from(self.max))
    }

    fn response(&self, rows: &[Row]) -> Result<Vec<TenantWeight>, RowError> {
        let weight = |row: &Row| {
            Ok(TenantWeight::new(
                row.try_get::<_, &str>(0)?.parse()?,
                row.try_get::<_, i32>(1)?.unsigned_abs(),
            ))
        };
        rows.iter().map(weight).collect()
    }
}
