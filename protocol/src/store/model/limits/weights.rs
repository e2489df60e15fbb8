//! Executes the requests that change and list the weights of tenants.

use crate::fair::TenantWeight;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::limits::weights::{ListWeights, SetWeight};
use crate::store::model::{Apply, JobTable};

impl Apply<SetWeight> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &SetWeight) -> StoreResult<bool> {
        let old = match m.weight {
            Some(weight) => self.weights.insert_sorted(m.tenant.clone(), weight).1,
            None => self.weights.shift_remove(&m.tenant),
        };
        self.weights_version += u64::from(old != m.weight);
        Ok(old != m.weight)
    }
}

impl Apply<ListWeights> for JobTable {
    fn apply(&mut self, _: StoreTime, m: &ListWeights) -> StoreResult<Vec<TenantWeight>> {
        let first = self.weights.partition_point(|tenant, _| Some(tenant) <= m.after.as_ref());
        let page = self.weights[first..].iter().take(m.max as usize);
        Ok(page.map(|(tenant, weight)| TenantWeight::new(tenant.clone(), *weight)).collect())
    }
}
