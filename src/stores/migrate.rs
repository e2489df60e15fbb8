//! Creates or upgrades the tables of a store without starting a node.

use actix_rt::System;
use meshwork_actors::store::Migrated;
use meshwork_protocol::store::StoreError;
use tokio::sync::oneshot;

use crate::stores::store::{Store, StoreKind};

/// Creates the tables of a store, or upgrades them to this release, like `meshwork migrate`.
///
/// Call this where your application runs its own migrations, and turn the nodes' `auto_migrate` off.
/// It works on any async runtime, and any number of processes may call it at once. It also repairs an
/// incomplete copy of a store. A store in memory has no tables, so both of its versions are 0.
///
/// # Errors
///
/// Returns [`StoreError::Unusable`] with the reason, for example if the database is unavailable, a
/// node of an older release still holds a lease, or a newer release has upgraded the tables. The
/// call can then be repeated.
///
/// # Cancel safety
///
/// If the future is dropped, a migration that has begun either completes or is rolled back.
///
/// # Examples
///
/// ```
/// use meshwork::{Store, StoreError};
///
/// async fn prepare(store: &Store) -> Result<(), StoreError> {
///     let migrated = meshwork::stores::migrate(store).await?;
///     println!("the job tables are at version {}", migrated.to);
///     Ok(())
/// }
/// ```
pub async fn migrate(store: &Store) -> Result<Migrated, StoreError> {
    start_thread(store.0.clone())?
        .await
        .map_err(|_| StoreError::Stopped)?
        .map_err(StoreError::Unusable)
}

/// Migrates on a new thread, because SQLite blocks and the PostgreSQL store needs an actix system.
fn start_thread(
    store: StoreKind,
) -> Result<oneshot::Receiver<Result<Migrated, String>>, StoreError> {
    let (mut sender, receiver) = oneshot::channel();
    let run = async move || {
        tokio::select! {
            migrated = apply(store) => drop(sender.send(migrated)),
            () = sender.closed() => {}
        }
    };
    let thread = std::thread::Builder::new().name("meshwork-migrate".into());
    thread.spawn(|| System::new().block_on(run())).map_err(|error| {
        StoreError::Failed(format!("failed to start the migration's thread: {error}"))
    })?;
    Ok(receiver)
}

async fn apply(store: StoreKind) -> Result<Migrated, String> {
    match store {
        StoreKind::Memory(_) => Ok(Migrated { from: 0, to: 0 }),
        StoreKind::Shared(_) => {
            Err("a store that is already running cannot be migrated; pass its file or URL".into())
        }
        #[cfg(feature = "sqlite")]
        StoreKind::Sqlite { path, mut options, shared_file } => {
            use meshwork_actors::store::sqlite::{OpenError, SCHEMA_VERSION, SqliteStore};
            let open = if shared_file { SqliteStore::open_shared } else { SqliteStore::open };
            options.upgrade = false;
            let from = match open(&path, &options) {
                Err(OpenError::Older { found, .. } | OpenError::Incomplete { found, .. }) => {
                    options.upgrade = true;
                    open(&path, &options).map(|_| found as usize)
                }
                opened => opened.map(|_| SCHEMA_VERSION),
            };
            Ok(Migrated { from: from.map_err(|error| error.to_string())?, to: SCHEMA_VERSION })
        }
        #[cfg(feature = "postgres-no-provider")]
        StoreKind::Postgres(options) => {
            meshwork_actors::store::postgres::migrate(&options).await.map_err(|e| e.to_string())
        }
    }
}
