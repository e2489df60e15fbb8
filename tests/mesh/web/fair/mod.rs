//! Tenant isolation in actix-web, tested against real servers with one worker.

mod app;
mod client;
mod http;
mod order;
