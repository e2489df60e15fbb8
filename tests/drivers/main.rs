//! Tests that a job runs if and only if the application's transaction commits, with real drivers,
//! and that their pools survive a shutdown. Also tests the recipes for migration tools and monitoring.

mod manual;
mod migrations;
mod pools;
mod shop;
mod store;
mod with_axum;
mod with_diesel;
mod with_metrics;
mod with_rusqlite;
mod with_sentry;
mod with_sqlx;
