//! Tests of an application that shares its SQLite or PostgreSQL database with meshwork.

mod database;
mod encryption;
mod producers;
mod test_mesh;
