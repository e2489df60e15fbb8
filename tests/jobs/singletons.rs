//! Tests singletons on real nodes: calls, panics, drains, partitions, crashes and pauses.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorContext, AsyncContext, Context, Handler, Message, Running};
use futures_util::future::join_all;
use meshwork::actors::SingletonError;
use meshwork::testing::{Link, LinkTable};
use meshwork::{Mesh, MeshBuilder, Singleton, SingletonContext, SingletonMessage};
use meshwork_test_support::unless_unlinked;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use crate::fixtures::{HOUR, Log, shared_store};

/// A singleton that logs each lifecycle phase. Tests inject faults by adding lines to the same log.
struct Feed(SingletonContext);

impl Feed {
    fn has(&self, line: &str) -> bool {
        self.0.data::<Log>().unwrap().count(line) > 0
    }

    fn enter_phase(&self, phase: &str) {
        self.0.data::<Log>().unwrap().add(phase);
        assert!(!self.has(&format!("panic in {phase}")));
        if self.has(&format!("abort in {phase}")) {
            std::process::exit(9);
        }
    }
}

async fn use_up_every_budget() {
    loop {
        tokio::task::coop::consume_budget().await;
    }
}

impl Actor for Feed {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.enter_phase("started");
        if self.has("busy") {
            ctx.spawn(actix::fut::wrap_future::<_, Self>(use_up_every_budget()));
        }
        if self.has("stuck") {
            ctx.wait(actix::fut::wrap_future::<_, Self>(std::future::pending::<()>()));
        }
    }

    fn stopping(&mut self, ctx: &mut Self::Context) -> Running {
        self.enter_phase("stopping");
        if !self.has("flush") || self.has("flushed") {
            return Running::Stop;
        }
        ctx.run_interval(Duration::from_millis(10), |feed, ctx| {
            if feed.has("flushed") {
                ctx.stop();
            }
        });
        Running::Continue
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        self.enter_phase("stopped");
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.enter_phase("drop");
    }
}

/// Replies with the actor's node, followed by the text. Only `Echo<String>` is registered.
#[derive(Serialize, Deserialize)]
struct Echo<T>(T);

impl<T> Message for Echo<T> {
    type Result = String;
}

impl SingletonMessage for Echo<String> {
    const NAME: &'static str = "echo";
}

impl SingletonMessage for Echo<u8> {
    const NAME: &'static str = "echo";
}

impl SingletonMessage for Echo<()> {
    const NAME: &'static str = "other";
}

impl Handler<Echo<String>> for Feed {
    type Result = String;

    fn handle(&mut self, Echo(text): Echo<String>, _: &mut Self::Context) -> String {
        self.enter_phase("handle");
        format!("{}{text}", self.0.mesh().id())
    }
}

fn feed() -> Singleton<Feed> {
    Singleton::new("feed", Feed).message::<Echo<String>>()
}

fn node(name: &str, log: &Log) -> MeshBuilder {
    Mesh::builder(name)
        .store(meshwork::Store::memory())
        .status_socket(None)
        .data(log.clone())
        .singleton_with(feed())
}

async fn echo(mesh: &Mesh, text: &str) -> Result<String, SingletonError> {
    mesh.call_singleton("feed", Echo(text.to_owned())).await
}

/// Starts node `a`, waits until the singleton runs on it, and then starts node `b`.
async fn pair(log: &Log, b: MeshBuilder) -> [Mesh; 2] {
    let store = shared_store();
    let a = node("a", log).store(store.clone()).start().await.unwrap();
    eventually("it starts", async || log.count("started") > 0).await;
    let b =
        b.store(store).seeds(unless_unlinked([a.gossip_addr().to_string()])).start().await.unwrap();
    eventually("a knows b", async || a.hash_ring().len() == 2).await;
    [a, b]
}

