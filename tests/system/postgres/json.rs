//! Tests `meshwork.enqueue_json` with the same cases as the library's JSON parser.

use meshwork::JobId;
use meshwork_protocol::store::{CountJobs, Counts, ReadPrerequisites};
use meshwork_test_support::stores::json_cases::{
    accepted, assert_defaults, assert_error, assert_stored, rejected,
};
use meshwork_test_support::stores::{SERVER, Subject};
use tokio_postgres::{Client, NoTls};

async fn connect(t: &Subject) -> Client {
    let url = SERVER.url(&t.database());
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await.unwrap();
    actix_rt::spawn(connection);
    client
}

async fn enqueue(client: &Client, cast: &str, text: &str) -> Result<Vec<JobId>, String> {
    let sql = format!("SELECT meshwork.enqueue_json($1::text::{cast})::text");
    let rows = client.query(&sql, &[&text]).await;
    let rows = rows.map_err(|e| e.as_db_error().unwrap().message().to_owned())?;
    Ok(rows.iter().map(|row| row.get::<_, &str>(0).parse().unwrap()).collect())
}

#[test_macros::actix]
async fn enqueue_json_accepts_and_rejects_the_same_texts_as_the_library() {
    let t = Subject::postgres().await;
    let client = connect(&t).await;
    // A day must be 24 hours in a time zone with daylight saving time, too.
    client.batch_execute("SET timezone = 'Europe/Berlin'").await.unwrap();
    for case in rejected() {
        assert_error(&case, &enqueue(&client, "text", &case.0).await.expect_err(&case.0));
    }
    assert_eq!(t.store.call(CountJobs).await, Ok(Counts::default()));
    for cast in ["text", "json"] {
        for text in accepted() {
            let ids =
                enqueue(&client, cast, &text).await.unwrap_or_else(|e| panic!("{text:.200}: {e}"));
            // Skip unique jobs in the second round, where they would be duplicates.
            if cast == "text" || !text.contains("unique") {
                assert_eq!(ids.len(), text.matches("\"handler\"").count());
                assert_stored(&t.store, &text).await;
            }
        }
    }
    let text = format!(r#"{{"handler":"h","id":"{}","arguments":{{"a": 1}}}}"#, JobId::new());
    enqueue(&client, "jsonb", &text).await.unwrap();
    assert_stored(&t.store, &text).await;
    let many = format!("[{}]", ["{}"; 65_537].join(","));
    assert!(enqueue(&client, "text", &many).await.unwrap_err().contains("65537 jobs"));
    assert!(client.query("SELECT meshwork.enqueue_json(NULL)", &[]).await.is_err());
}

#[test_macros::actix]
async fn dependency_on_a_duplicate_job_is_redirected_to_the_original_job() {
    let t = Subject::postgres().await;
    let client = connect(&t).await;
    let holder = enqueue(&client, "text", r#"{"handler":"h","unique":"u"}"#).await.unwrap()[0];
    let [duplicate, other, last] = [(); 3].map(|()| JobId::new());
    let batch = format!(
        r#"[{{"handler":"h","unique":"u","id":"{duplicate}"}}, {{"handler":"h","id":"{other}"}},
            {{"handler":"h","id":"{last}","after":[{{"end_of":"{other}"}},"{duplicate}"]}}]"#
    );
    assert_eq!(enqueue(&client, "text", &batch).await, Ok(vec![holder, other, last]));
    let page = t.store.call(ReadPrerequisites { job: last, from: 0, max: 9 }).await.unwrap();
    assert_eq!(page.jobs.iter().map(|job| job.id).collect::<Vec<_>>(), [other, holder]);
    let kinds = "SELECT array_agg(must_succeed ORDER BY nth) FROM meshwork.prerequisites";
    assert_eq!(SERVER.ask(&t.database(), kinds), "{f,t}");
}

#[test_macros::actix]
async fn enqueue_json_needs_the_privilege_to_call_enqueue() {
    let t = Subject::postgres().await;
    let client = connect(&t).await;
    let run = async |sql| client.batch_execute(sql).await.unwrap();
    run("CREATE ROLE json_shop; GRANT USAGE ON SCHEMA meshwork TO json_shop; SET ROLE json_shop")
        .await;
    assert!(enqueue(&client, "text", r#"{"handler":"h","delay":"1s"}"#).await.is_ok());
    run("RESET ROLE; DO $$ DECLARE f regprocedure; BEGIN
            FOR f IN SELECT oid FROM pg_proc WHERE proname = 'enqueue' LOOP
                EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', f);
            END LOOP;
        END $$; SET ROLE json_shop")
    .await;
    let refused = enqueue(&client, "text", r#"{"handler":"h"}"#).await;
    assert_eq!(refused, Err("permission denied for function enqueue".into()));
}

#[test_macros::actix]
async fn a_job_gets_the_defaults_of_its_handler() {
    let t = Subject::postgres().await;
    let client = connect(&t).await;
    assert_defaults(&t.store, async |text| drop(enqueue(&client, "text", text).await.unwrap()))
        .await;
}
