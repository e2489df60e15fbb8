//! Tests of encrypted payloads, on SQLite and PostgreSQL.

mod app;
mod dump;
mod keys;
