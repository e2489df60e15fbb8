//! Reads settings from a TOML file, the environment or a single key and value, and renders them as
//! TOML.
//!
//! Each source overwrites the values that it names, so the order of the calls is the order of precedence.

use std::env;
use std::fs::Metadata;
use std::ops::Range;
use std::path::Path;

use meshwork_protocol::fair::TenantOptions;
use meshwork_protocol::id::Tenant;
use meshwork_protocol::sort::OrderBy;
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use zeroize::Zeroizing;

use crate::setup::config::check::{CheckedConfig, check};
use crate::setup::config::keys::{check_private, read_text};
use crate::setup::config::settings::{NONE, Setting};
use crate::setup::config::{Config, ConfigError, redacted};

const PREFIX: &str = "MESHWORK_";
/// The environment variable that names the settings file of `meshwork node`.
const FILE_VARIABLE: &str = "MESHWORK_CONFIG";
/// The prefix of the per-tenant tables, `tenant.NAME`.
const TENANT: &str = "tenant";
/// The table of default options for every tenant.
const TENANTS: &str = "tenants";
/// The prefix of the per-schedule tables, `schedule.NAME`.
const SCHEDULE: &str = "schedule";
/// The TOML keys that list the shell commands of `meshwork node`. An embedded node has no such
/// settings.
const COMMAND_LISTS: [&str; 2] = ["run", "worker"];
/// The TOML keys that configure those commands.
const COMMAND_OPTIONS: [&str; 2] = ["run_timeout", "worker_count"];

/// Receives the key and the value of each entry for [`COMMAND_LISTS`] or [`COMMAND_OPTIONS`].
type TakeRun<'a> = &'a mut dyn FnMut(&str, &str) -> Result<(), String>;

/// An unknown or invalid setting in a file, an environment variable or a call to
/// [`MeshBuilder::setting`](crate::MeshBuilder::setting).
///
/// The message says where the setting came from and what is wrong with it. It never contains an
/// encryption key or a database password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}{reason}")]
pub struct SettingError {
    /// The setting's source, followed by a colon. Empty if the caller supplied the setting
    /// directly.
    place: String,
    reason: String,
}

impl SettingError {
    fn new(place: impl std::fmt::Display, reason: impl Into<String>) -> Self {
        Self { place: format!("{place}: "), reason: reason.into() }
    }
}

/// One key and value of a settings file.
struct FileEntry {
    key: String,
    /// `None` if the file has a list or table where a single value is expected.
    text: Option<Zeroizing<String>>,
    at: Range<usize>,
}

/// Applies the settings of a TOML file.
pub(crate) fn apply_file(config: &mut Config, path: &Path) -> Result<(), SettingError> {
    apply_file_with(config, path, &mut |key, _| {
        Err(format!("`{key}` is a setting of `meshwork node`, and not of an embedded node"))
    })
}

/// Applies the settings of a TOML file, and passes those for shell commands to `take_run`.
pub(crate) fn apply_file_with(
    config: &mut Config,
    path: &Path,
    take_run: TakeRun<'_>,
) -> Result<(), SettingError> {
    let (text, metadata) = read_text(path)
        .map_err(|error| SettingError::new(redacted(&path.to_string_lossy()), error.to_string()))?;
    read_file(config, &text, &metadata, take_run).map_err(|(at, reason)| {
        let line = text.get(..at).unwrap_or(&text).matches('\n').count() + 1;
        SettingError::new(format_args!("{}:{line}", path.display()), reason)
    })?;
    Ok(())
}

/// Applies the `MESHWORK_*` environment variables.
pub(crate) fn apply_env(config: &mut Config) -> Result<(), SettingError> {
    let named = env::vars_os().filter_map(|(name, value)| {
        let name = name.into_string().ok()?;
        name.starts_with(PREFIX).then_some((name, value))
    });
    let mut variables: Vec<_> = named.collect();
    variables.order_by(Ord::cmp);
    for (name, value) in variables {
        let Some(setting) = Setting::all().iter().find(|it| it.variable() == name) else {
            if name == FILE_VARIABLE || name.contains("_SERVICE_") || name.contains("_PORT") {
                continue;
            }
            let key = name.trim_start_matches(PREFIX).to_lowercase();
            let variables = Setting::all().iter().map(Setting::variable);
            let meant = by_alias(&key).map(Setting::variable);
            let reason = match meant.or_else(|| nearest(&name, variables)) {
                Some(meant) => format!("unknown setting; did you mean {meant}?"),
                None => "unknown setting; see docs/reference/settings.md".into(),
            };
            return Err(SettingError::new(name, reason));
        };
        let value = value.into_string().map(Zeroizing::new);
        let value = value.map_err(|_| SettingError::new(&name, "the value is not valid UTF-8"))?;
        let read = setting.read(config, &value);
        read.map_err(|error| SettingError::new(name, error.to_string()))?;
    }
    Ok(())
}

