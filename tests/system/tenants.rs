//! Tests a tenant's page of runs and its erasure, on every store.

use std::assert_matches;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use meshwork::admin::{EraseError, JobQuery, JobStatus, WaitReason};
use meshwork::periodic::Schedule;
use meshwork::prelude::*;
use meshwork::{Client, MeshBuilder, Tenant};
use meshwork_actors::admin::Admin;
use meshwork_protocol::store::inspect::search::{Scan, Walk};
use meshwork_test_support::stores::SERVER;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

const HOUR: Duration = Duration::from_secs(3_600);

/// Each job and message carries a marker, which ends up in all that it stores.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "order")]
struct Order(String);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "echo", output = String)]
struct Echo(String);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "refund")]
struct Refund(String);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "render")]
struct Render(String);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "remember")]
struct Remember(String);

#[derive(Default, Serialize, Deserialize, DurableActor)]
#[actor(name = "memory", messages(Remember))]
struct Memory(String);

impl Handles<Remember> for Memory {
    async fn handle(
        &mut self,
        it: Remember,
        cx: &mut DurableContext<Self>,
    ) -> Result<(), JobError> {
        cx.set_timer("again", HOUR, &it)?;
        self.0 = it.0;
        Ok(())
    }
}

async fn order(Order(marker): Order, cx: FlowContext) -> Result<(), JobError> {
    cx.compensate("refund", Refund(marker.clone())).await?;
    cx.compensate("elsewhere", Enqueue::new(&Refund(marker.clone())).tenant("billing")).await?;
    let marker = cx.call("echo", Echo(marker)).await?;
    cx.step("write", async move |step| step.emit(&marker).await.map(|()| marker.clone())).await?;
    cx.sleep("wait", HOUR).await
}

async fn render(Render(marker): Render, cx: JobContext) -> Result<(), JobError> {
    cx.progress(1, 2, marker);
    cx.cancelled().await;
    Err(JobError::retry("stopped"))
}

static REFUNDS: AtomicUsize = AtomicUsize::new(0);

fn node(store: Store) -> MeshBuilder {
    let refund = async |_: Refund, _: JobContext| {
        REFUNDS.fetch_add(1, Ordering::SeqCst);
        Ok::<_, JobError>(())
    };
    let echo = async |Echo(marker), _: JobContext| Ok::<_, JobError>(marker);
    let node = Mesh::builder("a").store(store).slots(4).job(order).job(render);
    node.job(echo).job(refund).durable_actor::<Memory>()
}

enum Database {
    Memory,
    Sqlite(PathBuf),
    Postgres(String),
}

impl Database {
    fn all(folder: &tempfile::TempDir) -> [Self; 3] {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let name = format!("tenants{}", NEXT.fetch_add(1, Ordering::Relaxed));
        SERVER.create(&name, None);
        let postgres = Self::Postgres(name);
        [Self::Memory, Self::Sqlite(folder.path().join("jobs.db")), postgres]
    }

    fn store(&self) -> Store {
        match self {
            Self::Memory => Store::memory(),
            Self::Sqlite(path) => Store::sqlite(path),
            Self::Postgres(name) => Store::postgres(&SERVER.url(name)).unwrap(),
        }
    }

    /// Returns the text of all rows, or `None` for the memory store.
    fn dump(&self) -> Option<String> {
        match self {
            Self::Memory => None,
            Self::Postgres(name) => {
                Some(SERVER.ask(name, "SELECT schema_to_xml('meshwork', false, false, '')"))
            }
            Self::Sqlite(path) => {
                let file = rusqlite::Connection::open(path).unwrap();
                let rows = |sql: &str| -> Vec<Vec<rusqlite::types::Value>> {
                    let mut read = file.prepare(sql).unwrap();
                    let columns = read.column_count();
                    let rows =
                        read.query_map([], |row| (0..columns).map(|at| row.get(at)).collect());
                    rows.unwrap().map(Result::unwrap).collect()
                };
                let tables = rows("SELECT name FROM sqlite_schema WHERE type = 'table'");
                let table = |name: &Vec<rusqlite::types::Value>| match &name[0] {
                    rusqlite::types::Value::Text(name) => rows(&format!("SELECT * FROM {name}")),
                    other => panic!("{other:?}"),
                };
                Some(format!("{:?}", tables.iter().map(table).collect::<Vec<_>>()))
            }
        }
    }
}

