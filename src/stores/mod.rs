//! The options of the databases, and how long they keep finished jobs.
//!
//! All nodes of a mesh share one [`Store`]. Use PostgreSQL for several machines, SQLite for one
//! machine, and memory for tests. A URL or a path is usually all that a store needs. [`Retention`]
//! bounds the store's size.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use meshwork::{Mesh, Store, stores::Retention};
//!
//! let retention = Retention::new().succeeded(Duration::from_secs(3_600));
//! let node = Mesh::on(Store::memory()).retention(retention);
//! ```

mod migrate;
pub(crate) mod overlay;
mod retention;
pub(crate) mod store;
mod text;

#[cfg(feature = "postgres-no-provider")]
pub use meshwork_actors::store::postgres::{PostgresOptions, UrlError};
#[cfg(feature = "sqlite")]
pub use meshwork_actors::store::sqlite::{Durability, SqliteOptions};
pub use meshwork_actors::store::{Migrated, StoreClock};
pub use meshwork_protocol::store::CrashRule;
pub use meshwork_protocol::store::jobs::retention::periods::Retention;
pub use meshwork_protocol::store::jobs::retention::policy::{RetentionError, RetentionStatus};

pub use self::migrate::migrate;
pub use self::text::ParseStoreError;
#[doc(no_inline)]
pub use crate::{Store, StoreError};
