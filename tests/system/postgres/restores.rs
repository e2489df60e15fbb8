//! Tests which copies of a database start paused, and that SQL refuses an id of another job.

use std::assert_matches;

use meshwork::JobId;
use meshwork::prelude::*;
use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::postgres::Server;
use serde::{Deserialize, Serialize};
use tokio_postgres::NoTls;

#[derive(Serialize, Deserialize)]
struct Pay(u32);

impl Job for Pay {
    const NAME: &'static str = "pay";
    type Output = ();
}

#[test]
fn only_a_logical_copy_with_unfinished_jobs_is_paused() {
    let (dir, server) = (ShellDir::new(), Server::start(false));
    let run = |database: &str, command: &str| {
        dir.run(0, &format!("meshwork {command} --db '{}'", server.url(database)))
    };
    let is_paused = |database: &str| run(database, "queues").contains("restored from a backup");
    let restore = |from: &str, to: &str| {
        let (pg_dump, url) = (Server::program("pg_dump"), server.url(from));
        dir.run(0, &format!("{} '{url}' >dump.sql", pg_dump.display()));
        server.create(to, None);
        server.load(to, &dir.0.path().join("dump.sql"));
    };
    server.create("live", None);
    run("live", "migrate");
    restore("live", "idle");
    assert!(!is_paused("idle"));
    for database in ["live", "idle"] {
        run(database, "enqueue pay --queue bank");
        server.ask(database, "VACUUM (FULL, FREEZE)");
        assert!(!is_paused(database));
    }
    server.ask("postgres", "CREATE DATABASE physical TEMPLATE live");
    assert!(!is_paused("physical"));

    for (from, to) in [("live", "copy"), ("copy", "second_copy")] {
        restore(from, to);
        assert!(is_paused(to));
        server.ask(to, &format!("ALTER DATABASE {to} SET default_transaction_read_only = on"));
        assert!(is_paused(to), "listing the queues needs no write access");
        server.ask("postgres", &format!("ALTER DATABASE {to} RESET ALL"));
        assert!(run(to, "jobs").contains("paused queue bank"));
        assert!(run(to, "resume --restored").contains("resumed queues: 2"));
        assert!(!is_paused(to) && !run(to, "jobs").contains("paused"));
    }
}

#[test_macros::actix]
async fn chosen_id_belongs_to_one_job() {
    let server = Server::start(false);
    let store = Store::postgres(&server.url("postgres")).unwrap();
    meshwork_test_support::defaults::chosen_ids_are_checked(store.clone()).await;

    let node = Mesh::on(store).status_socket(None).job(async |_: Pay| Ok(()));
    let (mesh, id) = (node.start().await.unwrap(), JobId::new());
    let (app, connection) = tokio_postgres::connect(&server.url("postgres"), NoTls).await.unwrap();
    actix::spawn(connection);
    mesh.enqueue_in(&app, Enqueue::new(&Pay(1)).id(id)).await.unwrap();
    let other = mesh.enqueue_in(&app, Enqueue::new(&Pay(2)).id(id)).await;
    assert_matches!(other, Err(EnqueueError::IdTaken(_)));

    let enqueue = |rest: &str| {
        let sql = format!(
            "SELECT meshwork.enqueue({rest}, id => '01890000-0000-7000-8000-000000000000')"
        );
        String::from_utf8(server.sql("postgres", &sql).stderr).unwrap()
    };
    for (job, difference) in [
        (r#"'a', '{"x": 1, "y": 2}'"#, None),
        (r#"'a', '{"y":2,"x":1}'"#, None),
        (r#"'a', '{"x": 1}'"#, Some("other arguments")),
        (r#"'b', '{"x": 1, "y": 2}'"#, Some("another handler")),
        (r#"'a', '{"x": 1, "y": 2}', tenant => 't'"#, Some("another tenant")),
    ] {
        let error = enqueue(job);
        assert!(difference.map_or(error.is_empty(), |it| error.contains(it)), "{job}: {error}");
    }
}
