//! The nodes of the torture test: those in child processes, and the one that enqueues jobs.

use std::path::PathBuf;
use std::time::Duration;

use meshwork::prelude::*;
use meshwork::{MeshBuilder, PgTransaction};
use meshwork_test_support::unless_unlinked;
use serde::{Deserialize, Serialize};
use tokio::sync::SetOnce;

use super::ledger::{Claim, Ledger, RunAction};
use super::{flows, sessions, steps};

pub(crate) const LEASE: Duration = Duration::from_secs(2);
const STEP: Duration = Duration::from_millis(10);
/// The number of steps of a long job, which together take one and a half lease terms.
const LONG_STEPS: u32 = 300;

/// The node of this process, once it has started.
static NODE: SetOnce<Mesh> = SetOnce::const_new();

/// A job that runs for this number of steps, and returns its claim.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Work {
    pub(crate) steps: u32,
}

impl Job for Work {
    const NAME: &'static str = "work";
    type Output = String;
}

/// Like [`Work`], but outlasts a lease term. It uses no transaction, because few transactions would
/// survive the injected PostgreSQL faults for that long.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Long;

impl Job for Long {
    const NAME: &'static str = "long";
    type Output = String;
}

/// The settings of a node.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) name: String,
    pub(crate) seeds: Vec<String>,
    pub(crate) slots: usize,
    pub(crate) database: String,
    pub(crate) ledger: PathBuf,
    /// Whether to use a short lease and short periods instead of the defaults.
    pub(crate) is_hurried: bool,
}

impl Setup {
    pub(crate) fn builder(&self) -> MeshBuilder {
        let mut builder = Mesh::builder(&self.name)
            .store(Store::memory())
            .bind("127.0.0.1:0")
            .seeds(unless_unlinked(&self.seeds));
        if self.is_hurried {
            let period = Duration::from_millis(200);
            builder = builder.lease_term(LEASE).protocol_period(period).poll_interval(period);
        }
        let builder = builder.data(Ledger::open(&self.ledger)).slots(self.slots).job(long);
        let builder = sessions::register(builder);
        let builder = steps::register(flows::register(builder), &self.database, &self.ledger);
        if self.database.starts_with("postgres:") {
            builder.store(Store::postgres(&self.database).expect("an address")).job(count)
        } else {
            builder.store(Store::sqlite(&self.database)).job(work)
        }
    }
}

async fn work(work: Work, cx: JobContext, ledger: Data<Ledger>) -> Result<String, JobError> {
    let generation = NODE.wait().await.generation().0;
    let claim = Claim { node: cx.node().to_string(), generation, token: cx.fencing_token() };
    ledger.write(cx.id(), &claim, RunAction::Begin).await;
    for _ in 0..work.steps {
        actix_rt::time::sleep(STEP).await;
        ledger.write(cx.id(), &claim, RunAction::Step).await;
    }
    ledger.write(cx.id(), &claim, RunAction::End).await;
    Ok(claim.to_string())
}

async fn long(_: Long, cx: JobContext, ledger: Data<Ledger>) -> Result<String, JobError> {
    work(Work { steps: LONG_STEPS }, cx, ledger).await
}

/// Creates the job's counter before the work and increments it afterwards. Both writes are in the
/// job's transaction, so neither commits alone.
async fn count(
    job: Work,
    cx: JobContext,
    tx: PgTransaction,
    ledger: Data<Ledger>,
) -> Result<String, JobError> {
    let id = cx.id().to_string();
    tx.execute("INSERT INTO counts VALUES ($1::text::uuid, 0) ON CONFLICT DO NOTHING", &[&id])
        .await?;
    let claim = work(job, cx, ledger).await?;
    tx.execute("UPDATE counts SET count = count + 1 WHERE job = $1::text::uuid", &[&id]).await?;
    Ok(claim)
}

/// Runs a node until it stops or the process is killed.
pub(crate) fn run(setup: &str) {
    let setup: Setup = serde_json::from_str(setup).expect("a setup");
    actix::System::new().block_on(async {
        match setup.builder().start().await {
            Ok(mesh) => {
                assert!(NODE.set(mesh.clone()).is_ok(), "a process is one node");
                eprintln!("{} has stopped: {}", setup.name, mesh.stopped().await);
            }
            // The database is unavailable. The restarted process tries again.
            Err(error) => eprintln!("{} does not start: {error}", setup.name),
        }
    });
}