#[test_macros::actix]
async fn singleton_call_from_any_node_returns_reply_or_error() {
    let log = Log::default();
    let [a, b] = pair(&log, Mesh::builder("b").store(meshwork::Store::memory()).slots(0)).await;
    for mesh in [&b, &a] {
        let texts: Vec<_> =
            (0..500).map(|n| n.to_string()).chain(["x".repeat(1_000_000)]).collect();
        let replies = join_all(texts.iter().map(|text| echo(mesh, text))).await;
        assert!(
            replies.into_iter().map(Result::unwrap).eq(texts.iter().map(|it| format!("a{it}")))
        );
        assert_eq!(log.count("handle"), texts.len());
        let misspelt = mesh.call_singleton_within("fed", Echo(1_u8), Duration::from_secs(1));
        for (result, reason, may_be_handled) in [
            (misspelt.await, "`fed`", false),
            (mesh.call_singleton("feed", Echo(())).await, "does not accept `other`", false),
            (mesh.call_singleton("feed", Echo(1_u8)).await, "expected a string", false),
            (echo(mesh, &"x".repeat(1 << 20)).await, "at most 1048576", false),
            (echo(mesh, &"x".repeat((1 << 20) - 2)).await, "its reply is invalid", true),
        ] {
            let error = result.unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
            assert_eq!(error.may_be_handled(), may_be_handled, "{error}");
        }
        log.take();
        mesh.shutdown(HOUR).await;
        assert_eq!(echo(mesh, "").await, Err(SingletonError::Stopped));
    }
}

#[test_macros::actix]
async fn busy_singleton_still_handles_calls_and_drains() {
    let log = Log::default();
    log.add("busy");
    let mesh = node("a", &log).start().await.unwrap();
    assert_eq!(echo(&mesh, "").await.as_deref(), Ok("a"));
    assert!(mesh.shutdown(Duration::from_secs(60)).await.finished);
    assert_eq!(log.count("stopped"), 1);
}

#[test_macros::actix]
async fn timed_out_calls_still_count_towards_singleton_overload() {
    let log = Log::default();
    log.add("stuck");
    let mesh = node("a", &log).start().await.unwrap();
    let limit = Duration::from_millis(100);
    eventually("it refuses calls", async || {
        let calls =
            (0..256).map(|_| mesh.call_singleton_within("feed", Echo(String::new()), limit));
        join_all(calls).await.contains(&Err(SingletonError::Overloaded))
    })
    .await;
    mesh.shutdown(Duration::ZERO).await;
}

#[test_macros::actix]
async fn saturated_connection_rejects_only_the_excess_singleton_calls() {
    let (log, text) = (Log::default(), "x".repeat(1_000_000));
    let [a, b] = pair(&log, Mesh::builder("b").store(meshwork::Store::memory()).slots(0)).await;
    let mut handled = 0;
    for reply in join_all((0..40).map(|_| echo(&b, &text))).await {
        match reply {
            Ok(_) | Err(SingletonError::InvalidReply(_)) => handled += 1,
            Err(error) => assert_eq!(error, SingletonError::Overloaded),
        }
    }
    assert_eq!(log.count("handle"), handled);
    assert!(handled >= 32, "{handled}");
    tokio::join!(a.shutdown(HOUR), b.shutdown(HOUR));
}

#[test_macros::actix]
async fn invalid_and_duplicate_names_fail_the_start() {
    for singleton in [Singleton::new("", Feed), feed().message::<Echo<String>>()] {
        let started = Mesh::builder("a")
            .store(meshwork::Store::memory())
            .singleton_with(singleton)
            .start()
            .await;
        assert_matches!(started, Err(meshwork::StartError::Registration { .. }));
    }
}

#[test_macros::actix]
async fn node_survives_panics_in_several_lifecycle_phases() {
    let cases = [&["drop"][..], &["stopped"], &["stopping", "drop"], &["stopped", "drop"]];
    let cases = cases.map(async |phases| {
        let log = Log::default();
        let arm = || {
            for phase in phases.iter().chain(&["handle"]) {
                log.add(&format!("panic in {phase}"));
            }
        };
        let mesh = node("a", &log).start().await.unwrap();
        arm();
        assert_eq!(echo(&mesh, "").await, Err(SingletonError::Interrupted));
        eventually("it starts again", async || log.count("started") == 2).await;
        assert_eq!((log.count("handle"), log.count("drop")), (1, 1));
        log.take();
        assert_eq!(echo(&mesh, "").await.as_deref(), Ok("a"));
        arm();
        assert!(mesh.shutdown(HOUR).await.finished);
    });
    join_all(cases).await;
}

