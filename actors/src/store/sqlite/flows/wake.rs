//! Sends a signal and claims the flow that it wakes, in one transaction.

use meshwork_protocol::store::Lookup;
use meshwork_protocol::store::flows::wake::{SignalAndClaim, Signalled};
use meshwork_protocol::store::jobs::affinity::Claimed;

use super::mailbox::find;
use crate::store::sqlite::database::Tx;
use crate::store::sqlite::operation::{Operation, OperationResult, Precedence};

impl Operation for SignalAndClaim {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        self.signal.units() + self.claim.units()
    }

    fn follows_inbox(&self) -> bool {
        true
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let jobs = find(tx, &self.signal.to)?.map(|(_, job, _)| job).into_iter().collect();
        let receiver = Lookup { jobs }.execute(tx)?.unwrap_or_default();
        let posted = self.signal.execute(tx)?;
        let claimed = match Self::claims(receiver.first(), &posted) {
            true => self.claim.execute(tx)?,
            false => Ok(Claimed::default()),
        };
        let answer = Signalled { posted, claimed, steps: None };
        let steps = self.read(&answer).map(|read| read.execute(tx)).transpose()?;
        Ok(Ok(Signalled { steps: steps.and_then(Result::ok), ..answer }))
    }
}
