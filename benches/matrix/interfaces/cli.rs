//! Runs the `meshwork` command, one process per request.

use std::process::Command;
use std::time::Instant;

use meshwork::JobId;
use meshwork::prelude::*;
use meshwork::sql::SqliteStatement;
use meshwork_bench_support::median::median;
use serde_json::{Map, Value};

use super::{CRON, Change, Interface, decode, json_form};
use crate::workload::{Echo, Note, Page};

/// If this variable is set, the benchmark's program acts as `meshwork`. The command is then built
/// with the same profile as the other interfaces.
pub(crate) const ROLE_VARIABLE: &str = "MESHWORK_BENCH_IS_CLI";

pub(crate) struct Cli {
    location: String,
}

fn meshwork() -> Command {
    let mut command = Command::new(std::env::current_exe().expect("this program"));
    command.env(ROLE_VARIABLE, "1");
    command
}

fn stdout(command: &mut Command) -> Vec<u8> {
    let output = command.output().expect("the command starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

impl Cli {
    pub(crate) fn on(location: &str) -> Self {
        Self { location: location.into() }
    }

    /// Returns the time that every command takes before it opens the database.
    pub(crate) fn start_up_ms() -> f64 {
        median((0..15).map(|_| {
            let began = Instant::now();
            stdout(meshwork().arg("--version"));
            began.elapsed().as_secs_f64() * 1e3
        }))
    }

    /// Runs a command with `--json`, and returns the values that it prints.
    async fn run(&self, args: &[impl AsRef<str>]) -> Vec<Value> {
        let mut command = meshwork();
        command.args(args.iter().map(AsRef::as_ref)).args(["--json", "--db", &self.location]);
        let printed = tokio::task::spawn_blocking(move || stdout(&mut command)).await;
        let printed = printed.expect("the command succeeds");
        let values = serde_json::Deserializer::from_slice(&printed).into_iter();
        values.map(|value| value.expect("JSON")).collect()
    }

    /// Enqueues a job with a flag for each of its options.
    async fn store<J: Job>(&self, job: Enqueue<J>) -> JobId {
        let mut job: Map<_, _> = serde_json::from_str(&json_form(job)).expect("an object");
        let handler = decode(&job.remove("handler").expect("a handler"));
        let arguments = job.remove("arguments").expect("arguments").to_string();
        let flags = job.into_iter().map(|(name, value)| match (name.replace('_', "-"), value) {
            (flag, Value::Bool(true)) => format!("--{flag}"),
            (flag, Value::String(text)) => format!("--{flag}={text}"),
            (flag, value) => format!("--{flag}={value}"),
        });
        let args = Vec::from_iter(["enqueue".into(), handler, arguments].into_iter().chain(flags));
        decode(&self.run(&args).await[0]["id"])
    }

    async fn follow(&self, job: JobId) -> Vec<Value> {
        self.run(&["jobs", &job.to_string(), "--follow"]).await
    }
}

impl Interface for Cli {
    async fn enqueue(&self, job: Enqueue<Echo>) -> Option<JobId> {
        Some(self.store(job).await)
    }

    async fn enqueue_many(&self, jobs: Batch) -> Option<()> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let jobs = SqliteStatement::new(jobs).expect("valid jobs");
        std::fs::write(&file, jobs.parameter()).expect("the file is written");
        self.run(&["enqueue", "--from", &file.path().to_string_lossy()]).await;
        Some(())
    }

    /// Takes two commands: one enqueues the job, and one follows it.
    async fn call<J: Job>(&self, job: Enqueue<J>) -> Option<J::Output> {
        let last = self.follow(self.store(job).await).await.pop().expect("an outcome");
        Some(decode(&last["finished"]["succeeded"]))
    }

    async fn signal(&self, flow: JobId, note: Note) -> Option<()> {
        let payload = serde_json::to_string(&note).expect("JSON");
        self.run(&["signal", &flow.to_string(), Note::NAME, &payload]).await;
        Some(())
    }

    async fn actor_state(&self, key: &str) -> Option<Page> {
        Some(decode(&self.run(&["actor", &format!("{}/{key}", Page::NAME)]).await[0]["state"]))
    }

    async fn output(&self, job: JobId) -> Option<Vec<usize>> {
        let updates = self.follow(job).await;
        Some(updates.iter().filter_map(|it| it.pointer("/item/value").map(decode)).collect())
    }

    async fn result_in_details(&self, job: JobId) -> Option<String> {
        Some(self.run(&["jobs", &job.to_string()]).await[0]["result"].to_string())
    }

    async fn newest(&self, tenant: &str, max: usize) -> Option<Vec<JobId>> {
        let limit = max.to_string();
        let args = ["jobs", "--tenant", tenant, "--top-level", "--newest-first", "--limit", &limit];
        Some(self.run(&args).await.iter().map(|job| decode(&job["id"])).collect())
    }

    async fn change(&self, action: Change, jobs: &[JobId]) -> Option<usize> {
        let (mut args, count) = match action {
            Change::Cancel => (vec!["cancel".into()], "cancelled"),
            Change::Retry => (vec!["retry".into()], "queued"),
            Change::Update => {
                (vec!["update".into(), format!("--set-priority={}", Change::PRIORITY)], "updated")
            }
        };
        args.extend(jobs.iter().map(JobId::to_string));
        Some(decode(&self.run(&args).await[0][count]))
    }

    async fn add_schedule(&self, tenant: &str, job: Echo) -> Option<()> {
        let job = serde_json::to_string(&job).expect("JSON");
        self.run(&["schedules", "add", "leap", CRON, Echo::NAME, &job, "--tenant", tenant]).await;
        Some(())
    }

    async fn count_schedules(&self, tenant: &str) -> Option<usize> {
        Some(self.run(&["schedules", "--tenant", tenant]).await.len())
    }
}
