//! The stable HTTP API under `/api/v1`, which `openapi.json` describes.
//!
//! `routes` holds the table of routes. It authenticates each request and reads its input, so a
//! handler receives an `ApiRequest` that has passed those checks.

mod actors;
mod changes;
mod controls;
mod dashboard;
mod detail;
mod enqueue;
mod events;
mod fields;
mod filter;
mod flows;
mod new_job;
mod outcome;
mod overview;
mod request;
mod response;
mod retention;
mod routes;
mod schedules;
mod search;
mod tenants;
mod timeline;
mod weights;

pub(super) use self::routes::scope;
