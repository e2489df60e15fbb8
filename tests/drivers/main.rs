//! Tests that a job runs if and only if the application's transaction commits, with real drivers.

mod shop;
mod store;
mod with_diesel;
mod with_rusqlite;
mod with_sqlx;
