//! Enqueues jobs in the application's own database transaction, with any driver.
//!
//! A job that is enqueued this way exists only if the transaction commits. [`SqliteStatement`] and
//! [`PostgresStatement`] turn one [job](crate::jobs::IntoEnqueue) or a [`Batch`](crate::Batch) into one
//! SQL statement with one text parameter, which your driver executes. They need no running node and
//! no Cargo feature. With the `sqlx` feature, `sqlx::enqueue` also executes the statement.
//!
//! The transaction must be on the database that the nodes use. For SQLite, see `Store::shared_file`.
//! `docs/service/transactions.md` has examples for several drivers.

#[cfg(feature = "sqlx")]
pub mod sqlx;

pub use meshwork_actors::request::signal::SignalStatement;
pub use meshwork_actors::request::statement::{
    Jobs, PostgresStatement, SqliteStatement, UnexpectedIds,
};
