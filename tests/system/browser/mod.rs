//! The dashboard in headless Chromium.

mod access;
mod actors;
mod auction;
mod controls;
mod dead;
mod deployment;
mod find;
mod flows;
mod history;
mod hostile;
mod incidents;
mod jobs;
mod keyboard;
mod large_mesh;
mod large_text;
mod loading;
mod login;
mod output;
mod page;
mod proxy;
mod shop;
mod tab;
