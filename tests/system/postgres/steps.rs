//! Steps on PostgreSQL: their round trips, lost replies, and transactions with the application's rows.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::try_join;
use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::stores::PostgresOptions;
use meshwork::{MeshBuilder, PgTransaction};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_actors::store::postgres::step_parameter;
use meshwork_protocol::id::Owner;
use meshwork_protocol::job::Claim;
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::store::jobs::output::Appended;
use meshwork_protocol::store::{NewJob, ReadSteps, Retire, SaveStep, Saved, StepValue};
use meshwork_test_support::postgres::proxy::{Loss, Proxy};
use meshwork_test_support::stores::*;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tokio::sync::Barrier;
use tokio_postgres::{Client, NoTls};

use super::fixtures::*;

const EFFECTS: &str = "CREATE TABLE effects (step text NOT NULL)";
const EFFECT: &str = "INSERT INTO effects VALUES ($1)";

fn effects(database: &str) -> String {
    SERVER.ask(database, "SELECT string_agg(step, ' ' ORDER BY step) FROM effects")
}

/// Starts job 1 on the node `a`, and returns that node.
async fn running(store: &StoreHandle) -> Owner {
    let [a] = register(store, ["a"]).await;
    insert(store, &a, vec![NewJob { start: true, ..claimed(1, &a) }]).await;
    a
}

#[test_macros::actix]
async fn a_step_whose_reply_is_lost_is_stored_once() {
    let proxy = Proxy::start(SERVER.port()).await;
    let store = open(&proxy.url(&database(&SERVER))).await;
    running(&store).await;
    for (name, loss) in [("request", Loss::Request), ("reply", Loss::Reply)] {
        proxy.lose("renews_attempts", loss);
        let save = SaveStep::new(claim(1, 1), name, StepValue::SleepMs(9));
        assert_eq!(ask(&store, save).await, Ok(Saved::Stored));
    }
    let steps = ask(&store, ReadSteps::all(id(1))).await.unwrap();
    assert_eq!(steps.iter().map(|step| &*step.name).collect::<Vec<_>>(), ["request", "reply"]);
}

#[test_macros::actix]
async fn appending_job_output_survives_lost_replies_and_does_not_wait_for_a_row_lock() {
    let (proxy, name) = (Proxy::start(SERVER.port()).await, database(&SERVER));
    let store = open(&proxy.url(&name)).await;
    running(&store).await;
    for (next, loss) in [(1, Loss::Request), (2, Loss::Reply)] {
        proxy.lose("u0000", loss);
        assert_eq!(append_output(&store, claim(1, 1), next, next).await, Appended::Stored);
    }
    let (other, connection) = tokio_postgres::connect(&SERVER.tcp_url(&name), NoTls).await.unwrap();
    actix_rt::spawn(connection);
    other.batch_execute("BEGIN; SELECT FROM meshwork.job_states FOR UPDATE").await.unwrap();
    assert_eq!(append_output(&store, claim(1, 1), 3, 3).await, Appended::Locked);
    assert_eq!(append_output(&store, claim(1, 2), 3, 3).await, Appended::NotOwner);
    assert_eq!(SERVER.ask(&name, "SELECT count(*) FROM meshwork.output"), "2");
}