/// Applies one setting, given by its TOML key.
pub(crate) fn apply_one(config: &mut Config, key: &str, text: &str) -> Result<(), SettingError> {
    set(config, key, text).map_err(|reason| SettingError { place: String::new(), reason })
}

/// Validates the settings and renders them as TOML, without secrets.
pub(crate) fn to_toml(config: &Config) -> Result<String, ConfigError> {
    let CheckedConfig { keyring, tenants, .. } = check(config)?;
    let mut config = config.clone();
    config.reconcile();
    let mut text = String::new();
    let mut table = "";
    for setting in Setting::all() {
        let (of, key) = setting.key().split_once('.').unwrap_or(("", setting.key()));
        if of != table {
            text.push_str(&format!("\n[{of}]\n"));
            table = of;
        }
        // Omit a generated id. Otherwise all nodes that read the file would share that id.
        let is_generated = key == "id" && config.generated_id.as_ref() == Some(&config.id);
        match setting.show(&mut config).filter(|_| !is_generated) {
            Some(value) => text.push_str(&format!("{key} = {value}\n")),
            None if setting.is_secret() => {
                text.push_str(&format!("# {key}: not shown; the node {keyring}\n"));
            }
            None if key == "store" => {
                text.push_str("# store: supplied by the application, so it has no path or URL\n");
            }
            None => text.push_str(&format!("# {key}: {}\n", setting.default())),
        }
    }
    for (name, options) in tenants.named {
        text.push_str(&format!("\n[{TENANT}.{}]\n", serde_json::Value::from(name.as_str())));
        config.other_tenants = options;
        for (key, setting) in tenant_settings() {
            let value = setting.show(&mut config).unwrap_or_default();
            text.push_str(&format!("{key} = {value}\n"));
        }
    }
    #[cfg(feature = "periodic")]
    text.extend(config.schedules.iter().map(super::schedules::ScheduleSetting::to_toml));
    Ok(text)
}

/// Returns the per-tenant settings, each with the last part of its key.
fn tenant_settings() -> impl Iterator<Item = (&'static str, &'static Setting)> {
    Setting::all().iter().filter_map(|setting| {
        let (table, key) = setting.key().split_once('.')?;
        (table == TENANTS).then_some((key, setting))
    })
}

/// Applies the setting `key`, or returns an error message.
fn set(config: &mut Config, key: &str, text: &str) -> Result<(), String> {
    let own = key.split_once('.').filter(|(table, _)| *table == TENANT);
    let Some((name, option)) = own.and_then(|(_, rest)| rest.rsplit_once('.')) else {
        let setting = Setting::all().iter().find(|setting| setting.key() == key);
        let setting = setting.ok_or_else(|| unknown(key))?;
        return setting.read(config, text).map_err(|error| error.to_string());
    };
    let Some((_, setting)) = tenant_settings().find(|(key, _)| *key == option) else {
        return Err(unknown(key));
    };
    Tenant::new(name).map_err(|error| format!("tenant `{name}`: {error}"))?;
    // The setting's accessor points to `other_tenants`, so swap in options that name only this
    // setting while parsing.
    let named = match option {
        "weight" => TenantOptions::new().weight(1),
        "concurrency" => TenantOptions::new().without_concurrency(),
        "rate" => TenantOptions::new().without_rate(),
        _ => TenantOptions::new().without_wait_max(),
    };
    let others = std::mem::replace(&mut config.other_tenants, named);
    let read = setting.read(config, text);
    config.tenants.push((name.to_owned(), std::mem::replace(&mut config.other_tenants, others)));
    read.map_err(|error| error.to_string().replacen(setting.key(), key, 1))
}

