//! Tests that jobs enqueued through SQL inherit the queue and `max_attempts` of their handler.

use meshwork::prelude::*;
use meshwork_test_support::stores::SERVER;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tokio_postgres::NoTls;

use super::fixtures::database;

#[derive(Serialize, Deserialize)]
struct Mail;

impl Job for Mail {
    const NAME: &'static str = "mail";
    const QUEUE: &'static str = "post";
    type Output = (String, u32);
}

async fn mail(_: Mail, cx: JobContext) -> Result<(String, u32), JobError> {
    Ok((cx.queue().into(), cx.max_attempts()))
}

#[test_macros::actix]
async fn sql_jobs_inherit_handler_defaults_regardless_of_commit_time() {
    let url = SERVER.url(&database(&SERVER));
    let node = |name| Mesh::builder(name).store(Store::postgres(&url).unwrap());
    let idle = node("idle").start().await.unwrap();
    idle.pause_queue("post").await.unwrap();
    let (sql, connection) = tokio_postgres::connect(&url, NoTls).await.unwrap();
    actix_rt::spawn(connection);
    let enqueue = async |options: &str| {
        let call = format!("SELECT meshwork.enqueue('mail', 'null'{options})::text");
        let id: String = sql.query_one(&call, &[]).await.unwrap().get(0);
        Ticket::<Mail>::of(id.parse().unwrap())
    };
    let early = enqueue("").await;
    sql.batch_execute("BEGIN").await.unwrap();
    let overlapping = enqueue("").await;
    let mesh = node("worker").job_with(mail, JobOptions::new().max_attempts(9));
    let mesh = mesh.start().await.unwrap();
    sql.batch_execute("COMMIT").await.unwrap();
    let late = enqueue("").await;
    let five = enqueue(", max_attempts => 5").await;
    let unpaused = enqueue(", queue => 'default'").await;

    let result = async |ticket| mesh.outcome(ticket).await.unwrap().into_result().unwrap();
    assert_eq!(result(&unpaused).await, ("default".into(), 9));
    let waiting = "SELECT count(*) FROM meshwork.job WHERE queue = 'post' AND state = 'queued'";
    eventually("four jobs wait in the paused queue", async || {
        sql.query_one(waiting, &[]).await.unwrap().get::<_, i64>(0) == 4
    })
    .await;
    mesh.resume_queue("post").await.unwrap();
    for (ticket, attempts) in [(&early, 9), (&overlapping, 9), (&late, 9), (&five, 5)] {
        assert_eq!(result(ticket).await, ("post".into(), attempts));
    }
}
