//! The commands that `meshwork node` runs as handlers, as given by flags or the settings file.

use std::num::NonZeroU16;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::cli::process_group::{RUNS_MANY_LINES, WORKER_REDIRECTION};
use crate::jobs::HandlerName;

/// A parsed `KIND=COMMAND` pair.
#[derive(Clone, Debug)]
pub(crate) struct RunSpec {
    pub(crate) kind: HandlerName,
    pub(crate) command: Arc<str>,
}

impl FromStr for RunSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once('=').filter(|(_, command)| !command.trim().is_empty());
        let (kind, command) = parts.ok_or("expected KIND=COMMAND, such as resize=./resize.py")?;
        if !RUNS_MANY_LINES && command.trim().contains('\n') {
            return Err(format!(
                "the command of `{kind}` has several lines, but this system's shell runs only the \
                 first; move them into a script file"
            ));
        }
        Ok(Self { kind: kind.parse().map_err(|e| format!("KIND: {e}"))?, command: command.into() })
    }
}

/// The values of `run`, `run_timeout`, `worker` and `worker_count`.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunSettings {
    pub(crate) commands: Vec<RunSpec>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) workers: Vec<RunSpec>,
    pub(crate) worker_count: Option<NonZeroU16>,
}

impl RunSettings {
    /// Applies one entry of the settings file.
    pub(crate) fn set(&mut self, key: &str, text: &str) -> Result<(), String> {
        let named = |error| format!("{key}: {error}");
        match key {
            "run_timeout" => self.timeout = Some(parse_timeout(text).map_err(named)?),
            "worker_count" => self.worker_count = Some(parse_count(text).map_err(named)?),
            _ => {
                let run: RunSpec = text.parse().map_err(named)?;
                if self.commands.iter().chain(&self.workers).any(|other| other.kind == run.kind) {
                    return Err(named(format!(
                        "the job kind `{}` has more than one command",
                        run.kind
                    )));
                }
                if key == "worker" { &mut self.workers } else { &mut self.commands }.push(run);
            }
        }
        Ok(())
    }

    /// Applies the flags. As with other lists, `--run` and `--worker` each replace a whole list from
    /// the file.
    pub(crate) fn with_flags(self, flags: Self) -> Result<Self, String> {
        let list = |flags: Vec<_>, file| if flags.is_empty() { file } else { flags };
        let all = Self {
            commands: list(flags.commands, self.commands),
            timeout: flags.timeout.or(self.timeout),
            workers: list(flags.workers, self.workers),
            worker_count: flags.worker_count.or(self.worker_count),
        };
        if flags.timeout.is_some() && all.is_empty() {
            return Err(
                "--run-timeout requires --run or --worker, as a flag or in the settings file"
                    .into(),
            );
        }
        if flags.worker_count.is_some() && all.workers.is_empty() {
            return Err(
                "--worker-count requires --worker, as a flag or in the settings file".into()
            );
        }
        Ok(all)
    }

    /// Checks that a node with this number of slots can use the workers.
    pub(crate) fn check_workers(&self, slots: usize) -> Result<(), String> {
        let count = self.workers_per_kind();
        if self.workers.is_empty() {
            Ok(())
        } else if WORKER_REDIRECTION.is_none() {
            Err("--worker needs Linux or macOS; use --run, or run the node in WSL".into())
        } else if usize::from(count) > slots {
            Err(format!(
                "--worker-count is {count}, but --slots is {slots}, so some workers would never get a \
                 job; set --slots to {count} or more"
            ))
        } else {
            Ok(())
        }
    }

    /// Returns `true` if there is no command of either sort.
    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.workers.is_empty()
    }

    /// Returns the number of processes for each `--worker`. The default is 1, because each process
    /// may hold a large model.
    pub(crate) fn workers_per_kind(&self) -> u16 {
        self.worker_count.map_or(1, NonZeroU16::get)
    }

    /// Renders the values that are set as TOML, one key per line.
    pub(crate) fn to_toml(&self) -> String {
        let mut text = list_to_toml("run", &self.commands);
        if let Some(timeout) = self.timeout {
            text += &match timeout.subsec_millis() {
                0 => format!("run_timeout = \"{}s\"\n", timeout.as_secs()),
                _ => format!("run_timeout = \"{}ms\"\n", timeout.as_millis()),
            };
        }
        text += &list_to_toml("worker", &self.workers);
        text.extend(self.worker_count.map(|count| format!("worker_count = {count}\n")));
        text
    }
}

fn list_to_toml(key: &str, commands: &[RunSpec]) -> String {
    if commands.is_empty() {
        return String::new();
    }
    let quoted = |run: &RunSpec| Value::from(format!("{}={}", run.kind, run.command));
    let list: Vec<_> = commands.iter().map(|run| quoted(run).to_string()).collect();
    // A JSON string is also a valid TOML string, except that TOML requires DEL to be escaped.
    format!("{key} = [{}]\n", list.join(", ").replace('\u{7f}', "\\u007F"))
}

pub(crate) fn parse_count(text: &str) -> Result<NonZeroU16, String> {
    text.parse().map_err(|_| format!("expected a number from 1 to {}", u16::MAX))
}

pub(crate) fn parse_timeout(text: &str) -> Result<Duration, String> {
    let limit = crate::setup::parse_duration(text)?;
    if limit.as_millis() > 0 { Ok(limit) } else { Err("the timeout must be at least 1ms".into()) }
}
