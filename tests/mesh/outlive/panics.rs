//! Tests panics at every point where a handler's code runs.

use std::fmt;
use std::panic::panic_any;
use std::time::Duration;

use meshwork::admin::JobState;
use meshwork::handlers::FromAttempt;
use meshwork::prelude::*;
use serde::de::Error as _;
use serde::{Deserialize, Serialize, Serializer};

use super::common::{node, shut_down, within};

/// A value that panics when it is dropped, with another `Bomb` as the payload.
struct Bomb;

impl Drop for Bomb {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            panic_any(Bomb);
        }
    }
}

/// The point at which an attempt panics.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum PanicSite {
    Nowhere,
    Call,
    Poll,
    Payload,
    DropAtReturn,
    DropAtTimeout,
    Error,
    Serialize,
    DropOfResult,
}

#[derive(Serialize, Deserialize)]
struct PanicAt(PanicSite);

/// A job result that can panic when it is serialized or dropped.
struct PanickingResult(PanicSite);

impl Serialize for PanickingResult {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        assert_ne!(self.0, PanicSite::Serialize, "in Serialize");
        s.serialize_str("fine")
    }
}

impl<'de> Deserialize<'de> for PanickingResult {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        match String::deserialize(d)?.as_str() {
            "fine" => Ok(Self(PanicSite::Nowhere)),
            other => Err(D::Error::custom(other)),
        }
    }
}

impl Drop for PanickingResult {
    fn drop(&mut self) {
        if self.0 == PanicSite::DropOfResult {
            panic_any(Bomb);
        }
    }
}

impl Job for PanicAt {
    const NAME: &'static str = "mine";
    type Output = PanickingResult;
}

#[derive(Debug)]
struct Unprintable;

impl fmt::Display for Unprintable {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        panic!("in Display")
    }
}

impl std::error::Error for Unprintable {}

/// Panics at the requested point. This is not an `async fn`, so that it can also panic before it
/// returns its future.
fn panic_at(PanicAt(site): PanicAt) -> impl Future<Output = Result<PanickingResult, JobError>> {
    assert_ne!(site, PanicSite::Call, "before the first poll");
    async move {
        match site {
            PanicSite::Poll => panic!("in poll"),
            PanicSite::Payload => panic_any(Bomb),
            PanicSite::DropAtReturn => {
                let _bomb = Bomb;
            }
            PanicSite::DropAtTimeout => {
                let _bomb = Bomb;
                std::future::pending::<()>().await;
            }
            PanicSite::Error => Err(Unprintable)?,
            _ => {}
        }
        Ok(PanickingResult(site))
    }
}

#[derive(Serialize, Deserialize)]
struct Extracting;

impl Job for Extracting {
    const NAME: &'static str = "extracting";
    type Output = ();
}

struct Extractor;

impl FromAttempt for Extractor {
    fn from_attempt(_: &JobContext) -> Result<Self, JobError> {
        panic_any(Bomb)
    }
}

async fn extracting(_: Extracting, _: Extractor) -> Result<(), JobError> {
    Ok(())
}

