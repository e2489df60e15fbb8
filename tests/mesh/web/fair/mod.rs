//! Tests tenant isolation in actix-web, against real servers with one worker.

mod app;
mod client;
mod http;
mod order;
