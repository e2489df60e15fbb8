//! Checks that the store can be opened or created, and reads the nodes that are registered in it.

use crate::setup::config::ConfigError;
use meshwork_actors::admin::Admin;
use meshwork_actors::store::messages::StoreHandle;
#[cfg(feature = "postgres-no-provider")]
use meshwork_actors::store::postgres::{ConnectError, PostgresOptions, PostgresStore, ServerFacts};
use meshwork_protocol::store::restore::PAUSED_BY_RESTORE;
use meshwork_protocol::store::{LeaseRow, Leases, ListNodes, NodeStatus};
use meshwork_protocol::wire::mesh_identity::MeshIdentity;

use crate::node::lifecycle::start;
use crate::setup::config::Config;
use crate::setup::finding::{Finding, Severity};
use crate::stores::store::StoreKind;

#[cfg(any(feature = "sqlite", feature = "postgres-no-provider"))]
fn outdated(version: i64) -> Finding {
    let text = format!(
        "schema version {version} is from an older meshwork version; this node would upgrade it, \
         but refuses while older nodes run, so stop them and back up the database first"
    );
    Severity::Warning.of("store", text)
}

#[cfg(any(feature = "sqlite", feature = "postgres-no-provider"))]
fn unmigrated(version: i64) -> String {
    let tables = match version {
        0 => "missing".to_owned(),
        _ => format!("at the older schema version {version}"),
    };
    format!("the tables are {tables}, and auto_migrate is off; run `meshwork migrate`")
}

/// The mesh identity, leases and nodes read from an existing store.
pub(super) struct StoredMesh {
    pub(super) mesh: MeshIdentity,
    pub(super) leases: Vec<LeaseRow>,
    pub(super) nodes: Vec<NodeStatus>,
}

pub(super) async fn examine(config: &Config, found: &mut Vec<Finding>) -> Option<StoredMesh> {
    let opened: Result<Option<StoreHandle>, String> = match &config.store.0 {
        _ if !config.has_store => Err(ConfigError::NoStore.to_string()),
        StoreKind::Memory(_) => {
            let text = "the store is in memory, so jobs are lost on exit and no other process can join; \
                 configure a database";
            found.push(Severity::Warning.of("store", text));
            Ok(None)
        }
        StoreKind::Shared(handle) => Ok(Some(StoreHandle::clone(handle))),
        #[cfg(feature = "sqlite")]
        StoreKind::Sqlite { path, options, shared_file } => {
            sqlite(path, options, *shared_file, found)
        }
        #[cfg(feature = "postgres-no-provider")]
        StoreKind::Postgres(options) => return postgres(config, options, found).await,
    };
    read(config, opened, found).await
}

/// Reads the mesh and its nodes from the store, or reports why the store could not be opened.
async fn read(
    config: &Config,
    opened: Result<Option<StoreHandle>, String>,
    found: &mut Vec<Finding>,
) -> Option<StoredMesh> {
    let store =
        opened.inspect_err(|error| found.push(Severity::Error.of("store", error))).ok()??;
    let known = async {
        let leases = store.call(Leases).await.map_err(|e| e.to_string())?;
        if leases.is_empty() {
            // Do not request the store's identity, because that would assign an unowned store to
            // this mesh.
            return Ok(None);
        }
        let nodes = store.call(ListNodes).await.map_err(|e| e.to_string())?;
        let mesh = start::identify(&store, config).await;
        mesh.map(|mesh| Some(StoredMesh { mesh, leases, nodes })).map_err(|e| e.to_string())
    };
    let known = known.await;
    if known.is_ok()
        && let Err(error) = Admin::new(&store, None).retention_periods().await
    {
        found.push(Severity::Error.of("store", error));
    }
    if known.is_ok()
        && Admin::new(&store, None).restored_queues().await.is_ok_and(|it| !it.is_empty())
    {
        found.push(Severity::Warning.of("store", PAUSED_BY_RESTORE));
    }
    if !matches!(config.store.0, StoreKind::Shared(_)) {
        store.close().await;
    }
    found.push(match &known {
        Ok(None) => Severity::Ok.of("store", "the schema is up to date; no node is registered"),
        Ok(_) => {
            Severity::Ok.of("store", "the schema is up to date and the store belongs to this mesh")
        }
        Err(error) => Severity::Error.of("store", error),
    });
    known.ok()?
}

