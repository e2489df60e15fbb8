//! Tests graceful shutdown on real signals, in a program that runs a node alongside a server.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};
use std::time::Duration;

use actix_web::{App, HttpServer};
use futures_util::FutureExt;
use futures_util::future::join;

use meshwork::prelude::*;
use meshwork_test_support::role;
use meshwork_test_support::wait::{LIMIT, until};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use super::common::node;

#[derive(Serialize, Deserialize)]
struct Slow {
    ms: u64,
}

impl Job for Slow {
    const NAME: &'static str = "slow";
    type Output = ();
}

async fn slow(Slow { ms }: Slow, cx: JobContext) -> Result<(), JobError> {
    actix::spawn(async move { cx.shutting_down().map(|()| println!("notified")).await });
    println!("begun");
    tokio::time::sleep(Duration::from_millis(ms)).await;
    println!("ended");
    Ok(())
}

/// The main function of the process that receives the signals.
fn program_with_a_server(arguments: &[&str]) {
    let [folder, way, ms] = *arguments else { panic!("{arguments:?}") };
    actix::System::new().block_on(async {
        let mesh = node("server", Path::new(folder)).job(slow).start().await.unwrap();
        mesh.enqueue(Enqueue::new(&Slow { ms: ms.parse().unwrap() })).await.unwrap();
        let server = HttpServer::new(App::new).workers(1).bind("127.0.0.1:0").unwrap();
        // The drain deadline is longer than the time that the test waits for the process to exit.
        let deadline = 2 * LIMIT;
        if way == "serve" {
            let server = server.disable_signals().run();
            let handle = server.handle();
            let stop = move || handle.stop(true);
            let served = join(mesh.serve(server, stop, deadline), say_ready()).await.0;
            let (served, report) = served.unwrap();
            println!("{served:?} {} {}", report.finished, report.retired);
        } else {
            tracing_subscriber::fmt().with_writer(std::io::stdout).with_ansi(false).init();
            join(server.run(), say_ready()).await.0.unwrap();
            let report = mesh.shutdown(deadline).await;
            println!("{} {}", report.finished, report.retired);
        }
    });
}

/// Prints `ready`. Join this with the future that handles signals, so that the line appears only
/// after that future has been polled once.
async fn say_ready() {
    println!("ready");
}

/// Starts the server process, and waits until its job has started. Returns the process, its stdout
/// and its output so far.
fn start(folder: &Path, way: &str, ms: u64) -> (Child, BufReader<ChildStdout>, String) {
    let mut process = role::command("server", &[folder.to_str().unwrap(), way, &ms.to_string()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdout = BufReader::new(process.stdout.take().unwrap());
    let mut said = String::new();
    while !(said.contains("begun\n") && said.contains("ready\n")) {
        assert_ne!(stdout.read_line(&mut said).unwrap(), 0, "it has ended");
    }
    (process, stdout, said)
}

fn signal(process: &Child, signal: Signal) {
    kill_process(Pid::from_child(process), signal).unwrap();
}

/// Waits for the process to exit, and returns all of its output.
fn rest((mut process, mut stdout, mut said): (Child, BufReader<ChildStdout>, String)) -> String {
    until("the process exits", || process.try_wait().unwrap().is_some());
    stdout.read_to_string(&mut said).unwrap();
    assert!(process.wait().unwrap().success(), "{said}");
    said
}

#[test]
fn signal_stops_server_and_drains_node() {
    role::play("server", program_with_a_server);
    for sent in [Signal::INT, Signal::TERM] {
        let folder = tempfile::tempdir().unwrap();
        let started = start(folder.path(), "serve", 300);
        signal(&started.0, sent);
        let said = rest(started);
        assert!(said.contains("ended\n") && said.contains("Some(Ok(())) true true"), "{said}");
    }
}

#[test]
fn second_signal_stops_node_immediately() {
    role::play("server", program_with_a_server);
    let folder = tempfile::tempdir().unwrap();
    let mut started = start(folder.path(), "serve", 600_000);
    signal(&started.0, Signal::INT);
    while !started.2.contains("notified\n") {
        assert_ne!(started.1.read_line(&mut started.2).unwrap(), 0, "the process has exited");
    }
    signal(&started.0, Signal::TERM);
    let said = rest(started);
    assert!(said.contains("None false true"), "{said}");
}

/// Covers a common mistake: the server handles the signal and stops the `System`, which also stops
/// the node.
#[test]
fn node_logs_that_the_actix_system_stopped_before_it_was_shut_down() {
    role::play("server", program_with_a_server);
    let folder = tempfile::tempdir().unwrap();
    let started = start(folder.path(), "run", 600_000);
    signal(&started.0, Signal::INT);
    let said = rest(started);
    assert!(said.contains("the actix System stopped before the node was shut down"), "{said}");
    assert!(said.contains("false false"), "{said}");
}
