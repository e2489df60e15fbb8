//! Tests a node's HTTP server without a browser.

mod events;
mod fair;
mod health;
mod http;
mod metrics;
