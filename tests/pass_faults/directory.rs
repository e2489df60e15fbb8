//! Tests pass directories that are removed while in use, or are too small for their processes.

use std::assert_matches;
use std::fs;
use std::path::Path;

use meshwork::StopReason;
use meshwork::passes::{CallError, Geometry, Pass, PassHost, PassOutcome, Passes, SubmitError};
use meshwork_test_support::harness::{self, Named};
use meshwork_test_support::wait::{LIMIT, until};

use crate::pool::{Pool, Program, worker};

pub(crate) const TESTS: &[Named<fn()>] = &[
    ("directory::every_process_notices_that_the_pass_directory_was_removed", || {
        disappears(|directory| fs::remove_dir_all(directory).unwrap());
    }),
    ("directory::every_process_notices_that_the_pass_directory_was_replaced", || {
        disappears(|directory| {
            fs::rename(directory, directory.with_extension("old")).unwrap();
            PassHost::open(directory, None).unwrap();
        });
    }),
    ("directory::worker_command_line_options_set_the_capacity_of_a_new_directory", geometry),
];

fn disappears(remove: fn(&Path)) {
    let pool = Pool::new();
    let mut worker = pool.worker(2);
    let words = [pool.directory.to_str().unwrap()];
    let mut application = Program::spawn(&mut harness::command("application", &words));
    until("all have joined", || pool.host.snapshot().unwrap().workers.len() == 3);
    let file = pool.directory.join("passes.map");
    let expected = format!("the pass file {} was removed or moved while in use", file.display());
    actix_rt::System::new().block_on(async {
        let passes = Passes::builder(&pool.directory).start().await.unwrap();
        let node = meshwork::Mesh::builder("a")
            .store(meshwork::Store::memory())
            .passes(Passes::builder(&pool.directory));
        let mesh = node.start().await.unwrap();
        pool.submit(&Pass::named("unserved", vec![]));
        remove(&pool.directory);
        for reason in [passes.stopped().await, mesh.stopped().await] {
            let StopReason::ActorDied { actor, reason } = reason else { panic!("{reason}") };
            // The actor's name matters: if the node drains because the watchdog failed, no job uses
            // up an attempt.
            assert_eq!(actor, "Watchdog");
            assert!(reason.contains(&expected), "{reason}");
        }
        let idle = passes.client().recv().await;
        assert_matches!(idle, Err(CallError::Submit(SubmitError::DirectoryRemoved)));
        passes.shutdown(LIMIT).await;
    });
    // The pool's client runs no actors, and must notice the removal by itself.
    assert_eq!(pool.next().outcome, PassOutcome::DirectoryRemoved);
    let refused = pool.client.submit(&Pass::named("echo", vec![]));
    assert_matches!(refused, Err(SubmitError::DirectoryRemoved));
    let (status, stderr) = worker.exit();
    assert!(status.code() == Some(1) && stderr.contains(&expected), "{status}: {stderr}");
    let (_, stderr) = application.exit();
    assert!(stderr.contains(&expected), "{stderr}");
}

fn geometry() {
    let scratch = tempfile::tempdir().unwrap();
    let start = |name: &str, options: &str| {
        let options: Vec<&str> = options.split(' ').collect();
        Program::spawn(&mut worker(&scratch.path().join(name), &options))
    };
    let (status, stderr) = start("small", "--workers 65").exit();
    assert!(status.code() == Some(1) && stderr.contains("--max-workers"), "{status}: {stderr}");
    let (status, stderr) = start("invalid", "--max-workers 65").exit();
    assert!(status.code() == Some(2) && stderr.contains("multiple of 64 up to"), "{stderr}");

    let options = "--max-workers 128 --max-clients 2 --slots-per-client 64 --payload-bytes 8192";
    let _large = start("large", &format!("--workers 65 {options}"));
    let look = || PassHost::look(&scratch.path().join("large"));
    until("65 workers have joined", || look().is_ok_and(|seen| seen.workers.len() == 65));
    let expected =
        Geometry { clients: 2, slots_per_client: 64, workers: 128, payload_bytes: 8_192 };
    assert_eq!(look().unwrap().geometry, expected);
}
