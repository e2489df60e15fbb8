//! Implements both sides of a reload: the `meshwork reload` command, and the code with which a node
//! rereads its settings and applies the new keys and schedules. SIGHUP triggers the same reload.

use std::process::ExitCode;

use meshwork_protocol::sort::CollectOrdered;
use tokio::sync::Mutex;

use crate::cli::args::{NodeArgs, ReloadArgs};
use crate::cli::client::{self, ControlClient};
use crate::cli::run_settings::RunSettings;
use crate::cli::{settings, text};
use crate::node::control::protocol::{ControlRequest, ControlResponse, Reloaded};
use crate::setup::ConfigError;
use crate::setup::config::keys;
use crate::setup::config::schedules::ScheduleSetting;
use crate::{Mesh, MeshBuilder};

/// The settings that a reload applies.
const RELOADED: [&str; 3] = ["key_file", "keys", "encryption"];

/// Sends a reload request to the node and prints the result.
pub(crate) fn run(args: &ReloadArgs) -> ExitCode {
    client::run(async {
        match ControlClient::ask(&args.node, ControlRequest::Reload).await? {
            (_, ControlResponse::Reloaded { reloaded, .. }) => {
                text::print(format!("{reloaded}\n").as_bytes()).map(drop)
            }
            (client, other) => Err(client.unexpected(&other)),
        }
    })
}

/// Rereads a running node's settings from their original sources.
pub(crate) struct Reloader {
    args: NodeArgs,
    started_with: Vec<(String, String)>,
    /// Serializes reloads, so that older settings cannot overwrite newer ones.
    one_at_a_time: Mutex<()>,
}

impl Reloader {
    /// Creates the reloader for the node that `builder` is about to start. `builder` was configured
    /// from `args`.
    pub(crate) fn new(
        args: &NodeArgs,
        builder: &MeshBuilder,
        run: &RunSettings,
    ) -> Result<Self, ConfigError> {
        let started_with = settings_of(builder, run)?;
        Ok(Self { args: args.clone(), started_with, one_at_a_time: Mutex::default() })
    }

    /// Returns `true` if the node has a settings file or a key file. Otherwise a reload cannot
    /// change anything.
    pub(crate) fn has_file(&self) -> bool {
        let has_key_file =
            |(key, value): &(String, String)| key == "key_file" && value != "\"none\"";
        settings::file(self.args.config.as_deref()).is_some()
            || self.started_with.iter().any(has_key_file)
    }

    /// Rereads and applies the encryption keys and schedules. An error is both logged and returned,
    /// and leaves the node unchanged.
    pub(crate) async fn reload(&self, mesh: &Mesh) -> Result<Reloaded, String> {
        let _guard = self.one_at_a_time.lock().await;
        let reloaded = self.apply(mesh).await;
        reloaded.map_err(|error| format!("nothing was reloaded: {error}")).inspect_err(|error| {
            tracing::error!(runbook = "docs/runbook/nodes.md#reload-failed", "{error}");
        })
    }

    async fn apply(&self, mesh: &Mesh) -> Result<Reloaded, Box<dyn std::error::Error>> {
        let (builder, run) = self.args.configure()?;
        let (before, now) = (&self.started_with, settings_of(&builder, &run)?);
        let keyring = builder.keyring()?;
        // Refuse to drop all encryption keys at once, because a file can appear to have no keys
        // while an editor is writing it.
        if keyring.encryption().is_none() && mesh.keyring().sends_with().is_some() {
            return Err(
                "the new settings contain no key; to turn encryption off, first reload with \
                 encryption = \"send\", then with \"accept\", and only then remove the key"
                    .into(),
            );
        }
        let keys = keyring.to_string();
        mesh.set_keyring(keyring).await?;
        let schedules = builder.config.schedules.iter().map(ScheduleSetting::declaration);
        mesh.sweep_schedules(Some(schedules.collect())).await;
        let changed = now.iter().chain(before).filter(|it| before.contains(it) != now.contains(it));
        let changed = changed.map(|(key, _)| key.clone());
        let changed = changed.filter(|key| !key.starts_with("schedule."));
        let need_restart =
            changed.filter(|key| !RELOADED.contains(&key.as_str())).collect_ordered();
        Ok(Reloaded { keys, need_restart })
    }
}

/// Returns a node's settings as key-value pairs. They include the ids in `payload_key_file`, so that
/// a change of its contents is reported as needing a restart.
fn settings_of(
    builder: &MeshBuilder,
    run: &RunSettings,
) -> Result<Vec<(String, String)>, ConfigError> {
    let mut settings = values(&(run.to_toml() + &builder.to_toml()?));
    let keys = keys::payload_keys(&builder.config)?;
    settings.extend(keys.map(|keys| ("payload_key_file".into(), keys.to_string())));
    Ok(settings)
}

/// Parses the output of `MeshBuilder::to_toml` into key-value pairs.
fn values(toml: &str) -> Vec<(String, String)> {
    let mut table = String::new();
    let values = toml.lines().filter_map(|line| {
        if let Some(name) = line.strip_circumfix('[', ']') {
            table = format!("{name}.");
        }
        let (key, value) = line.split_once(" = ")?;
        Some((format!("{table}{key}"), value.to_owned()))
    });
    values.collect()
}
