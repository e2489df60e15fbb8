//! A node over HTTP: the live page, `/metrics`, `/healthz` and `/readyz`.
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
//!
//! A program without a server of its own has [`serve`]. [`Access`] says who may look, and who may change.

mod access;
mod assets;
mod dashboard;
mod feed;
mod history;
mod jobs;
mod model;
mod refusal;
mod routes;
mod server;
#[doc(hidden)]
pub mod source;

pub use access::{Access, WebError};
pub use dashboard::Dashboard;
pub use routes::scope;
pub use server::{Listener, Serving, serve};
