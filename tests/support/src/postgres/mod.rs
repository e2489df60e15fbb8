//! Starts private PostgreSQL servers, standbys and poolers for a test, from the installed binaries.
//!
//! Set `MESHWORK_TEST_POSTGRES_BIN` to the folder of `initdb` to choose the server's version.

mod pooler;
mod programs;
mod replication;
mod server;

pub use self::pooler::{PoolMode, Pooler};
pub use self::server::Server;
