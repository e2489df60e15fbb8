//! A job with steps, which writes a ledger line each time that it runs a step or gets a step's
//! result.
//!
//! Each step returns the fencing token of the attempt that ran it, so its stored result identifies
//! that run. On PostgreSQL, two steps also insert a row in their transactions.
#![allow(deprecated, reason = "tests the released steps of `JobContext`")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::TryStreamExt;
use meshwork::admin::{JobRow, JobState};
use meshwork::jobs::Recorded;
use meshwork::live::OutputUpdate;
use meshwork::prelude::*;
use meshwork::{MeshBuilder, PgTransaction};
use nix::sys::signal::{Signal, raise};
use serde::{Deserialize, Serialize};
use tokio_postgres::NoTls;

use super::database::Database;

const STEPS: [&str; 3] = ["plain", "ours", "own"];
const PAUSE: Duration = Duration::from_millis(10);
const EFFECT: &str = "INSERT INTO step_effects VALUES ($1)";

/// Runs three steps and a sleep.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Staged {
    /// The point at which the job kills its node, the first time that it gets there.
    pub(crate) kills_at: Option<String>,
}

impl Job for Staged {
    const NAME: &'static str = "staged";
    type Output = ();
}

/// Returns the points inside and between the steps at which a job can kill its node.
pub(crate) fn points(database: &Database) -> Vec<String> {
    let mut points = STEPS.map(|step| [format!("in {step}"), format!("after {step}")]).concat();
    if let Database::Postgres { .. } = database {
        points.extend(["before the commit".into(), "after the commit".into()]);
    }
    points
}

struct StepTargets {
    ledger: PathBuf,
    postgres: Option<String>,
}

/// Adds the handler. The steps' ledger is beside the ledger of the runs.
pub(crate) fn register(node: MeshBuilder, database: &str, ledger: &Path) -> MeshBuilder {
    let postgres = database.starts_with("postgres:").then(|| database.into());
    let options = JobOptions::new().max_attempts(1_000).backoff(PAUSE, 20 * PAUSE);
    // The timeout ends an attempt whose own database connection has stalled.
    node.data(StepTargets { ledger: ledger.with_extension("steps"), postgres })
        .job_with(staged, options.timeout(Duration::from_secs(10)))
}

async fn staged(job: Staged, cx: JobContext, targets: Data<StepTargets>) -> Result<(), JobError> {
    let (id, token) = (cx.id(), cx.fencing_token());
    let note = |what: &str, step: &str, token: u64| {
        let mut ledger = OpenOptions::new().append(true).create(true).open(&targets.ledger)?;
        ledger.write_all(format!("{id} {step} {token} {what}\n").as_bytes())
    };
    let reach = async |point: &str| {
        let is_first = || File::create_new(targets.ledger.with_extension(id.to_string())).is_ok();
        if job.kills_at.as_deref() == Some(point) && is_first() {
            raise(Signal::SIGKILL).expect("a process can signal itself");
        }
        actix_rt::time::sleep(PAUSE).await;
    };
    for step in STEPS {
        let effect = format!("{id} {step} {token}");
        let work = async || {
            note("ran", step, token)?;
            cx.emit(&token).await?;
            reach(&format!("in {step}")).await;
            cx.emit(&token).await?;
            Ok::<_, JobError>(token)
        };
        let result = match (step, &targets.postgres) {
            ("ours", Some(_)) => {
                let work = async |tx: PgTransaction| {
                    tx.execute(EFFECT, &[&effect]).await?;
                    work().await
                };
                cx.step_in_transaction(step, work).await?
            }
            ("own", Some(url)) => {
                let own = cx.step_in_own_transaction(step, async |recorder| {
                    let (mut client, connection) = tokio_postgres::connect(url, NoTls).await?;
                    actix_rt::spawn(connection);
                    let tx = client.transaction().await?;
                    tx.execute(EFFECT, &[&effect]).await?;
                    let statement = recorder.statement(&work().await?)?;
                    tx.execute(&statement.sql(), &[&statement.parameter()]).await?;
                    reach("before the commit").await;
                    tx.commit().await?;
                    reach("after the commit").await;
                    Ok(statement)
                });
                own.await?
            }
            _ => cx.step(step, work()).await?,
        };
        note("passed", step, result)?;
        cx.emit(&result).await?;
        reach(&format!("after {step}")).await;
        if step == "plain" {
            cx.sleep("nap", PAUSE).await?;
        }
    }
    Ok(())
}

/// Returns the output items of a finished job that were not replaced. Each step emits two, and one
/// more follows each step.
async fn emitted(front: &Mesh, row: &JobRow) -> Vec<u64> {
    let (mut output, mut items) =
        (front.output::<u64, _>(&Ticket::<Staged>::of(row.id), 0), Vec::new());
    while let Some(update) = output.try_next().await.unwrap() {
        match update {
            OutputUpdate::Item(item) => items.push(item),
            OutputUpdate::Reset(reset) => items.retain(|item| !reset.replaces(item)),
            other => assert_eq!(other, OutputUpdate::Finished(Outcome::Succeeded(()))),
        }
    }
    items.into_iter().map(|item| item.value).collect()
}

/// Checks the finished jobs against the ledger and the effects. Returns how many step runs ended
/// without a stored result.
pub(crate) async fn check(front: &Mesh, rows: &[JobRow], database: &Database) -> usize {
    // For each job and step, the fencing token of the run whose result is stored.
    let mut stored = BTreeMap::<String, u64>::new();
    for row in rows {
        let steps = front.steps(row.id).await.unwrap();
        let names: Vec<&str> = steps.iter().map(|step| &*step.name).collect();
        if row.state == JobState::Succeeded {
            assert_eq!(names, ["plain", "nap", "ours", "own"], "{row:?}");
            let results = steps.iter().filter_map(|step| step.result.as_ref()?.parse().ok());
            let expected: Vec<u64> = results.flat_map(|token: u64| [token; 3]).collect();
            assert_eq!(emitted(front, row).await, expected, "the output of {row:?}");
        } else {
            let is_explained = matches!(
                &row.recorded,
                Some(Recorded::Dead { error, .. } | Recorded::Interrupted { error, .. })
                    if error.starts_with("interrupted by the")
            );
            assert!(is_explained, "{row:?} is dead for no fault of its nodes");
        }
        stored.extend(steps.iter().filter_map(|step| {
            Some((format!("{} {}", row.id, step.name), step.result.as_ref()?.parse().unwrap()))
        }));
    }
    let mut runs = BTreeSet::new();
    let ledger = fs::read_to_string(database.ledger().with_extension("steps")).unwrap();
    for line in ledger.lines() {
        let [what, token, step] = line.rsplitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("half a line: {line}");
        };
        let (token, stored) = (token.parse::<u64>().unwrap(), stored.get(step).copied());
        if what == "passed" {
            assert_eq!(Some(token), stored, "an attempt got a result that is not stored: {line}");
        } else {
            assert!(stored.is_none_or(|stored| token <= stored), "a finished step ran: {line}");
            assert!(runs.insert((step, token)), "a step ran twice in one attempt: {line}");
        }
    }
    if let Database::Postgres { server, .. } = database {
        let effects =
            server.ask("postgres", r#"SELECT run FROM step_effects ORDER BY run COLLATE "C""#);
        let committed = stored.iter().filter(|(step, _)| !step.ends_with("plain"));
        let expected: Vec<_> = committed.map(|(step, token)| format!("{step} {token}")).collect();
        assert_eq!(effects.lines().collect::<Vec<_>>(), expected);
    }
    runs.len() - stored.len()
}
