//! The dashboard in headless Chromium.

mod access;
mod actors;
mod auction;
mod controls;
mod deployment;
mod history;
mod hostile;
mod incidents;
mod jobs;
mod keyboard;
mod large_mesh;
mod loading;
mod output;
mod page;
mod shop;
mod tab;
