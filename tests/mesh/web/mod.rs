//! The HTTP server of a node, tested without a browser.

mod events;
mod health;
mod http;
mod metrics;