#[test_macros::actix]
async fn drain_gives_a_stopping_singleton_limited_time_before_its_successor_starts() {
    for is_flushed in [true, false] {
        let log = Log::default();
        let [a, b] = pair(&log, node("b", &log)).await;
        log.add("flush");
        let (report, reply) = tokio::join!(a.shutdown(HOUR), async {
            eventually("it flushes", async || log.count("stopping") == 1).await;
            let finish = async {
                let call = b.call_singleton_within("feed", Echo(1_u8), Duration::from_secs(1));
                call.await.unwrap_err();
                assert_eq!(log.count("drop"), 0);
                if is_flushed {
                    log.add("flushed");
                } else {
                    a.shutdown(Duration::ZERO).await;
                }
            };
            tokio::join!(echo(&b, ""), finish).0
        });
        assert!(report.retired && (report.finished || !is_flushed));
        assert_eq!((reply.as_deref(), log.count("stopped")), (Ok("b"), usize::from(is_flushed)));
        assert!(log.take().ends_with(&["drop", "started", "handle"].map(String::from)));
        b.shutdown(HOUR).await;
    }
}

#[test_macros::actix]
async fn calls_queued_at_a_drained_singleton_go_to_its_next_instance() {
    let (stuck, healthy) = (Log::default(), Log::default());
    stuck.add("stuck");
    let [a, b] = pair(&stuck, node("b", &healthy)).await;
    let drain = async {
        // Make two round trips to the singleton's node. The second one arrives behind the 20 echo
        // calls, which ensures that they are queued before the drain begins.
        for _ in 0..2 {
            let reply = b.call_singleton("feed", Echo(1_u8)).await;
            assert_matches!(reply, Err(SingletonError::InvalidMessage(_)));
        }
        a.shutdown(HOUR).await;
    };
    let (replies, ()) = tokio::join!(join_all((0..20).map(|_| echo(&b, ""))), drain);
    assert!(replies.iter().all(|it| it.as_deref() == Ok("b")), "{replies:?}");
    assert_eq!((stuck.count("handle"), healthy.count("handle")), (0, 20));
    b.shutdown(HOUR).await;
}

#[test_macros::actix]
async fn singleton_leaves_a_node_on_which_it_keeps_failing() {
    let (broken, healthy) = (Log::default(), Log::default());
    broken.add("panic in started");
    let [a, b] = pair(&broken, node("b", &healthy)).await;
    assert_eq!(echo(&a, "").await.as_deref(), Ok("b"));
    tokio::join!(a.shutdown(HOUR), b.shutdown(HOUR));
}

#[test_macros::actix]
async fn calls_fail_during_a_partition_and_work_after_it() {
    if meshwork_test_support::is_unlinked() {
        // Unlinked nodes have no link that the test could cut.
        return;
    }
    let (log, links) = (Log::default(), LinkTable::default());
    let [a, b] = pair(
        &log,
        Mesh::builder("b").store(meshwork::Store::memory()).links(Arc::new(links.clone())),
    )
    .await;
    echo(&b, "").await.unwrap();
    links.set(a.steal_addr(), Link::CUT);
    assert_eq!(echo(&b, "").await, Err(SingletonError::LinkLost(a.id().clone())));
    links.set(a.steal_addr(), Link::WHOLE);
    eventually("calls work again", async || echo(&b, "").await.is_ok()).await;
    tokio::join!(a.shutdown(HOUR), b.shutdown(HOUR));
}

#[cfg(all(unix, feature = "sqlite"))]
mod processes {
    use std::process::Command;

    use meshwork_test_support::process::Process;
    use meshwork_test_support::role;

    use super::*;

    fn on_file(name: &str, file: &str, log: &Log) -> MeshBuilder {
        node(name, log).store(meshwork::Store::sqlite(file)).lease_term(Duration::from_secs(3))
    }

