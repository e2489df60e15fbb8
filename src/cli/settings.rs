//! Generates one flag per node setting, and combines the sources of settings. Flags override the
//! environment, which overrides the settings file.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches, Args, Command, Error, FromArgMatches, value_parser};

use crate::cli::database::{Database, FILE_DEFAULT};
use crate::cli::run_settings::RunSettings;
use crate::setup::Setting;
use crate::setup::config::sources::apply_file_with;
use crate::{Mesh, MeshBuilder, Store};

/// The environment variable that names the settings file if `--config` is absent.
const FILE_VARIABLE: &str = "MESHWORK_CONFIG";
/// The default gossip address of a node whose id was set explicitly.
const BIND_DEFAULT: &str = "127.0.0.1:7946";
/// The defaults in which `meshwork node` differs from an embedded node: a well-known address and a
/// shared database file.
const OWN_DEFAULTS: [(&str, &str); 2] = [("bind", BIND_DEFAULT), ("store", FILE_DEFAULT)];

/// The raw values of the setting flags.
///
/// They are parsed after the file and the environment, by the same rules. Clap does not parse them,
/// because its errors would print a value that may contain a password.
#[derive(Clone, Debug, Default)]
pub(crate) struct SettingFlags(Vec<(&'static Setting, OsString)>);

impl SettingFlags {
    /// Applies the flags to `builder`. An error names the flag.
    pub(crate) fn apply(&self, mut builder: MeshBuilder) -> Result<MeshBuilder, String> {
        for (setting, value) in &self.0 {
            if setting.is_secret() {
                return Err(format!(
                    "--{}: all users of a machine can read a command line; generate a new key and pass it \
                     with --key-file or {}",
                    setting.flag(),
                    setting.variable()
                ));
            }
            let set = match value.to_str() {
                Some(text) => builder.setting(setting.key(), text).map_err(|e| e.to_string()),
                // The value is not UTF-8, which clap accepts only for `--store`.
                None => sqlite_file(value).map(|store| builder.store(store)),
            };
            builder = set.map_err(|error| format!("--{}: {error}", setting.flag()))?;
        }
        Ok(builder)
    }
}

/// Treats a non-UTF-8 value as a SQLite path. A URL is rejected, because its password would become
/// part of a file name.
fn sqlite_file(path: &OsStr) -> Result<Store, String> {
    match path.to_string_lossy().parse::<Database>()? {
        Database::Sqlite(_) => Ok(Store::sqlite(path)),
        Database::Postgres(_) => Err("a PostgreSQL URL must be valid UTF-8".into()),
    }
}

impl Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        let flags = Setting::all().iter().map(|setting| {
            let own = OWN_DEFAULTS.iter().find(|(key, _)| *key == setting.key());
            let default = own.map_or_else(|| setting.default(), |(_, text)| (*text).into());
            let arg = Arg::new(setting.key())
                .long(setting.flag())
                .help(format!("{} [default: {default}]", first_sentence(setting.about())))
                .long_help(format!(
                    "{}\n\n[{}; default: {default}; {}]",
                    setting.about(),
                    setting.range(),
                    setting.variable()
                ))
                // A secret's flag is hidden but still defined, so that using it gives an
                // explanatory error.
                .hide(setting.is_secret())
                .help_heading("Settings")
                .allow_negative_numbers(true)
                .value_name("VALUE")
                .visible_aliases(setting.alias());
            if setting.is_switch() {
                arg.value_name("BOOL")
                    .num_args(0..=1)
                    .require_equals(true)
                    .default_missing_value("true")
            } else if setting.is_list() {
                arg.action(ArgAction::Append)
            } else if setting.key() == "store" {
                // A file name need not be UTF-8.
                arg.value_parser(value_parser!(OsString))
            } else {
                arg
            }
        });
        command.args(flags)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let given = Setting::all().iter().filter_map(|setting| {
            let values = matches.get_raw(setting.key())?;
            Some((setting, values.collect::<Vec<_>>().join(OsStr::new(","))))
        });
        Ok(Self(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn first_sentence(text: &str) -> &str {
    text.split_once(". ").map_or(text, |(first, _)| first).trim_end_matches('.')
}

/// If a library error starts with a builder method's name, replaces that name with the matching
/// flag.
pub(crate) fn with_flag(error: &str) -> String {
    let error = error.replace("call `.insecure()`", "pass --insecure");
    let first = error.trim_start_matches("node ").split([' ', ':']).next();
    let is_meant = |it: &&Setting| it.key().rsplit('.').next() == first || it.alias() == first;
    match Setting::all().iter().find(is_meant) {
        Some(it) if error.starts_with(it.key()) => {
            error.replacen(it.key(), &format!("--{}", it.flag()), 1)
        }
        Some(it) => format!("--{}: {error}", it.flag()),
        None => error,
    }
}

/// Returns the path of the settings file, from `--config` or else from the environment.
pub(crate) fn file(config: Option<&Path>) -> Option<PathBuf> {
    let variable = || std::env::var_os(FILE_VARIABLE).filter(|path| !path.is_empty());
    config.map(Into::into).or_else(|| variable().map(Into::into))
}

/// Returns a builder with the defaults of `meshwork node`.
pub(crate) fn defaults(id: &str) -> Result<MeshBuilder, String> {
    let mut builder = Mesh::builder(id);
    for (key, text) in OWN_DEFAULTS {
        builder = builder.setting(key, text).map_err(|e| e.to_string())?;
    }
    Ok(builder)
}

/// Applies the settings file, then the environment, then the flags. An error says which of the
/// three supplied the invalid value. Also returns the shell commands from the settings file.
///
/// `id` is the node's default id. If the final id is empty, one is generated.
pub(crate) fn configure(
    id: &str,
    config: Option<&Path>,
    flags: &SettingFlags,
) -> Result<(MeshBuilder, RunSettings), String> {
    // Leave the bind address empty for now, because its default depends on whether the settings
    // give the node an id.
    let (mut builder, mut run) = (defaults(id)?.bind(""), RunSettings::default());
    if let Some(path) = file(config) {
        apply_file_with(&mut builder.config, &path, &mut |key, text| run.set(key, text))
            .map_err(|e| e.to_string())?;
    }
    builder = builder.settings_env().map_err(|e| e.to_string())?;
    builder = flags.apply(builder)?;
    let config = &mut builder.config;
    if config.bind.is_empty() {
        // A node without an id takes a free port, so that several of them can share a machine.
        config.bind = if config.id.is_empty() { "127.0.0.1:0" } else { BIND_DEFAULT }.into();
    }
    if config.id.is_empty() {
        config.generate_id();
    }
    Ok((builder, run))
}
