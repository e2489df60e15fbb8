//! Implements `meshwork migrate`, which creates or upgrades the tables of a store, or only prints
//! the SQL to do so.

use std::path::Path;
use std::process::ExitCode;

use actix_rt::System;
use meshwork::SqliteOptions;
use meshwork_actors::store::postgres::{Migrated, SCHEMA_DEFAULT, migrate, migration_sql};
use meshwork_actors::store::sqlite::{
    OpenError, Rewrite, SCHEMA_VERSION, SqliteStore, make_shrinkable,
};
use serde_json::json;

use crate::cli::args::MigrateArgs;
use crate::cli::database::Database;
use crate::cli::{output, text};

/// The environment variable of the setting `shared_file`. Table names cannot change later, so this
/// command must choose the same ones as the nodes.
const SHARED_FILE_VARIABLE: &str = "MESHWORK_SHARED_FILE";

pub(crate) fn run(args: &MigrateArgs) -> ExitCode {
    let done = Database::named(args.store.db.as_ref()).and_then(|database| {
        if !args.print {
            let shared_file = args.shared_file
                || std::env::var_os(SHARED_FILE_VARIABLE).is_some_and(|value| value == "true");
            return Ok(apply(&database.unwrap_or_default(), shared_file, args.store.json));
        }
        let schema = match &database {
            None => SCHEMA_DEFAULT,
            Some(Database::Postgres(options)) => options.schema(),
            Some(file @ Database::Sqlite(_)) => {
                return Err(format!(
                    "--print: {file} is a SQLite file, and only migrations for PostgreSQL can be \
                     printed; leave out --print to upgrade the file"
                ));
            }
        };
        Ok(print(schema, args.from.into(), args.store.json))
    });
    done.map_or_else(
        |invalid| {
            output::err(&format!("error: {invalid}"));
            ExitCode::from(2)
        },
        output::exit_code,
    )
}

fn print(schema: &str, from: usize, is_json: bool) -> Result<(), String> {
    let mut sql = migration_sql(schema, from);
    if is_json {
        sql = format!("{}\n", json!({ "schema": schema, "from": from, "sql": sql }));
    }
    text::print(sql.as_bytes()).map(drop)
}

fn apply(database: &Database, shared_file: bool, is_json: bool) -> Result<(), String> {
    let Migrated { from, to } = match database {
        Database::Sqlite(path) => sqlite(path, shared_file).map_err(|e| e.to_string())?,
        Database::Postgres(options) => {
            System::new().block_on(migrate(options)).map_err(|e| e.to_string())?
        }
    };
    output::out(&match from {
        _ if is_json => {
            json!({ "database": database.to_string(), "from": from, "to": to }).to_string()
        }
        _ if from >= to => format!("{database} is up to date, at schema version {from}"),
        0 => format!("created the tables in {database}, at schema version {to}"),
        _ => format!("migrated {database} from schema version {from} to {to}"),
    });
    Ok(())
}

fn sqlite(path: &Path, shared_file: bool) -> Result<Migrated, OpenError> {
    let open = if shared_file { SqliteStore::open_shared } else { SqliteStore::open };
    let open = |upgrade| open(path, &SqliteOptions { upgrade, ..Default::default() });
    let from = match open(false) {
        Ok(_) => SCHEMA_VERSION,
        Err(OpenError::Older { found, .. } | OpenError::Incomplete { found, .. }) => {
            open(true).map(|_| found as usize)?
        }
        Err(error) => return Err(error),
    };
    if make_shrinkable(path, u64::MAX)? == Rewrite::InUse {
        output::err(&format!(
            "{} is in use, so it was not rewritten and cannot shrink; run this command again while \
             all nodes are stopped",
            path.display()
        ));
    }
    Ok(Migrated { from, to: SCHEMA_VERSION })
}