#[cfg(feature = "sqlite")]
fn sqlite(
    path: &std::path::Path,
    options: &meshwork_actors::store::sqlite::SqliteOptions,
    shared_file: bool,
    found: &mut Vec<Finding>,
) -> Result<Option<StoreHandle>, String> {
    use meshwork_actors::platform::filesystem::Medium;
    use meshwork_actors::store::sqlite::{OpenError, SqliteOptions, SqliteStore, wal_reset_bug};

    found.extend(wal_reset_bug().map(|bug| Severity::Warning.of("store", bug)));
    let path =
        path.canonicalize().or_else(|_| std::path::absolute(path)).map_err(|e| e.to_string())?;
    let filesystem = super::machine::usable(path.parent().unwrap_or(&path), 1 << 20)?;
    let (shown, free_mib) = (path.display(), filesystem.free_bytes >> 20);
    found.push(match filesystem.medium {
        Medium::Memory => Severity::Warning.of(
            "store",
            format!(
                "{shown} is on a memory filesystem and will be gone when the machine restarts; \
                 move it to a disk"
            ),
        ),
        _ if free_mib < 256 => Severity::Warning
            .of("store", format!("{shown}: only {free_mib} MiB are free; free some space")),
        _ => Severity::Ok
            .of("store", format!("{shown} is on a local filesystem with {free_mib} MiB free")),
    });
    if path.exists() && !path.is_file() || path.to_string_lossy().ends_with('/') {
        return Err(format!("{shown} is not a regular file; use a file path such as jobs.db"));
    }
    let none_yet = match options.upgrade {
        true => Severity::Ok.of("store", "no database exists yet; the first node will create it"),
        false => Severity::Error.of("store", unmigrated(0)),
    };
    if !path.metadata().is_ok_and(|it| it.len() > 0) {
        found.push(none_yet);
        return Ok(None);
    }
    let open = if shared_file { SqliteStore::open_shared } else { SqliteStore::open };
    match open(&path, &SqliteOptions { upgrade: false, ..options.clone() }) {
        Ok(store) => return Ok(Some(StoreHandle::of(&store.start_unsupervised()))),
        Err(OpenError::Older { found, .. }) if !options.upgrade => {
            return Err(unmigrated(found.into()));
        }
        Err(OpenError::Older { found: 0, .. }) => found.push(none_yet),
        Err(OpenError::Older { found: version, .. }) => found.push(outdated(version.into())),
        Err(error) => return Err(error.to_string()),
    }
    Ok(None)
}

#[cfg(feature = "postgres-no-provider")]
async fn postgres(
    config: &Config,
    options: &PostgresOptions,
    found: &mut Vec<Finding>,
) -> Option<StoredMesh> {
    let facts = match ServerFacts::ask(options).await {
        Ok(facts) => facts,
        Err(error) => {
            found.push(Severity::Error.of("store", format!("cannot use {options}: {error}")));
            return None;
        }
    };
    let opened = open_postgres(options, &facts, found).await;
    // A store with an older schema cannot be opened. Take the store's id from the server facts
    // instead, because a handshake with a running node needs that id.
    read(config, opened, found).await.or_else(|| {
        let mesh = MeshIdentity::new(&config.mesh_name, facts.store_id?, config.virtual_nodes);
        let mesh = mesh.with_lease_term(config.lease_term).with_version(config.wire_version);
        Some(StoredMesh { mesh, leases: Vec::new(), nodes: Vec::new() })
    })
}

#[cfg(feature = "postgres-no-provider")]
async fn open_postgres(
    options: &PostgresOptions,
    facts: &ServerFacts,
    found: &mut Vec<Finding>,
) -> Result<Option<StoreHandle>, String> {
    let judged = super::postgres::judge(options, facts);
    let is_unusable = judged.iter().any(|finding| finding.severity == Severity::Error);
    found.extend(judged);
    if is_unusable {
        return Ok(None);
    }
    let mut looking = options.clone();
    looking.upgrade = false;
    found.push(match PostgresStore::open(looking).await {
        Ok(store) => return Ok(Some(StoreHandle::of(&store.start_unsupervised()))),
        Err(ConnectError::Older { found, .. }) if !options.upgrade => {
            return Err(unmigrated(found.into()));
        }
        Err(ConnectError::Older { .. }) if !facts.may_create => {
            let grant = match facts.has_schema {
                true => format!("USAGE, CREATE ON SCHEMA {}", options.schema()),
                false => "CREATE ON DATABASE".to_owned(),
            };
            return Err(format!(
                "the tables are missing or from an older meshwork version, and this role cannot \
                 create them; GRANT {grant} to the role, or run `meshwork migrate` as another role"
            ));
        }
        Err(ConnectError::Older { found: 0, .. }) => {
            Severity::Ok.of("store", "no tables yet; the first node will create them")
        }
        Err(ConnectError::Older { found, .. }) => outdated(found.into()),
        Err(error) => return Err(error.to_string()),
    });
    Ok(None)
}
