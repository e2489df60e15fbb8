//! A node's HTTP interface: the live dashboard, the API under `/api/v1`, `/metrics`, `/healthz` and `/readyz`.
//!
//! Use [`scope`] to mount a [`Dashboard`] in an existing actix-web app, or [`serve`] if your program has
//! no HTTP server. [`Access`] controls who may view the dashboard, who may make changes, and what is
//! redacted. The API is described by the OpenAPI file at `/api/v1/openapi.json`.
//!
//! With the feature `tower`, the function `service` mounts the same routes in an axum router.
//!
//! The [`fair`] module isolates the tenants of your own actix-web app from each other.
//!
//! # Examples
//!
//! ```no_run
//! use actix_web::{App, HttpServer};
//! use meshwork::web::{Access, Dashboard};
//!
//! # async fn run(mesh: meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
//! let access = Access::token_file("/etc/shop/page.token")?.host("shop.example");
//! let dashboard = Dashboard::new(&mesh, access)?;
//! HttpServer::new(move || App::new().service(meshwork::web::scope("/mesh", &dashboard)))
//!     .bind("0.0.0.0:8080")?
//!     .run()
//!     .await?;
//! # Ok(()) }
//! ```

mod access;
mod api;
mod assets;
mod audit;
mod connection;
mod dashboard;
mod error;
pub mod fair;
mod feed;
mod history;
mod model;
mod redaction;
mod request_limiter;
mod routes;
mod server;
#[doc(hidden)]
pub mod source;
mod throttle;
#[cfg(feature = "tower")]
mod tower;
mod user;

pub use self::access::{Access, WebError};
pub use self::dashboard::Dashboard;
pub use self::redaction::JobPart;
pub use self::routes::scope;
pub use self::server::{Listener, Serving, serve};
#[cfg(feature = "tower")]
pub use self::tower::{DashboardBody, DashboardService, service};
pub use self::user::{Role, User};
