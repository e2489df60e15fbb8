//! Stores and lists the weights of tenants.

use meshwork_protocol::fair::TenantWeight;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::store::limits::weights::{ListWeights, SetWeight};

use crate::store::sqlite::columns::name;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

const SET: &str = "
    INSERT INTO meshwork_tenant_weights VALUES (?1, ?2)
    ON CONFLICT DO UPDATE SET weight = ?2 WHERE weight <> ?2";
const REMOVE: &str = "DELETE FROM meshwork_tenant_weights WHERE tenant = ?1";
const COUNT_CHANGE: &str = "UPDATE store SET weights_version = weights_version + 1";
const LIST: &str =
    "SELECT tenant, weight FROM meshwork_tenant_weights WHERE tenant > ?1 ORDER BY tenant LIMIT ?2";

impl Operation for SetWeight {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let changed = match self.weight {
            Some(weight) => tx.connection.execute(SET, (self.tenant.as_str(), weight))?,
            None => tx.connection.execute(REMOVE, [self.tenant.as_str()])?,
        };
        if changed > 0 {
            tx.connection.execute(COUNT_CHANGE, [])?;
        }
        Ok(Ok(changed > 0))
    }
}

impl Operation for ListWeights {
    const PRECEDENCE: Precedence = Precedence::Read;

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        tx.connection
            .prepare_cached(LIST)?
            .query_map((self.after.as_ref().map_or("", Tenant::as_str), self.max), |row| {
                Ok(TenantWeight::new(name(row, 0, Tenant::new)?, row.get(1)?))
            })?
            .collect::<Result<_, _>>()
            .map(Ok)
    }
}
