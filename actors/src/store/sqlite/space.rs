//! Returns the pages of deleted jobs to the filesystem, with SQLite's incremental vacuum.

use meshwork_protocol::store::Shrink;

use super::database::Tx;
use super::operation::{Operation, OperationResult, Precedence};
use super::pages::{can_shrink, has_spare_pages};
use crate::store::limits::SHRINK_PAGES;

impl Operation for Shrink {
    const PRECEDENCE: Precedence = Precedence::Write;

    fn units(&self) -> usize {
        SHRINK_PAGES as usize
    }

    fn execute(&self, tx: &Tx<'_>) -> rusqlite::Result<OperationResult<Self>> {
        let file = tx.connection.file();
        if !can_shrink(file)? || !has_spare_pages(file)? {
            return Ok(Ok(false));
        }
        // The statement frees one page per row.
        file.pragma(None, "incremental_vacuum", SHRINK_PAGES, |_| Ok(()))?;
        let has_more = has_spare_pages(file)?;
        tx.has_shrunk.set(!has_more);
        Ok(Ok(has_more))
    }
}
