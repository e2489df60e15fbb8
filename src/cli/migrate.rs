//! Implements `meshwork migrate`, which creates or upgrades the tables of a store, or only prints
//! the SQL to do so.

use std::path::Path;
use std::process::ExitCode;

use actix_rt::System;
use meshwork_actors::store::postgres::{
    SCHEMA_DEFAULT, migration_sql, migration_sql_in_transaction,
};
use meshwork_actors::store::sqlite::{Rewrite, make_shrinkable};
use serde_json::json;

use crate::Store;
use crate::cli::args::MigrateArgs;
use crate::cli::database::Database;
use crate::cli::{output, text};
use crate::stores::{Migrated, PostgresOptions, migrate};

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
        Ok(print(schema, args))
    });
    done.map_or_else(
        |invalid| {
            output::err(&format!("error: {invalid}"));
            ExitCode::from(2)
        },
        output::exit_code,
    )
}

fn print(schema: &str, args: &MigrateArgs) -> Result<(), String> {
    let script = if args.in_transaction { migration_sql_in_transaction } else { migration_sql };
    let mut sql = script(schema);
    if args.store.json {
        sql = format!("{}\n", json!({ "schema": schema, "sql": sql }));
    }
    text::print(sql.as_bytes()).map(drop)
}

fn apply(database: &Database, shared_file: bool, is_json: bool) -> Result<(), String> {
    let store = match database {
        Database::Sqlite(path) if shared_file => Store::shared_file(path),
        Database::Sqlite(path) => Store::sqlite(path),
        Database::Postgres(options) => Store::postgres_with(PostgresOptions::clone(options)),
    };
    let Migrated { from, to } =
        System::new().block_on(migrate(&store)).map_err(|e| e.to_string())?;
    if let Database::Sqlite(path) = database {
        rewrite(path)?;
    }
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

/// Rewrites a SQLite file of any size if it cannot shrink yet.
fn rewrite(path: &Path) -> Result<(), String> {
    if make_shrinkable(path, u64::MAX).map_err(|e| e.to_string())? == Rewrite::InUse {
        output::err(&format!(
            "{} is in use, so it was not rewritten and cannot shrink; run this command again while \
             all nodes are stopped",
            path.display()
        ));
    }
    Ok(())
}
