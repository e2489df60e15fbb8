//! Implements `meshwork restore`, which replaces a SQLite store with a paused copy of its backup.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use actix_rt::System;
use meshwork_actors::admin::Admin;
use meshwork_actors::store::sqlite::{OpenError, SqliteOptions, SqliteStore};
use meshwork_protocol::store::restore::PAUSED_BY_RESTORE;
use rusqlite::backup::{Backup, StepResult};
use rusqlite::{Connection, ErrorCode, OpenFlags};
use serde_json::json;

use crate::cli::args::RestoreArgs;
use crate::cli::database::{AutoMigrate, Database};
use crate::cli::output;

pub(crate) fn run(args: &RestoreArgs) -> ExitCode {
    output::exit_code(Database::named(args.store.db.as_ref()).and_then(|database| {
        let Database::Sqlite(file) = database.unwrap_or_default() else {
            return Err(
                "restore PostgreSQL with its own tools; a restored dump pauses itself".into()
            );
        };
        let is_paused = restore(&args.backup, &file, args.for_rollback)?;
        output::out(&match is_paused {
            _ if args.store.json => json!({ "database": file, "paused": is_paused }).to_string(),
            true => PAUSED_BY_RESTORE.into(),
            false => format!("restored {}", file.display()),
        });
        Ok(())
    }))
}

/// Prepares a private copy first, so that `file` is either unchanged or restored and paused.
fn restore(backup: &Path, file: &Path, is_rollback: bool) -> Result<bool, String> {
    let unusable = |error: &dyn std::fmt::Display| {
        format!("cannot restore from {}: {error}; nothing was changed", backup.display())
    };
    let folder = file.parent().filter(|it| it.is_dir()).unwrap_or(Path::new("."));
    let staging = tempfile::tempdir_in(folder).map_err(|error| unusable(&error))?;
    let staged = staging.path().join("backup.db");
    if std::fs::metadata(backup).map_err(|error| unusable(&error))?.len() == 0 {
        return Err(unusable(&"the file is empty"));
    }
    copy(backup, &staged).map_err(|error| unusable(&error))?;
    let open = |upgrade| {
        SqliteStore::open(&staged, &SqliteOptions { upgrade, ..Default::default() }).map(drop)
    };
    // Only a file that already is a store is migrated.
    let opened = match open(false) {
        Err(OpenError::Older { found: 1.., .. }) if is_rollback => Ok(()),
        Err(OpenError::Older { found: 1.., .. }) => open(true),
        opened => opened,
    };
    opened
        .map_err(|it| unusable(&it.to_string().replace(&*staged.to_string_lossy(), "the file")))?;
    let is_paused =
        !is_rollback && System::new().block_on(pause(&staged)).map_err(|error| unusable(&error))?;
    let restored = copy(&staged, file).map_err(|error| match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseBusy) => "it is in use; stop every process that has it open".into(),
        _ => format!("{error}; if it is damaged, move it away with its -wal and -shm files"),
    });
    restored
        .map(|()| is_paused)
        .map_err(|error| format!("cannot replace {}: {error}", file.display()))
}

async fn pause(file: &Path) -> Result<bool, String> {
    let client = Database::Sqlite(file.into()).open(AutoMigrate::No).await?;
    let is_paused = Admin::new(client.store(), None).pause_restored().await;
    client.close().await;
    is_paused.map_err(|error| error.to_string())
}

/// Replaces the content of `to` in one transaction. Fails if another connection has `to` open.
fn copy(from: &Path, to: &Path) -> rusqlite::Result<()> {
    let source = Connection::open_with_flags(from, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    if !to.exists() {
        // SQLite would let other users read a file that it creates. It reports any failure below.
        let folder = to.parent().filter(|it| it.is_dir()).unwrap_or(Path::new("."));
        drop(tempfile::NamedTempFile::new_in(folder).map(|it| it.persist_noclobber(to)));
    }
    let mut target = Connection::open(to)?;
    target.busy_timeout(Duration::ZERO)?;
    target.execute_batch("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE; COMMIT")?;
    match Backup::new(&source, &mut target)?.step(-1)? {
        StepResult::Done => Ok(()),
        _ => Err(rusqlite::Error::SqliteFailure(
            rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_BUSY),
            None,
        )),
    }
}