    /// Runs a node in a child process. The arguments are the SQLite file and an initial line for
    /// the log.
    fn child(arguments: &[&str]) {
        let log = Log::default();
        log.add(arguments[1]);
        actix::System::new().block_on(async {
            let mesh = on_file("child", arguments[0], &log).start().await.unwrap();
            eventually("it starts", async || log.count("started") > 0).await;
            std::fs::write(format!("{}.started", arguments[0]), "").unwrap();
            mesh.stopped().await;
        });
    }

    async fn is_halted(mesh: &Mesh) -> bool {
        echo(mesh, "").await == Err(SingletonError::Halted("feed".into()))
    }

    #[test_macros::actix]
    async fn singleton_that_keeps_crashing_halts_until_it_is_resumed_or_gets_a_new_revision() {
        role::play("node", child);
        for is_revised in [false, true] {
            let (folder, log) = (tempfile::tempdir().unwrap(), Log::default());
            let file = &folder.path().join("jobs.db").display().to_string();
            for _ in 0..3 {
                let output = role::command("node", &[file, "abort in started"]).output().unwrap();
                assert_eq!(output.status.code(), Some(9), "{output:?}");
            }
            let mut mesh = on_file("child", file, &log).start().await.unwrap();
            assert!(is_halted(&mesh).await && log.take().is_empty());
            if is_revised {
                mesh.shutdown(HOUR).await;
                let fixed = on_file("child", file, &log).singleton_with(feed().revision(1));
                mesh = fixed.start().await.unwrap();
            } else {
                mesh.resume_singleton("feed").await.unwrap();
            }
            eventually("it starts", async || log.count("started") == 1).await;
            mesh.shutdown(HOUR).await;
        }
    }

    #[test_macros::actix]
    async fn singleton_crash_is_no_longer_counted_once_the_paused_node_resumes() {
        role::play("node", child);
        let (folder, log) = (tempfile::tempdir().unwrap(), Log::default());
        let file = &folder.path().join("jobs.db").display().to_string();
        let child = Process::spawn(&mut role::command("node", &[file, "healthy"]));
        let signal = |name: &str| {
            Command::new("kill").args([name, &child.id().to_string()]).status().unwrap()
        };
        eventually("it starts", async || folder.path().join("jobs.db.started").exists()).await;
        let mesh = on_file("a", file, &log).crash_budget(1).start().await.unwrap();
        // Hold the write lock while pausing the child. If it were paused inside a transaction, the
        // file would stay locked.
        let lock = rusqlite::Connection::open(file).unwrap();
        lock.execute_batch("BEGIN IMMEDIATE").unwrap();
        signal("-STOP");
        drop(lock);
        assert!(is_halted(&mesh).await);
        signal("-CONT");
        eventually("the charge is withdrawn", async || {
            let call =
                mesh.call_singleton_within("feed", Echo(String::new()), Duration::from_secs(1));
            matches!(call.await, Ok(_) | Err(SingletonError::Unreachable(_)))
        })
        .await;
        mesh.shutdown(HOUR).await;
    }
}

/// A singleton that logs its fencing token when it starts and when it is dropped. Its first
/// instance panics.
struct Reader(u64, Log);

impl Actor for Reader {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Self::Context) {
        self.1.add(&self.0.to_string());
        assert!(self.1.add("started") > 1);
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.1.add(&self.0.to_string());
    }
}

#[test_macros::actix]
async fn singleton_instances_never_overlap_and_get_increasing_fencing_tokens() {
    let (store, log) = (shared_store(), Log::default());
    let start = async |name| {
        let log = log.clone();
        let node = Mesh::builder(name)
            .store(meshwork::Store::memory())
            .singleton("feed", move |token| Reader(token, log.clone()));
        node.store(store.clone()).start().await.unwrap()
    };
    let a = start("a").await;
    eventually("it is restarted", async || log.count("started") == 2).await;
    let b = start("b").await;
    a.shutdown(HOUR).await;
    eventually("it moves", async || log.count("started") == 3).await;
    b.shutdown(HOUR).await;
    let tokens: Vec<u64> = log.take().iter().filter_map(|it| it.parse().ok()).collect();
    assert!(
        tokens.is_sorted() && tokens.chunk_by(u64::eq).map(<[_]>::len).eq([2; 3]),
        "{tokens:?}"
    );
}
