//! The HTTP server of a node, tested without a browser.

mod events;
mod fair;
mod health;
mod http;
mod metrics;