fn unknown(key: &str) -> String {
    let tables = Setting::all().iter().filter_map(|setting| setting.key().split_once('.'));
    let tables = tables.map(|(table, _)| table).chain([TENANT, SCHEDULE]);
    let keys = Setting::all().iter().map(Setting::key).chain(tables);
    let keys = keys.chain(COMMAND_LISTS).chain(COMMAND_OPTIONS);
    let of_tenant = key.strip_prefix("tenant.").and_then(|rest| rest.rsplit_once('.'));
    let meant = match of_tenant {
        Some((name, option)) => nearest(option, tenant_settings().map(|(key, _)| key.to_owned()))
            .map(|meant| format!("{TENANT}.{name}.{meant}")),
        None => by_alias(key)
            .map(|setting| setting.key().to_owned())
            .or_else(|| nearest(key, keys.map(Into::into))),
    };
    if key.split('.').next() == Some(SCHEDULE) {
        return format!("`{key}`: a schedule can be declared only in a settings file");
    }
    match meant.filter(|meant| meant != key || !is_of_commands(key)) {
        Some(meant) => format!("`{key}` is not a setting; did you mean `{meant}`?"),
        None => format!("`{key}` is not a setting; see docs/reference/settings.md"),
    }
}

/// Returns the setting that has this alias.
fn by_alias(alias: &str) -> Option<&'static Setting> {
    Setting::all().iter().find(|setting| setting.alias() == Some(alias))
}

/// Suggests the closest of `names`: one that differs in at most a third of its letters, or the same
/// key in another table.
fn nearest(given: &str, names: impl Iterator<Item = String>) -> Option<String> {
    let last = |name: &str| name.rsplit('.').next().unwrap_or_default().to_owned();
    let distance = |name: &String| {
        let letters = given.trim_start_matches(PREFIX).len();
        let whole = strsim::damerau_levenshtein(given, name);
        if whole <= letters.min(9) / 3 {
            return Some(whole);
        }
        (last(given) == last(name)).then_some(letters)
    };
    let near = names.filter_map(|name| Some((distance(&name)?, name)));
    near.min().map(|(_, name)| name)
}

/// Applies a file's settings in line order. An error includes its byte offset.
fn read_file(
    config: &mut Config,
    text: &str,
    file: &Metadata,
    take_run: TakeRun<'_>,
) -> Result<(), (usize, String)> {
    let mut table = DeTable::parse(text).map_err(|error| {
        let at = error.span().map_or(0, |span| span.start);
        // Use only the message. The full error quotes the line, which may contain a password.
        (at, error.message().to_owned())
    })?;
    if let Some(schedules) = table.get_mut().remove(SCHEDULE) {
        #[cfg(feature = "periodic")]
        super::schedules::read(&mut config.schedules, &schedules)?;
        #[cfg(not(feature = "periodic"))]
        return Err((schedules.span().start, "schedules need the feature `periodic`".into()));
    }
    let mut entries = Vec::new();
    collect(table.get_ref(), "", &mut entries);
    entries.order_by_key(|entry| entry.at.start);
    for FileEntry { key, text, at } in entries {
        let command = key.split_once('.').filter(|(list, _)| COMMAND_LISTS.contains(list));
        let taken = match text {
            Some(text) if is_of_commands(&key) => take_run(&key, &text),
            Some(text) if let Some((list, kind)) = command => {
                check_kind(list, kind).and_then(|()| take_run(list, &format!("{kind}={}", *text)))
            }
            None if COMMAND_OPTIONS.contains(&&*key) => Err(format!("{key} takes one value")),
            None if is_of_commands(&key) => {
                Err(format!("{key} takes a list of KIND=COMMAND strings"))
            }
            None if let Some((list, kind)) = command => {
                check_kind(list, kind).and(Err(format!("{key} takes one command, as a string")))
            }
            Some(text) if is_secret(&key) && *text != NONE => {
                check_private(file).and_then(|()| set(config, &key, &text))
            }
            Some(text) => set(config, &key, &text),
            None => Err(match Setting::all().iter().find(|setting| setting.key() == key) {
                Some(setting) if setting.is_list() => {
                    format!("{key} takes a list of strings that contain no commas")
                }
                Some(_) => format!("{key} takes one value"),
                None => unknown(&key),
            }),
        };
        taken.map_err(|reason| (at.start, reason))?;
    }
    Ok(())
}

