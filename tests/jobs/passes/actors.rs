//! Tests the messages that the pass actors handle, and their replies.

use std::assert_matches;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use actix::prelude::*;
use futures_util::StreamExt;
use meshwork::Delivery;
use meshwork::jobs::Progress;
use meshwork::passes::{
    AddWorkers, Cancel, ClosureId, Geometry, InFlight, Pass, PassDelivery, PassEvent, PassHost,
    PassOutcome, PassProgress, PassRegistry, Passes, PassesBuilder, Presence, RegisterError,
    RegisterPass, Registered, ScanNow, Submit, SubmitBatch, SubmitError, SubscribePasses,
    WorkerIndex, WorkersPresent,
};
use meshwork_actors::passes::directory::recovery::ReclaimReport;
use meshwork_test_support::program::example;
use meshwork_test_support::sized;
use meshwork_test_support::wait::yield_until;
use meshwork_test_support::workers::{Program, hold};
use rustix::process::Signal;

fn builder(directory: &Path) -> PassesBuilder {
    let geometry = Geometry { clients: 4, slots_per_client: 64, ..Geometry::default() };
    Passes::builder(directory)
        .name("test")
        .geometry(geometry)
        .no_worker_after(Duration::from_secs(600))
}

fn echo() -> PassRegistry {
    let registry = PassRegistry::new();
    registry.register("echo", |call| Ok::<_, String>(call.args.to_vec())).unwrap();
    registry
}

fn numbered(count: u64) -> Vec<Pass<'static>> {
    let pass = |n: u64| Pass::named("echo", n.to_le_bytes().to_vec()).tag(n);
    (0..count).map(pass).collect()
}

