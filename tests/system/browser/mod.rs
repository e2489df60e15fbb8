//! The live page in headless Chromium. Screenshots are kept in `target/tmp/screenshots`.

mod crowd;
mod page;
mod tab;
