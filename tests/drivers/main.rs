//! Tests that a job runs if and only if the application's transaction commits, with real drivers,
//! and that their pools survive a shutdown.

mod manual;
mod pools;
mod shop;
mod store;
mod with_diesel;
mod with_rusqlite;
mod with_sqlx;
