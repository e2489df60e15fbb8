//! Executes the request that sends a signal and claims the flow that it wakes.

use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::flows::wake::{SignalAndClaim, Signalled};
use crate::store::jobs::affinity::Claimed;
use crate::store::jobs::lookup::Lookup;
use crate::store::model::{Apply, JobTable};

impl Apply<SignalAndClaim> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &SignalAndClaim) -> StoreResult<Signalled> {
        let jobs =
            self.receiver(&m.signal.to).map(|seq| self.rows[&seq].spec.id).into_iter().collect();
        let receiver = self.apply(now, &Lookup { jobs })?;
        let posted = self.apply(now, &m.signal);
        let claimed = match SignalAndClaim::claims(receiver.first(), &posted) {
            true => self.apply(now, &m.claim),
            false => Ok(Claimed::default()),
        };
        let answer = Signalled { posted, claimed, steps: None };
        let steps = m.read(&answer).and_then(|read| self.apply(now, &read).ok());
        Ok(Signalled { steps, ..answer })
    }
}