fn is_of_commands(key: &str) -> bool {
    COMMAND_LISTS.contains(&key) || COMMAND_OPTIONS.contains(&key)
}

/// Rejects a setting that was written below `[run]` or `[worker]`, where TOML makes it a key of that
/// table.
fn check_kind(list: &str, kind: &str) -> Result<(), String> {
    if COMMAND_OPTIONS.contains(&kind) || Setting::all().iter().any(|setting| setting.key() == kind)
    {
        return Err(format!(
            "`{kind}` is a setting, so move it above [{list}]; for a job kind with this name, write \
             {list} = [\"{kind}=COMMAND\"]"
        ));
    }
    if kind.contains('=') {
        return Err(format!("the job kind `{kind}` must not contain `=`"));
    }
    Ok(())
}

fn is_secret(key: &str) -> bool {
    Setting::all().iter().any(|setting| setting.key() == key && setting.is_secret())
}

fn collect(table: &DeTable<'_>, of: &str, entries: &mut Vec<FileEntry>) {
    for (name, value) in table {
        let key = if of.is_empty() { name.get_ref().to_string() } else { format!("{of}.{name}") };
        let is_run = key.split('.').next().is_some_and(|list| COMMAND_LISTS.contains(&list));
        let text = match value.get_ref() {
            DeValue::Table(table) if is_run => {
                collect(table, &key, entries);
                continue;
            }
            // A command may contain commas, so each one is an entry of its own.
            DeValue::Array(commands) if COMMAND_LISTS.contains(&&*key) => {
                entries.extend(commands.iter().map(|command| FileEntry {
                    key: key.clone(),
                    text: scalar(command).map(Zeroizing::new),
                    at: command.span(),
                }));
                continue;
            }
            DeValue::Table(table) if of == TENANT || of.is_empty() && is_table(&key) => {
                collect(table, &key, entries);
                continue;
            }
            DeValue::Table(_) => None,
            DeValue::Array(parts) => {
                let is_list = Setting::all().iter().any(|it| it.key() == key && it.is_list());
                let parts =
                    parts.iter().map(scalar).collect::<Option<Vec<_>>>().map(Zeroizing::new);
                // The items are joined with commas, so a comma within an item would split it.
                let is_whole = |parts: &Vec<String>| !parts.iter().any(|part| part.contains(','));
                parts.filter(|parts| is_list && is_whole(parts)).map(|parts| parts.join(","))
            }
            _ => scalar(value),
        };
        entries.push(FileEntry { key, text: text.map(Zeroizing::new), at: name.span() });
    }
}

/// Returns `true` if `name` is a known table of the settings file.
fn is_table(name: &str) -> bool {
    let mut settings = Setting::all().iter().filter_map(|setting| setting.key().split_once('.'));
    name == TENANT || settings.any(|(table, _)| table == name)
}