#[test_macros::actix]
async fn panic_anywhere_in_attempt_fails_it_and_frees_slot() {
    let folder = tempfile::tempdir().unwrap();
    let short = JobOptions::new().max_attempts(1).timeout(Duration::from_millis(200));
    let builder = node("one", folder.path()).slots(1);
    let builder = builder.job_with(panic_at, short.clone()).job_with(extracting, short);
    let mesh = builder.start().await.unwrap();
    let none = "a panic without a message";
    let cases = [
        (PanicSite::Call, "before the first poll"),
        (PanicSite::Poll, "in poll"),
        (PanicSite::Payload, none),
        (PanicSite::DropAtReturn, none),
        (PanicSite::DropAtTimeout, "timed out after 200ms"),
        (PanicSite::Error, "in Display"),
        (PanicSite::Serialize, "in Serialize"),
        (PanicSite::DropOfResult, none),
    ];
    for (site, said) in cases {
        let ticket = mesh.enqueue(Enqueue::new(&PanicAt(site))).await.unwrap();
        let outcome = within(mesh.outcome(&ticket)).await.unwrap();
        let error = outcome.into_result().map(|_| ()).unwrap_err().to_string();
        assert!(error.contains(said), "{site:?}: {error}");
    }
    let ticket = mesh.enqueue(Enqueue::new(&Extracting)).await.unwrap();
    let outcome = within(mesh.outcome(&ticket)).await.unwrap();
    assert!(outcome.into_result().unwrap_err().to_string().contains(none));
    // The node's only slot is free again.
    let ticket = mesh.enqueue(Enqueue::new(&PanicAt(PanicSite::Nowhere))).await.unwrap();
    within(mesh.outcome(&ticket)).await.unwrap().into_result().unwrap();

    // A drain drops a handler that does not return in time.
    let endless =
        Enqueue::new(&PanicAt(PanicSite::DropAtTimeout)).timeout(Duration::from_secs(600));
    let ticket = mesh.enqueue(endless).await.unwrap();
    within(async {
        while mesh.lookup(vec![ticket.id()]).await.unwrap()[0].state != JobState::Running {}
    })
    .await;
    let report = within(mesh.shutdown(Duration::ZERO)).await;
    assert!(report.retired, "{report:?}");
}

#[cfg(target_os = "linux")]
#[test_macros::actix]
async fn worker_reports_and_survives_a_panic_anywhere_in_a_pass_closure() {
    use meshwork::passes::{Pass, PassRegistry, Passes};

    struct Bytes(bool);

    impl AsRef<[u8]> for Bytes {
        fn as_ref(&self) -> &[u8] {
            assert!(!self.0, "in as_ref");
            b"fine"
        }
    }

    let folder = tempfile::tempdir().unwrap();
    let registry = PassRegistry::new();
    let run = |call: &meshwork::passes::PassCall<'_>| match call.args {
        b"payload" => panic_any(Bomb),
        b"drop" => {
            let _bomb = Bomb;
            Ok(Bytes(false))
        }
        b"error" => Err(Unprintable),
        b"result" => Ok(Bytes(true)),
        _ => Ok(Bytes(false)),
    };
    registry.register("mine", run).unwrap();
    let passes = Passes::builder(folder.path()).registry(registry).workers(1);
    let passes = passes.start().await.unwrap();
    for case in ["payload", "drop", "error", "result"] {
        let end = within(passes.call(Pass::named("mine", case.as_bytes()))).await.unwrap();
        let error = end.outcome.into_result().unwrap_err().to_string();
        assert!(error.contains("panic"), "{case}: {error}");
    }
    let end = within(passes.call(Pass::named("mine", b"fine".as_slice()))).await.unwrap();
    assert_eq!(end.outcome.into_result().unwrap(), b"fine");
    within(passes.shutdown(Duration::from_secs(5))).await;
}

#[test_macros::actix]
async fn node_finishes_all_jobs_and_drains_after_many_panics() {
    let folder = tempfile::tempdir().unwrap();
    let mesh = node("one", folder.path()).slots(4).job(panic_at).start().await.unwrap();
    let jobs = (0..200).map(|n| {
        let site = if n % 2 == 0 { PanicSite::Payload } else { PanicSite::Nowhere };
        Enqueue::new(&PanicAt(site)).max_attempts(1)
    });
    let tickets = mesh.enqueue_all(jobs).await.unwrap();
    let outcomes = tickets.iter().map(|ticket| mesh.outcome(ticket));
    let outcomes = within(futures_util::future::join_all(outcomes)).await;
    let fine = outcomes.into_iter().filter(|outcome| {
        let outcome = outcome.as_ref().unwrap();
        matches!(outcome, Outcome::Succeeded(_))
    });
    assert_eq!(fine.count(), 100);
    shut_down(&mesh).await;
}