#[test_macros::actix]
async fn batch_replies_are_ordered_and_invalid_batch_is_rejected_whole() {
    let directory = tempfile::tempdir().unwrap();
    let passes = builder(directory.path()).registry(echo()).workers(2).start().await.unwrap();
    let submitter = passes.submitter();

    let end = submitter.send(Submit(numbered(1).remove(0))).await.unwrap().unwrap();
    assert_eq!(end.outcome, PassOutcome::Returned(vec![0; 8].into()));

    let refused = submitter.send(SubmitBatch(numbered(65))).await.unwrap();
    assert_matches!(refused, Err(SubmitError::TooMany { passes: 65, slots: 64 }));
    assert_eq!(passes.client().room(), 64);

    let ends = submitter.send(SubmitBatch(numbered(64))).await.unwrap().unwrap();
    let returned: Vec<_> = ends.into_iter().map(|end| (end.tag, end.outcome)).collect();
    let expected = |n: u64| (n, PassOutcome::Returned(n.to_le_bytes().to_vec().into()));
    assert_eq!(returned, (0..64).map(expected).collect::<Vec<_>>());
    assert_eq!(submitter.send(SubmitBatch(vec![])).await.unwrap().unwrap(), []);

    let long = Pass::named("echo", vec![0; (64 << 10) + 1]);
    let batch = [numbered(3), vec![long]].concat();
    let refused = submitter.send(SubmitBatch(batch)).await.unwrap();
    assert_matches!(refused, Err(SubmitError::TooLong { bytes: 65_537, .. }));
    assert_eq!(passes.client().room(), 64);
    passes.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn cancel_message_completes_passes_as_cancelled() {
    let directory = tempfile::tempdir().unwrap();
    let passes = builder(directory.path()).start().await.unwrap();
    let submitter = passes.submitter();
    let one = submitter.send(Submit(Pass::named("echo", b"".as_slice()).tag(7)));
    let several = submitter.send(SubmitBatch(numbered(3)));
    let cancel = async {
        // These messages queue behind both submissions in the submitter's actix mailbox.
        let tagged = [7, 1].map(|tag| submitter.send(Cancel(tag)));
        let cancelled = futures_util::future::join_all(tagged).await;
        passes.workers().registry().register("echo", |_| Ok::<_, String>([])).unwrap();
        passes.workers().address().send(AddWorkers(1)).await.unwrap().unwrap();
        cancelled
    };
    let (one, several, cancelled) = tokio::join!(one, several, cancel);
    assert_eq!(cancelled.into_iter().map(Result::unwrap).collect::<Vec<_>>(), [1, 1]);
    assert_eq!(one.unwrap().unwrap().outcome, PassOutcome::Cancelled);
    let outcomes: Vec<_> = several.unwrap().unwrap().into_iter().map(|end| end.outcome).collect();
    let returned = || PassOutcome::Returned(vec![].into());
    assert_eq!(outcomes, [returned(), PassOutcome::Cancelled, returned()]);
    passes.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn closures_and_workers_can_be_added_after_start() {
    let directory = tempfile::tempdir().unwrap();
    let passes = builder(directory.path()).workers(1).start().await.unwrap();
    let worker = passes.workers().address();
    let waiting = passes.submitter().send(Submit(Pass::named("late", b"".as_slice())));
    let register = |answer: &'static [u8]| RegisterPass {
        id: ClosureId::of_name("late"),
        closure: Registered {
            name: "late".into(),
            run: Arc::new(move |_, reply| {
                reply.write(answer);
                Ok(())
            }),
        },
    };
    let (end, registered) = tokio::join!(waiting, worker.send(register(b"here")));
    assert_eq!(registered.unwrap(), Ok(()));
    let end = end.unwrap().unwrap();
    assert_eq!(end.outcome, PassOutcome::Returned(b"here".as_slice().into()));
    let taken = worker.send(register(b"other")).await.unwrap();
    assert_matches!(taken, Err(RegisterError::Taken { .. }));

    let added = worker.send(AddWorkers(2)).await.unwrap().unwrap();
    assert_eq!(added, [WorkerIndex(1), WorkerIndex(2)]);
    let full = worker.send(AddWorkers(64)).await.unwrap().unwrap_err();
    assert_eq!(
        full.to_string(),
        "the pass directory is full: it allows 64 workers, and all are in use; stop its processes, \
         remove it, and raise Geometry::workers (--max-workers for a worker program)"
    );
    passes.shutdown(Duration::from_secs(5)).await;
}

/// An actor that forwards pass events to a channel.
struct Watcher(tokio::sync::mpsc::UnboundedSender<PassDelivery>);

impl Actor for Watcher {
    type Context = Context<Self>;
}

impl Handler<PassDelivery> for Watcher {
    type Result = ();

    fn handle(&mut self, delivery: PassDelivery, _: &mut Self::Context) {
        self.0.send(delivery).unwrap();
    }
}

#[test_macros::actix]
async fn subscribers_receive_worker_and_pass_events() {
    let directory = tempfile::tempdir().unwrap();
    let passes = builder(directory.path()).registry(echo()).workers(1).start().await.unwrap();
    let (sender, mut told) = tokio::sync::mpsc::unbounded_channel();
    let watcher = Watcher(sender).start();
    let watchdog = passes.workers().watchdog();
    watchdog.send(SubscribePasses::new(watcher.recipient())).await.unwrap();
    let Delivery::Snapshot(WorkersPresent(present)) = told.recv().await.unwrap() else { panic!() };
    let [own] = &*present else { panic!("{present:?}") };
    assert_eq!((own.worker, own.process.pid), (WorkerIndex(0), std::process::id()));

    let path = directory.path().display().to_string();
    let mut other = Program::start(&example("passes_worker"), &[&path, "--name", "other"]);
    let Delivery::Event(PassEvent::WorkerJoined(seen)) = told.recv().await.unwrap() else {
        panic!()
    };
    assert_eq!((seen.name.as_str(), seen.process.pid), ("other", other.pid()));

    // This pass runs until its worker is killed.
    let endless = [0u64.to_le_bytes(), u64::MAX.to_le_bytes()].concat();
    let endless = Pass::named("count_primes", endless).attempts(2);
    let first = passes.client().submit(&endless).unwrap();
    yield_until(|| PassHost::look(directory.path()).unwrap().in_flight.claimed == 1).await;
    other.send(Signal::KILL);
    other.ended();
    assert_eq!(told.recv().await.unwrap(), Delivery::Event(PassEvent::WorkerLost(seen)));
    assert_eq!(told.recv().await.unwrap(), Delivery::Event(PassEvent::PassReclaimed(first)));
    assert!(passes.client().cancel(first));
    assert_eq!(passes.client().recv().await.unwrap().outcome, PassOutcome::Cancelled);

    let endless = endless.attempts(1);
    let only = passes.client().submit(&endless).unwrap();
    let mut third = Program::start(&example("passes_worker"), &[&path, "--name", "third"]);
    let Delivery::Event(PassEvent::WorkerJoined(seen)) = told.recv().await.unwrap() else {
        panic!()
    };
    yield_until(|| PassHost::look(directory.path()).unwrap().in_flight.claimed == 1).await;
    third.send(Signal::KILL);
    third.ended();
    assert_eq!(told.recv().await.unwrap(), Delivery::Event(PassEvent::WorkerLost(seen)));
    assert_eq!(told.recv().await.unwrap(), Delivery::Event(PassEvent::PassPoisoned(only)));
    assert_eq!(passes.client().recv().await.unwrap().outcome, PassOutcome::Poisoned);
    let counters = PassHost::look(directory.path()).unwrap().counters;
    assert_eq!((counters.requeued, counters.poisoned), (1, 1));

    let report = watchdog.send(ScanNow).await.unwrap().unwrap();
    // The scan probes two locks: the remaining worker's and the client's.
    assert_eq!(report, ReclaimReport { probed: 2, ..ReclaimReport::default() });
    let mut events = passes.events();
    assert_eq!(events.next().await, Some(Delivery::Snapshot(WorkersPresent([own.clone()].into()))));
    passes.shutdown(Duration::from_secs(5)).await;
    // The stream closes when the watchdog stops. The watchdog may report the worker's exit first.
    let last: Vec<_> = events.collect().await;
    assert!(
        last.iter().all(|it| *it == Delivery::Event(PassEvent::WorkerLost(own.clone()))),
        "{last:?}"
    );
}

#[test_macros::actix]
async fn shutdown_waits_for_running_passes_and_keeps_queued_ones() {
    let directory = tempfile::tempdir().unwrap();
    let registry = echo();
    let (begun, go) = hold(&registry);
    let passes = builder(directory.path()).registry(registry).workers(1).start().await.unwrap();
    let client = passes.client();
    client.submit(&Pass::named("hold", b"".as_slice()).tag(1)).unwrap();
    begun.recv().unwrap();
    client.submit(&Pass::named("echo", b"later".as_slice()).tag(2)).unwrap();

    let let_go = async {
        // This message queues behind the shutdown's message to the same actor, so the reply proves
        // that the worker was asked to stop.
        passes.workers().address().send(AddWorkers(0)).await.unwrap().unwrap();
        go.send(()).unwrap();
    };
    tokio::join!(passes.shutdown(Duration::from_secs(5)), let_go);
    let left = PassHost::look(directory.path()).unwrap();
    assert_eq!(left.workers, []);
    assert_eq!(left.in_flight, InFlight { ready: 1, claimed: 0, done: 1 });
    let end = client.recv().await.unwrap();
    assert_eq!((end.tag, end.outcome), (1, PassOutcome::Returned(b"held".as_slice().into())));
    passes.shutdown(Duration::from_secs(5)).await;

    drop(passes);
    let clients = || PassHost::look(directory.path()).unwrap().clients;
    // The collector thread may still hold a reference to the client.
    while clients()[0].state != Presence::Left {
        tokio::task::yield_now().await;
    }
    // The next instance with the same name runs the queued pass and receives its reply.
    let passes = builder(directory.path()).registry(echo()).workers(1).start().await.unwrap();
    let end = passes.client().recv().await.unwrap();
    assert_eq!((end.tag, end.outcome), (2, PassOutcome::Returned(b"later".as_slice().into())));
    passes.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn progress_arrives_intact_and_is_cleared_on_completion() {
    let directory = tempfile::tempdir().unwrap();
    let (registry, is_enough) = (PassRegistry::new(), Arc::new(AtomicBool::new(false)));
    let (begun, go) = hold(&registry);
    // The progress notes vary in length. Some exceed the limit, and must be truncated at a
    // character boundary.
    let note = |step: u64| format!("{step}é").repeat(step as usize % 60);
    let stop = Arc::clone(&is_enough);
    let registered = registry.register("count", move |call| {
        for step in (0..).take_while(|_| !stop.load(Relaxed)) {
            call.progress(step, !step, note(step));
        }
        Ok::<_, String>([])
    });
    registered.unwrap();
    let passes = builder(directory.path()).registry(registry).workers(1).start().await.unwrap();
    let (client, mut events) = (passes.client(), passes.events());
    let pass = client.submit(&Pass::named("count", vec![]).tag(7)).unwrap();
    let mut newest = 0;
    let mut check = |report: PassProgress| {
        let step = report.progress.done;
        assert_eq!((report.pass, report.tag, report.attempt), (pass, 7, 0));
        assert_eq!(report.progress, Progress::new(step, !step, &note(step)));
        assert!(step >= std::mem::replace(&mut newest, step));
    };
    let event = async {
        loop {
            if let Delivery::Event(PassEvent::Progress(report)) = events.next().await.unwrap() {
                return report;
            }
        }
    };
    check(tokio::time::timeout(Duration::from_secs(30), event).await.unwrap());
    let reads = sized(5_000, 50_000);
    let read = (0..10_000_000).filter_map(|_| client.progress(pass)).take(reads).map(check);
    assert_eq!(read.count(), reads);
    let shown = || PassHost::look(directory.path()).unwrap().workers.remove(0).running?.progress;
    assert!((0..10_000).any(|_| shown().is_some()));

    is_enough.store(true, Relaxed);
    client.recv().await.unwrap();
    let next = client.submit(&Pass::named("hold", vec![])).unwrap();
    begun.recv().unwrap();
    assert_eq!((client.progress(pass), client.progress(next), shown()), (None, None, None));
    go.send(()).unwrap();
    passes.shutdown(Duration::from_secs(5)).await;
}

#[test_macros::actix]
async fn closure_gets_trace_context_with_tracestate_truncated_to_fit() {
    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let (directory, registry) = (tempfile::tempdir().unwrap(), PassRegistry::new());
    let registered = registry.register("trace", |call| {
        let trace = call.trace_context().ok_or("none")?;
        Ok::<_, &str>(format!("{} {}", trace.traceparent(), trace.tracestate()))
    });
    registered.unwrap();
    let passes = builder(directory.path()).registry(registry).workers(1).start().await.unwrap();
    let pass = || Pass::named("trace", vec![]);
    let fits = format!("a={}", "x".repeat(54));
    let (one_more, too_long) = (format!("{fits},b=2"), format!("{fits}x"));
    for (state, kept) in [("", ""), (&fits, &fits), (&one_more, &fits), (&too_long, "")] {
        let end = passes.call(pass().trace_context(PARENT, state)).await.unwrap();
        assert_eq!(end.outcome.into_result().unwrap(), format!("{PARENT} {kept}").as_bytes());
        assert_eq!(passes.call(pass()).await.unwrap().outcome, PassOutcome::Failed("none".into()));
    }
    passes.shutdown(Duration::from_secs(5)).await;
}