/// Converts a TOML scalar to the text that an environment variable would hold.
fn scalar(value: &Spanned<DeValue<'_>>) -> Option<String> {
    Some(match value.get_ref() {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => i128::from_str_radix(number.as_str(), number.radix())
            .map_or_else(|_| number.as_str().to_owned(), |number| number.to_string()),
        DeValue::Float(number) => number.as_str().to_owned(),
        DeValue::Boolean(is) => is.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(_) | DeValue::Table(_) => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::stores::Retention;
    use crate::{Mesh, MeshBuilder, Store};

    /// Returns a builder with every ranged setting at the bound that `end` picks.
    fn builder_at_bound(end: fn(&str) -> &str) -> MeshBuilder {
        let ranges = Setting::all().iter().map(|setting| (setting.key(), setting.range()));
        ranges.fold(Mesh::builder("a").store(Store::memory()), |builder, (key, range)| {
            let is_range = range.starts_with(|first: char| first.is_ascii_digit());
            if !is_range || key == "id" {
                return builder;
            }
            builder.setting(key, end(&range)).expect("it is in its range")
        })
    }

    /// Returns the lines of the effective settings that differ from those of `before`.
    fn changes(before: fn() -> MeshBuilder, change: fn(MeshBuilder) -> MeshBuilder) -> Vec<String> {
        let (old, new) = (before().to_toml().unwrap(), change(before()).to_toml().unwrap());
        assert_eq!(old.lines().count(), new.lines().count(), "{new}");
        old.lines().zip(new.lines()).filter(|(old, new)| old != new).map(|it| it.1.into()).collect()
    }

    /// Returns a builder that has a value other than the default in each group of settings.
    fn configured() -> MeshBuilder {
        let settings = [
            ("busy_wait", "3s"),
            ("crash_budget", "9"),
            ("tags", "role=db,zone=eu"),
            ("queue_slots", "mail=2,reports=1"),
            ("protocol_period", "1s"),
            ("retention.succeeded", "none"),
            ("retention.rules", "dead:queue:audit=none"),
            ("passes.orphans_after", "7m"),
            ("tenant.acme.weight", "3"),
            ("tenants.weight", "2"),
            ("tenants.concurrency", "2"),
            ("tenants.rate", "5/1s"),
            ("tenants.wait_max", "9s"),
        ];
        let builder = Mesh::on(Store::memory()).id("a");
        settings.into_iter().fold(builder, |it, (key, text)| it.setting(key, text).unwrap())
    }

    #[test]
    fn setting_changes_only_what_it_names() {
        const DAY: Duration = Duration::from_secs(86_400);
        const RULES: &str = r#"rules = ["dead:queue:audit=none", "dead:queue:mail=1d"]"#;
        type Change = fn(MeshBuilder) -> MeshBuilder;
        let cases: &[(Change, &[&str])] = &[
            (|it| it.store(Store::memory()), &[]),
            (|it| it.swim(crate::membership::SwimConfig::default()), &[]),
            (|it| it.retention(Retention::new().dead(DAY)), &[r#"dead = "1d""#]),
            (|it| it.queue_retention("mail", Retention::new().dead(DAY)), &[RULES]),
            (|it| it.setting("retention.rules", "dead:queue:mail=1d").unwrap(), &[RULES]),
            (|it| it.setting("tags", "zone=us").unwrap(), &[r#"tags = ["role=db", "zone=us"]"#]),
            (
                |it| it.setting("queue_slots", "reports=none,sms=3").unwrap(),
                &[r#"queue_slots = ["mail=2", "sms=3"]"#],
            ),
            (|it| it.tenants(TenantOptions::new().weight(1)), &["weight = 1"]),
            (|it| it.tenants(TenantOptions::new().concurrency(4)), &["concurrency = 4"; 2]),
            (|it| it.tenant("acme", TenantOptions::new().weight(1)), &["weight = 1"]),
            (|it| it.tenant("acme", TenantOptions::new().without_rate()), &[r#"rate = "none""#]),
            (|it| it.setting("tenant.acme.weight", "1").unwrap(), &["weight = 1"]),
            (|it| it.setting("tenant.acme.rate", "none").unwrap(), &[r#"rate = "none""#]),
            (|it| it.setting("tenant.acme.wait_max", "none").unwrap(), &[r#"wait_max = "none""#]),
            (
                |it| it.setting("tenant.acme.concurrency", "none").unwrap(),
                &[r#"concurrency = "none""#],
            ),
        ];
        for (nth, (change, expected)) in cases.iter().enumerate() {
            assert_eq!(changes(configured, *change), *expected, "case {nth}");
        }
    }

    #[test]
    #[cfg(feature = "sqlite")]
    fn store_keeps_the_settings_that_its_options_leave_at_their_defaults() {
        let before = || configured().auto_migrate(false).setting("durability", "normal").unwrap();
        assert_eq!(changes(before, |it| it.store(Store::sqlite("a.db"))), [r#"store = "a.db""#]);
    }

    #[test]
    fn every_setting_accepts_both_bounds_of_its_range() {
        let least = builder_at_bound(|range| range.split(' ').next().expect("a word"));
        assert!(least.to_toml().expect("it can start").contains("\nlease_term = \"100ms\"\n"));
        // Use the minimum if the range has no maximum.
        let most = builder_at_bound(|range| match range.split_once(" to ") {
            Some((_, most)) => most,
            None => range.split(' ').next().expect("a word"),
        });
        assert!(most.to_toml().expect("it can start").contains("\nlease_term = \"1d\"\n"));
    }
}
