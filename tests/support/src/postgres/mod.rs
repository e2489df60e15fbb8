//! Starts private PostgreSQL servers, standbys and poolers for a test, from the installed binaries.
//!
//! Set `MESHWORK_TEST_POSTGRES_BIN` to the folder of `initdb` to choose the server's version.

#[cfg(windows)]
mod external;
#[cfg(unix)]
mod pooler;
#[cfg(unix)]
mod programs;
#[cfg(feature = "actors")]
pub mod proxy;
#[cfg(unix)]
mod replication;
#[cfg(unix)]
mod server;

#[cfg(windows)]
pub use self::external::Server;
#[cfg(unix)]
pub use self::pooler::{PoolMode, Pooler};
#[cfg(unix)]
pub use self::server::Server;
