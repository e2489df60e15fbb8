//! Implements every command except the demo, and the helpers that the commands and the demo share.

pub(crate) mod args;
pub(crate) mod client;
pub(crate) mod command;
pub(crate) mod database;
pub(crate) mod digest;
pub(crate) mod doctor;
pub(crate) mod help;
pub(crate) mod hints;
pub(crate) mod http;
pub(crate) mod jobs;
pub(crate) mod keygen;
pub(crate) mod manuals;
pub(crate) mod migrate;
pub(crate) mod node;
pub(crate) mod output;
#[cfg(target_os = "linux")]
pub(crate) mod passes;
pub(crate) mod plot;
pub(crate) mod process_group;
pub(crate) mod reload;
pub(crate) mod restore;
pub(crate) mod run_settings;
pub(crate) mod schedules;
pub(crate) mod settings;
pub(crate) mod signals;
pub(crate) mod sim;
pub(crate) mod status;
#[cfg(target_os = "linux")]
pub(crate) mod systemd;
pub(crate) mod telemetry;
pub(crate) mod text;

/// Returns `true` if `NO_COLOR` disables colored output. See <https://no-color.org>.
pub(crate) fn no_color() -> bool {
    std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
}