/// Begins a transaction that inserts a row into `effects` and records a step. Returns the server's
/// error if it rejects the step.
async fn write(client: &Client, claim: Claim, effect: &str) -> Result<(), String> {
    client.batch_execute("ROLLBACK; BEGIN").await.unwrap();
    client.execute(EFFECT, &[&effect]).await.unwrap();
    let step = step_parameter(claim, "debit", r#""\u0000""#);
    let recorded = client.execute("SELECT meshwork.record_step($1::text)", &[&step]).await;
    recorded.map(drop).map_err(|error| error.as_db_error().unwrap().message().into())
}

#[test_macros::actix]
async fn stale_step_transaction_neither_commits_nor_blocks_the_next_attempt() {
    let t = Subject::postgres().await;
    SERVER.ask(&t.database(), EFFECTS);
    let (frozen, next) = (client(&t).await, client(&t).await);
    let a = running(&t.store).await;
    assert_eq!(write(&frozen, claim(1, 1), "frozen").await, Ok(()));

    assert_eq!(ask(&t.store, Retire { owner: a }).await, Ok(1));
    t.clock.advance(Duration::from_secs(60));
    let [b] = register(&t.store, ["b"]).await;
    let job = claim_due(&t.store, &b, 1).await.remove(0);
    assert!(!job.has_steps);
    start(&t.store, &b, vec![job.claim()]).await;
    assert_eq!(write(&next, job.claim(), "next").await, Ok(()));

    let stale = "the step `debit` was not stored, because this attempt no longer owns the job";
    let late = frozen.batch_execute("COMMIT").await.unwrap_err();
    assert_eq!(late.as_db_error().unwrap().message(), stale);
    next.batch_execute("COMMIT").await.unwrap();
    assert_eq!(write(&frozen, claim(1, 1), "stale").await, Err(stale.into()));
    let again = write(&next, job.claim(), "again").await.unwrap_err();
    assert!(again.contains("`debit` is already stored"), "{again}");
    assert_eq!(effects(&t.database()), "next");
    let steps = ask(&t.store, ReadSteps::all(id(1))).await.unwrap();
    let results: Vec<_> = steps.iter().map(|step| step.result.as_deref()).collect();
    assert_eq!(results, [Some(r#""\u0000""#)]);
}

/// A job whose argument is the URL of the database.
#[derive(Serialize, Deserialize)]
struct Pay(String);

impl Job for Pay {
    const NAME: &'static str = "pay";
    type Output = [u32; 3];
}

/// A flow whose steps fail once: `left` and `right` inside their transactions, and `own` after its
/// commit. Each step returns the number of its try.
async fn pay(Pay(url): Pay, cx: FlowContext) -> Result<[u32; 3], JobError> {
    let again = || JobError::retry_after(Duration::ZERO, "again");
    let both_are_open = Rc::new(Barrier::new(2));
    let ours = |name: &'static str| {
        let both_are_open = both_are_open.clone();
        cx.step_in_transaction(name, async move |step, tx| {
            tx.execute(EFFECT, &[&name]).await?;
            both_are_open.wait().await;
            if step.attempt() == 1 { Err(again()) } else { Ok(step.attempt()) }
        })
    };
    let (left, right) = try_join(ours("left"), ours("right")).await?;
    let own = cx.step_in_own_transaction("own", async move |step, recorder| {
        let (mut client, connection) = tokio_postgres::connect(&url, NoTls).await?;
        actix_rt::spawn(connection);
        let tx = client.transaction().await?;
        tx.execute(EFFECT, &[&"own"]).await?;
        let statement = recorder.statement(&step.attempt())?;
        tx.execute(&statement.sql(), &[&statement.parameter()]).await?;
        tx.commit().await?;
        Err(again())
    });
    Ok([left, right, own.await?])
}

/// Runs one job in a schema with a custom name. Returns its outcome and its effects. If a step
/// was not committed, the flow halts, and its error replaces the outcome.
async fn run(node: MeshBuilder) -> (Result<Outcome<[u32; 3]>, String>, String) {
    let database = database(&SERVER);
    SERVER.ask(&database, EFFECTS);
    let url = SERVER.url(&database);
    let options = PostgresOptions::new(&url).unwrap().with_schema("billing").unwrap();
    let mesh = node.bind("127.0.0.1:0").store(Store::postgres_with(options)).start().await.unwrap();
    let ticket = mesh.enqueue(Enqueue::new(&Pay(url))).await.unwrap();
    let mut halt = None;
    eventually("the flow finishes or halts", async || {
        let job = mesh.job_details(ticket.id()).await.unwrap().unwrap().summary;
        halt = job.error.filter(|it| job.state == JobState::Failed && it.contains("not committed"));
        halt.is_some() || job.state.is_final()
    })
    .await;
    let outcome = match halt {
        Some(error) => Err(error),
        None => Ok(mesh.outcome(&ticket).await.unwrap()),
    };
    mesh.shutdown(Duration::from_secs(5)).await;
    let untimed = "SELECT count(*) FROM billing.steps \
        WHERE name IN ('left', 'right', 'own') AND coalesce(ran_ms, 0) = 0";
    assert_eq!(SERVER.ask(&database, untimed), "0");
    (outcome, effects(&database))
}

#[test_macros::actix]
async fn transactional_steps_take_effect_once() {
    let expected = (Ok(Outcome::Succeeded([2, 2, 1])), "left own right".into());
    assert_eq!(run(Mesh::builder("a").store(Store::memory()).job(pay)).await, expected);
}

#[test_macros::actix]
async fn flow_halts_if_a_transactional_step_does_not_commit_its_result() {
    // Each case has the step result that is recorded (if any), the transaction's last statement,
    // and the expected effects.
    let mistakes = [
        (None, "COMMIT", "own"),
        (Some([1; 3]), "ROLLBACK", ""),
        (Some([1; 3]), "SELECT", ""),
        (Some([2; 3]), "COMMIT", "own"),
    ];
    for (executed, end, expected) in mistakes {
        let careless = move |Pay(url): Pay, cx: FlowContext| async move {
            let own = cx.step_in_own_transaction("own", async move |_, recorder| {
                let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
                actix_rt::spawn(connection);
                client.batch_execute("BEGIN").await?;
                client.execute(EFFECT, &[&"own"]).await?;
                if let Some(result) = executed {
                    let statement = recorder.statement::<[u32; 3]>(&result)?;
                    client.execute(&statement.sql(), &[&statement.parameter()]).await?;
                }
                client.batch_execute(end).await?;
                recorder.statement(&[1_u32; 3])
            });
            own.await
        };
        let (outcome, effects) = run(Mesh::builder("a").store(Store::memory()).job(careless)).await;
        let error = outcome.expect_err(end);
        assert!(error.contains("`own` returned a statement that was not committed"), "{error}");
        assert_eq!(effects, expected);
    }
}

#[test_macros::actix]
async fn waits_without_room_that_share_a_commit_are_stored_as_waits() {
    let store = open(&SERVER.url(&database(&SERVER))).await;
    running(&store).await;
    ask(&store, signal(1, "b", 0)).await.unwrap();
    let polls = ["a", "b", "c"].map(|name| {
        let sources = vec![MailSource(format!("signal {name}"))];
        let wait = StepValue::Wait { sources, timeout_ms: None, room: None };
        ask(&store, SaveStep::new(claim(1, 1), name, wait))
    });
    let expected = [Saved::Waiting(None), Saved::Ready, Saved::Waiting(None)];
    assert_eq!(futures_util::future::join_all(polls).await, expected.map(Ok));
}

#[test_macros::actix]
async fn try_that_has_timed_out_commits_only_if_the_flow_gets_its_result() {
    // The commit is slow either before or after it has checked the fencing token.
    for slow in
        ["SELECT pg_sleep(1); COMMIT", "SET CONSTRAINTS ALL IMMEDIATE; SELECT pg_sleep(1); COMMIT"]
    {
        let pay = move |Pay(url): Pay, cx: FlowContext| async move {
            let own = cx.step_in_own_transaction("own", async move |_, recorder| {
                let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
                actix_rt::spawn(connection);
                let statement = recorder.statement(&[1_u32; 3])?;
                client.batch_execute("BEGIN").await?;
                client.execute(EFFECT, &[&"own"]).await?;
                client.execute(&statement.sql(), &[&statement.parameter()]).await?;
                actix_rt::spawn(async move { client.batch_execute(slow).await }).await??;
                Ok(statement)
            });
            let paid = own.max_attempts(1).timeout(Duration::from_millis(500)).await;
            cx.step("outlast", async |_| {
                actix_rt::time::sleep(Duration::from_secs(1)).await;
                Ok(())
            })
            .await?;
            Ok::<_, JobError>(paid.unwrap_or_default())
        };
        let (outcome, effects) = run(Mesh::builder("a").job(pay)).await;
        assert_eq!(
            effects,
            if outcome.unwrap() == Outcome::Succeeded([1; 3]) { "own" } else { "" },
            "{slow}"
        );
    }
}

#[test_macros::actix]
async fn flow_cannot_take_the_transaction_of_a_handler() {
    async fn both(job: Pay, cx: FlowContext, _: PgTransaction) -> Result<[u32; 3], JobError> {
        pay(job, cx).await
    }
    let store = Store::postgres(&SERVER.url(&database(&SERVER))).unwrap();
    let error = Mesh::on(store).job(both).start().await.err().unwrap().to_string();
    assert!(error.contains("step_in_transaction"), "{error}");
}

#[test_macros::actix]
async fn transactional_steps_continue_after_a_rejected_commit_but_stop_after_cancellation() {
    let pay = async |Pay(url), cx: FlowContext| {
        let twice =
            "CREATE TABLE once (n int UNIQUE INITIALLY DEFERRED); INSERT INTO once VALUES (1), (1)";
        let refused = cx
            .step_in_transaction("refused", async move |_, tx| Ok(tx.batch_execute(twice).await?));
        let error = refused.max_attempts(2).await.unwrap_err();
        assert!(error.message().ends_with("(attempt 2 of 2)"), "{error}");
        let options = PostgresOptions::new(&url).unwrap().with_schema("billing").unwrap();
        let operator = meshwork::Client::connect(Store::postgres_with(options)).await.unwrap();
        for name in ["first", "second"] {
            let (operator, id) = (operator.clone(), cx.id());
            let work = async move |_, tx: PgTransaction| {
                operator.cancel(&Ticket::<Pay>::of(id)).await?;
                Ok(tx.execute(EFFECT, &[&name]).await?)
            };
            cx.step_in_transaction(name, work).await?;
        }
        Ok([0; 3])
    };
    assert_eq!(
        run(Mesh::builder("a").store(Store::memory()).job(pay)).await,
        (Ok(Outcome::Cancelled), "first".into())
    );
}

#[test_macros::actix]
async fn transactional_steps_take_effect_once_despite_failed_tries() {
    let pay = async |Pay(url), cx: FlowContext| {
        let left = cx.step_in_transaction("left", async |step, tx| {
            tx.execute(EFFECT, &[&"left"]).await?;
            if step.attempt() < 3 { Err(JobError::retry("again")) } else { Ok(step.attempt()) }
        });
        let right = cx.step_in_transaction("right", async |step, tx| {
            tx.execute(EFFECT, &[&"right"]).await?;
            if step.attempt() == 1 {
                tx.batch_execute("SELECT pg_sleep(3600)").await?;
            }
            Ok(step.attempt().min(2))
        });
        let (left, right) = try_join(left, right.timeout(Duration::from_secs(1))).await?;
        let own = cx.step_in_own_transaction("own", async move |step, recorder| {
            let (mut client, connection) = tokio_postgres::connect(&url, NoTls).await?;
            actix_rt::spawn(connection);
            let tx = client.transaction().await?;
            tx.execute(EFFECT, &[&"own"]).await?;
            let statement = recorder.statement(&step.attempt())?;
            tx.execute(&statement.sql(), &[&statement.parameter()]).await?;
            if step.attempt() > 1 {
                tx.commit().await?;
            }
            Err(JobError::retry("the connection was lost"))
        });
        Ok([left, right, own.await?])
    };
    let options = JobOptions::new().backoff(Duration::from_millis(1), Duration::from_millis(1));
    let expected = (Ok(Outcome::Succeeded([3, 2, 2])), "left own right".into());
    assert_eq!(
        run(Mesh::builder("a").store(Store::memory()).job_with(pay, options)).await,
        expected
    );
}
