//! A job with steps, which writes a ledger line each time that it runs a step or gets a step's
//! result.
//!
//! Each step returns a token that identifies its try, so its stored result shows which try
//! succeeded. On PostgreSQL, two steps also insert a row in their transactions.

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
use meshwork::{JobId, MeshBuilder};
use nix::sys::signal::{Signal, raise};
use serde::{Deserialize, Serialize};
use tokio_postgres::NoTls;

use super::database::Database;

const STEPS: [&str; 3] = ["plain", "ours", "own"];
const TRIES: u32 = 1_000;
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
    let options = JobOptions::new().max_attempts(TRIES).backoff(PAUSE, 20 * PAUSE);
    // The timeout ends a try whose own database connection has stalled.
    node.data(StepTargets { ledger: ledger.with_extension("steps"), postgres })
        .job_with(staged, options.timeout(Duration::from_secs(10)))
}

/// One step of one job.
#[derive(Clone)]
struct Stage {
    job: Staged,
    id: JobId,
    step: &'static str,
    targets: Data<StepTargets>,
}

impl Stage {
    fn note(&self, what: &str, token: u64) -> std::io::Result<()> {
        let mut ledger = OpenOptions::new().append(true).create(true).open(&self.targets.ledger)?;
        ledger.write_all(format!("{} {} {token} {what}\n", self.id, self.step).as_bytes())
    }

    async fn reach(&self, point: &str) {
        let is_first =
            || File::create_new(self.targets.ledger.with_extension(self.id.to_string())).is_ok();
        if self.job.kills_at.as_deref() == Some(point) && is_first() {
            raise(Signal::SIGKILL).expect("a process can signal itself");
        }
        actix_rt::time::sleep(PAUSE).await;
    }

    fn effect(&self, cx: &StepContext) -> String {
        format!("{} {} {}", self.id, self.step, token_of(cx))
    }

    async fn work(&self, cx: &StepContext) -> Result<u64, JobError> {
        let token = token_of(cx);
        self.note("ran", token)?;
        cx.emit(&token).await?;
        self.reach(&format!("in {}", self.step)).await;
        cx.emit(&token).await?;
        Ok(token)
    }
}

/// Returns a number that rises with each try of a step, across the attempts of its job.
fn token_of(cx: &StepContext) -> u64 {
    cx.job().fencing_token() * u64::from(TRIES + 1) + u64::from(cx.attempt())
}

async fn staged(job: Staged, cx: FlowContext, targets: Data<StepTargets>) -> Result<(), JobError> {
    for step in STEPS {
        let stage = Stage { job: job.clone(), id: cx.id(), step, targets: targets.clone() };
        let it = stage.clone();
        let result = match (step, targets.postgres.clone()) {
            ("ours", Some(_)) => cx.step_in_transaction(step, async move |cx, tx| {
                tx.execute(EFFECT, &[&it.effect(&cx)]).await?;
                it.work(&cx).await
            }),
            ("own", Some(url)) => cx.step_in_own_transaction(step, async move |cx, recorder| {
                let (mut client, connection) = tokio_postgres::connect(&url, NoTls).await?;
                actix_rt::spawn(connection);
                let tx = client.transaction().await?;
                tx.execute(EFFECT, &[&it.effect(&cx)]).await?;
                let statement = recorder.statement(&it.work(&cx).await?)?;
                tx.execute(&statement.sql(), &[&statement.parameter()]).await?;
                it.reach("before the commit").await;
                tx.commit().await?;
                it.reach("after the commit").await;
                Ok(statement)
            }),
            _ => cx.step(step, async move |cx| it.work(&cx).await),
        };
        stage.note("passed", result.await?)?;
        stage.reach(&format!("after {step}")).await;
        if step == "plain" {
            cx.sleep("nap", PAUSE).await?;
        }
    }
    Ok(())
}

/// Returns the output items of a finished job that were not replaced. Each step emits two.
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
    // For each job and step, the token of the try whose result is stored.
    let mut stored = BTreeMap::<String, u64>::new();
    for row in rows {
        let steps = front.steps(row.id).await.unwrap();
        let names: Vec<&str> = steps.iter().map(|step| &*step.name).collect();
        if row.state == JobState::Succeeded {
            assert_eq!(names, ["plain", "nap", "ours", "own"], "{row:?}");
            let results = steps.iter().filter_map(|step| step.result.as_ref()?.parse().ok());
            let expected: Vec<u64> = results.flat_map(|token: u64| [token; 2]).collect();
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
            assert!(runs.insert((step, token)), "a step ran twice as one try: {line}");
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
