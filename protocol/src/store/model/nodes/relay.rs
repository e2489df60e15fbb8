//! Stores and delivers parcels in the in-memory table. The table has no notifications, so hints are
//! dropped.

use crate::sort::IntoSorted;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::model::{Apply, JobTable};
use crate::store::nodes::relay::{
    PARCEL_KEPT_MS, PARCEL_RETURN_MS, SendHints, StoredParcel, SwapParcels, batch_len,
};

impl Apply<SendHints> for JobTable {
    fn apply(&mut self, _: StoreTime, _: &SendHints) -> StoreResult<bool> {
        Ok(false)
    }
}

impl Apply<SwapParcels> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &SwapParcels) -> StoreResult<Vec<StoredParcel>> {
        self.parcels.retain(|_, (at, _)| now.monotonic_ms.abs_diff(*at) < PARCEL_KEPT_MS);
        for (number, (to, payload)) in (m.first..).zip(m.outgoing.clone()) {
            let parcel = StoredParcel { from: m.node.clone(), to, payload };
            self.parcels.insert((m.node.clone(), number), (now.monotonic_ms, parcel));
        }
        if !m.outgoing.is_empty() {
            self.parcels = std::mem::take(&mut self.parcels).into_sorted();
        }
        let is_taken = |(at, it): &(u64, StoredParcel)| {
            it.to == m.node
                || it.from == m.node && now.monotonic_ms.abs_diff(*at) >= PARCEL_RETURN_MS
        };
        let count =
            batch_len(self.parcels.values().filter(|it| is_taken(it)).map(|it| it.1.payload.len()));
        let mut taken = Vec::new();
        self.parcels.retain(|_, it| {
            let stays = taken.len() == count || !is_taken(it);
            if !stays {
                taken.push(it.1.clone());
            }
            stays
        });
        Ok(taken)
    }
}