fn jobs_of(tenant: &Tenant, is_top_level: bool) -> JobQuery {
    let mut query = JobQuery::default();
    (query.tenant, query.top_level) = (Some(tenant.clone()), is_top_level);
    query
}

/// Gives a tenant a sleeping flow with a child, a running job, an actor with a timer, and a schedule.
async fn populate(mesh: &Mesh, name: &str) -> Tenant {
    let (tenant, marker): (Tenant, _) = (name.parse().unwrap(), || format!("secret of {name}"));
    mesh.enqueue(Enqueue::new(&Order(marker())).tenant(name)).await.unwrap();
    mesh.enqueue(Enqueue::new(&Render(marker())).tenant(name)).await.unwrap();
    mesh.call(Memory::message("one", &Remember(marker())).tenant(name)).await.unwrap();
    let yearly = Schedule::cron("0 6 1 7 *").unwrap();
    mesh.add_schedule(name, yearly, Enqueue::new(&Echo(marker())).tenant(name)).await.unwrap();
    eventually("the flow sleeps and the job reports", async || {
        let runs = mesh.search(&jobs_of(&tenant, true), None, 9).await.unwrap().jobs;
        runs[0].progress.is_some()
            && runs[1].waiting.as_ref().is_some_and(|it| it.contains("sleep"))
    })
    .await;
    tenant
}

#[test_macros::actix]
async fn page_of_runs_has_only_the_top_level_jobs_of_its_tenant() {
    let folder = tempfile::tempdir().unwrap();
    for database in Database::all(&folder) {
        let mesh = node(database.store()).start().await.unwrap();
        let acme = populate(&mesh, "acme").await;
        populate(&mesh, "zeta").await;
        let all = mesh.search(&jobs_of(&acme, false), None, 9).await.unwrap().jobs;
        assert_eq!(all.len(), 5, "two runs, a child, a message and a timer");
        let first = mesh.search(&jobs_of(&acme, true), None, 1).await.unwrap();
        let second = mesh.search(&jobs_of(&acme, true), first.next, 1).await.unwrap();
        let ([render], [order]) = (&first.jobs[..], &second.jobs[..]) else { panic!("{second:?}") };
        assert_eq!((render.status, &*render.waits_for), (JobStatus::Running, &[][..]));
        assert_eq!(render.progress.as_ref().map(|it| (it.done, it.total)), Some((1, 2)));
        assert_matches!(order.waits_for[..], [WaitReason::Snooze { .. }], "{order:?}");
        assert_eq!(second.next, None);
        mesh.shutdown(Duration::ZERO).await;
    }
}

#[test_macros::actix]
async fn scan_for_a_rare_tenant_reads_no_job_of_other_tenants() {
    let folder = tempfile::tempdir().unwrap();
    for database in Database::all(&folder).into_iter().skip(1) {
        let mesh = node(database.store()).start().await.unwrap();
        for tenant in ["rare", "large", "large", "default", "default"] {
            mesh.call(Enqueue::new(&Echo(String::new())).tenant(tenant)).await.unwrap();
        }
        let client = Client::connect(database.store()).await.unwrap();
        let scan = Walk::new(jobs_of(&"rare".parse().unwrap(), true), None).scan(9).unwrap();
        let scanned = client.store().call(Scan { rows: 2, time: HOUR, ..scan }).await.unwrap();
        assert_eq!((scanned.hits.len(), scanned.next), (1, None));
        client.close().await;
        mesh.shutdown(Duration::ZERO).await;
    }
}

