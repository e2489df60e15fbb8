//! The dashboard in headless Chromium. Screenshots are kept in `target/tmp/screenshots`.

mod access;
mod auction;
mod controls;
mod crowd;
mod hostile;
mod incidents;
mod jobs;
mod keyboard;
mod loading;
mod output;
mod page;
mod shop;
mod tab;
