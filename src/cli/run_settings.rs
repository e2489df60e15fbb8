//! The commands that `meshwork node` runs as handlers, as given by flags or the settings file.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::cli::process_group::RUNS_MANY_LINES;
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

/// The values of `run` and `run_timeout`.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunSettings {
    pub(crate) commands: Vec<RunSpec>,
    pub(crate) timeout: Option<Duration>,
}

impl RunSettings {
    /// Applies one entry of the settings file.
    pub(crate) fn set(&mut self, key: &str, text: &str) -> Result<(), String> {
        if key == "run_timeout" {
            self.timeout = Some(parse_timeout(text).map_err(|e| format!("{key}: {e}"))?);
            return Ok(());
        }
        let run: RunSpec = text.parse().map_err(|e| format!("{key}: {e}"))?;
        if self.commands.iter().any(|other| other.kind == run.kind) {
            return Err(format!("{key}: the job kind `{}` has more than one command", run.kind));
        }
        self.commands.push(run);
        Ok(())
    }

    /// Applies the flags. As with other lists, `--run` replaces the whole list from the file.
    pub(crate) fn with_flags(
        mut self,
        commands: &[RunSpec],
        timeout: Option<Duration>,
    ) -> Result<Self, String> {
        if !commands.is_empty() {
            self.commands = commands.to_vec();
        }
        if timeout.is_some() && self.commands.is_empty() {
            return Err("--run-timeout requires --run, or `run` in the settings file".into());
        }
        self.timeout = timeout.or(self.timeout);
        Ok(self)
    }

    /// Renders the values that are set as TOML, one key per line.
    pub(crate) fn to_toml(&self) -> String {
        let mut text = String::new();
        if !self.commands.is_empty() {
            let quoted = |run: &RunSpec| Value::from(format!("{}={}", run.kind, run.command));
            let list: Vec<_> = self.commands.iter().map(|run| quoted(run).to_string()).collect();
            // A JSON string is also a valid TOML string, except that TOML requires DEL to be
            // escaped.
            text += &format!("run = [{}]\n", list.join(", ").replace('\u{7f}', "\\u007F"));
        }
        if let Some(timeout) = self.timeout {
            text += &match timeout.subsec_millis() {
                0 => format!("run_timeout = \"{}s\"\n", timeout.as_secs()),
                _ => format!("run_timeout = \"{}ms\"\n", timeout.as_millis()),
            };
        }
        text
    }
}

pub(crate) fn parse_timeout(text: &str) -> Result<Duration, String> {
    let limit = crate::setup::parse_duration(text)?;
    if limit.as_millis() > 0 { Ok(limit) } else { Err("the timeout must be at least 1ms".into()) }
}