#[test_macros::actix]
async fn erasure_removes_the_error_of_its_tenant_from_the_report_of_a_node() {
    let folder = tempfile::tempdir().unwrap();
    let erase = async |database: Database| {
        let fail =
            async |Echo(marker), _: JobContext| Err::<String, _>(JobError::permanent(marker));
        let mesh = Mesh::builder("a").store(database.store()).job(fail).start().await.unwrap();
        let reported = async || mesh.nodes().await.unwrap().remove(0).last_error;
        mesh.call(Enqueue::new(&Echo("secret of acme".into())).tenant("acme")).await.unwrap_err();
        eventually("the node reports the error", async || reported().await.is_some()).await;
        mesh.erase_tenant(&"zeta".parse().unwrap()).await.unwrap();
        assert_eq!(reported().await.as_deref(), Some("echo: secret of acme"));
        mesh.erase_tenant(&"acme".parse().unwrap()).await.unwrap();
        assert_eq!(reported().await, None);
        assert_eq!(database.dump().filter(|dump| dump.contains("secret of acme")), None);
        mesh.shutdown(Duration::ZERO).await;
    };
    futures_util::future::join_all(Database::all(&folder).map(erase)).await;
}

#[test_macros::actix]
async fn erasure_leaves_nothing_of_its_tenant_and_runs_no_compensation() {
    let folder = tempfile::tempdir().unwrap();
    for database in Database::all(&folder) {
        let mesh = node(database.store()).start().await.unwrap();
        let (acme, zeta) = (populate(&mesh, "acme").await, populate(&mesh, "zeta").await);
        let erased = mesh.erase_tenant(&acme).await.unwrap();
        assert_eq!(mesh.search(&jobs_of(&acme, false), None, 9).await.unwrap().jobs, []);
        assert!(erased.jobs <= 5 && erased.actors <= 1 && erased.schedules <= 1, "{erased:?}");
        assert_eq!(REFUNDS.load(Ordering::SeqCst), 0);
        assert_eq!((mesh.erasures().await, mesh.limits().await), (Ok(vec![]), Ok(vec![])));
        if let Some(dump) = database.dump() {
            assert!(dump.contains("secret of zeta") && !dump.contains("secret of acme"), "{dump}");
        }
        assert_eq!(mesh.search(&jobs_of(&zeta, false), None, 9).await.unwrap().jobs.len(), 5);
        assert_eq!(mesh.schedules().await.unwrap().len(), 1);

        let again = Enqueue::new(&Echo("new".into())).tenant("acme");
        assert_eq!(mesh.call(again).await.unwrap(), "new", "the name can be used again");
        let default = Tenant::default_tenant();
        assert_eq!(mesh.erase_tenant(&default).await, Err(EraseError::DefaultTenant));
        let pattern: Tenant = "z*".parse().unwrap();
        assert_eq!(mesh.erase_tenant(&pattern).await, Err(EraseError::Pattern(pattern)));
        mesh.shutdown(Duration::ZERO).await;
    }
}

#[test_macros::actix]
async fn node_finishes_an_erasure_whose_caller_has_crashed() {
    let folder = tempfile::tempdir().unwrap();
    for database in Database::all(&folder).into_iter().skip(1) {
        let mesh = node(database.store()).start().await.unwrap();
        let acme = populate(&mesh, "acme").await;
        mesh.shutdown(Duration::ZERO).await;
        let client = Client::connect(database.store()).await.unwrap();
        Admin::new(client.store(), None).begin_erasure(&acme).await.unwrap();
        assert_eq!(client.erasures().await, Ok(vec![acme]));
        client.close().await;

        let mesh = node(database.store()).start().await.unwrap();
        eventually("the erasure ends", async || mesh.erasures().await == Ok(vec![])).await;
        assert!(!database.dump().unwrap().contains("secret of acme"));
        assert_eq!(REFUNDS.load(Ordering::SeqCst), 0);
        mesh.shutdown(Duration::ZERO).await;
    }
}
