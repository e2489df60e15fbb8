//! Model-checks the pass protocol. It explores every interleaving of a few threads, and repeats
//! this with one thread killed at each of its possible steps.
//!
//! A step is one access to an atomic word. A killed thread does not clean up the words. Arguments
//! and replies are stored in cells that the checker tracks, so a data race on a cell fails the
//! test. Other threads detect a death by joining the thread, which stands in for the file lock that
//! the kernel releases when a process dies.

use std::cell::Cell as StdCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::{self, Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicUsize};

use crate::pass_heap::Heap;
use loom::cell::Cell;
use loom::sync::atomic::{AtomicU64, fence};
use loom::thread::{self, JoinHandle};
use meshwork_protocol::passes::atomic::AtomicWord;
use meshwork_protocol::passes::blame::WorkerDeath;
use meshwork_protocol::passes::board::{Board, Recovered, Walker};
use meshwork_protocol::passes::completions::{CompletionBitmap, take_announced};
use meshwork_protocol::passes::frame::CallDescriptor;
use meshwork_protocol::passes::ring::SlotClaim;
use meshwork_protocol::passes::slot::{SlotState, SlotWord};
use meshwork_protocol::passes::{ClosureId, Priority, WorkerIndex};
use meshwork_test_support::sized;

loom::thread_local! {
    /// The number of steps until this thread is killed, or `None` if it is never killed.
    static STEPS_LEFT: StdCell<Option<u32>> = StdCell::new(None);
}

/// The panic payload that unwinds a killed thread.
struct Killed;

/// An atomic word that loom tracks. Each access counts as one step.
struct Word {
    value: AtomicU64,
    /// Written on every access, so that loom tries both orders of any two accesses. Loom remembers
    /// only one access per word, so a thread that reads and then writes would otherwise hide
    /// another thread's earlier read (<https://github.com/tokio-rs/loom/issues/166>).
    order: AtomicU64,
}

impl Word {
    fn new(value: u64) -> Self {
        Self { value: AtomicU64::new(value), order: AtomicU64::new(0) }
    }

    fn step(&self) -> &AtomicU64 {
        STEPS_LEFT.with(|left| match left.get() {
            Some(0) => resume_unwind(Box::new(Killed)),
            steps => left.set(steps.map(|steps| steps - 1)),
        });
        self.order.fetch_or(0, Relaxed);
        &self.value
    }
}

impl AtomicWord for Word {
    fn load(&self, order: Ordering) -> u64 {
        self.step().load(order)
    }

    fn store(&self, value: u64, order: Ordering) {
        self.step().store(value, order);
    }

    fn compare_exchange(
        &self,
        current: u64,
        new: u64,
        success: Ordering,
        failure: Ordering,
    ) -> Result<u64, u64> {
        self.step().compare_exchange(current, new, success, failure)
    }

    fn swap(&self, value: u64, order: Ordering) -> u64 {
        self.step().swap(value, order)
    }

    fn fetch_or(&self, bits: u64, order: Ordering) -> u64 {
        self.step().fetch_or(bits, order)
    }

    fn fetch_and(&self, bits: u64, order: Ordering) -> u64 {
        self.step().fetch_and(bits, order)
    }

    /// Adds a fence, because loom treats `SeqCst` accesses as `AcqRel`.
    fn order_after_write() {
        fence(SeqCst);
    }
}

/// The step before which a thread is killed, and whether any interleaving reached that step.
#[derive(Clone)]
struct KillPoint {
    steps: u32,
    reached: Arc<AtomicBool>,
}

impl KillPoint {
    /// Runs `body` and returns its result, or `None` if it reaches the kill point first.
    fn run<T>(&self, body: impl FnOnce() -> T) -> Option<T> {
        STEPS_LEFT.with(|left| left.set(Some(self.steps)));
        let end = catch_unwind(AssertUnwindSafe(body));
        STEPS_LEFT.with(|left| left.set(None));
        match end {
            Ok(value) => Some(value),
            Err(cause) if cause.is::<Killed>() => {
                self.reached.store(true, Relaxed);
                None
            }
            Err(cause) => resume_unwind(cause),
        }
    }
}

/// Runs the model in every interleaving with at most `preemptions` preemptions. Returns the number
/// of interleavings.
fn in_every_interleaving(
    preemptions: Option<usize>,
    model: impl Fn() + Send + Sync + 'static,
) -> usize {
    let orders = Arc::new(AtomicUsize::new(0));
    let count = orders.clone();
    let start = std::time::Instant::now();
    let mut checker = loom::model::Builder::new();
    // Each additional preemption multiplies the number of interleavings by about ten.
    checker.preemption_bound = sized(Some(if preemptions.is_some() { 1 } else { 2 }), preemptions);
    checker.max_branches = 10_000;
    checker.check(move || {
        count.fetch_add(1, Relaxed);
        model();
    });
    let orders = orders.load(Relaxed);
    println!("{orders} orders in {:?}", start.elapsed());
    orders
}

/// Runs the model in every interleaving for each kill point, starting at step 0. Stops at the first
/// kill point that no interleaving reaches.
fn killed_at_every_step(
    preemptions: Option<usize>,
    model: impl Fn(&KillPoint) + Clone + Send + Sync + 'static,
) {
    let mut orders = 0;
    for steps in 0.. {
        let kill_point = KillPoint { steps, reached: Arc::default() };
        let (model, model_kill_point) = (model.clone(), kill_point.clone());
        orders += in_every_interleaving(preemptions, move || model(&model_kill_point));
        if !kill_point.reached.load(Relaxed) {
            assert!(steps > 1, "nothing was ever killed");
            println!("killed before each of {steps} steps, {orders} orders in all");
            return;
        }
    }
}

const FIRST: WorkerIndex = WorkerIndex(1);
const SECOND: WorkerIndex = WorkerIndex(2);
/// The worker that runs the remaining passes after all other threads of a test have exited.
const LAST: WorkerIndex = WorkerIndex(3);

const RED: ClosureId = ClosureId(1);
const BLUE: ClosureId = ClosureId(2);

/// The amount that a worker adds to an argument to compute the reply.
const REPLY: u64 = 100;
const POISON: u64 = 999;

fn call(closure: ClosureId) -> CallDescriptor {
    CallDescriptor {
        closure,
        bytes: 8,
        attempts: 3,
        priority: Priority::High,
        timed: false,
        traced: false,
    }
}

fn anything(_: ClosureId) -> bool {
    true
}

/// Pass slots with their payloads, and the atomic words of the client that owns them.
struct Host {
    heap: Heap<Word>,
    arguments: Vec<Cell<u64>>,
    replies: Vec<Cell<u64>>,
    completions: Word,
    sleeping: Word,
}

impl Host {
    fn new(slots: u32, cells: usize) -> Rc<Self> {
        let word = Word::new;
        Rc::new(Self {
            heap: Heap::new(slots, cells, 0, word),
            arguments: (0..slots).map(|_| Cell::new(0)).collect(),
            replies: (0..slots).map(|_| Cell::new(0)).collect(),
            completions: word(0),
            sleeping: word(0),
        })
    }

    fn board(&self) -> Board<'_, Heap<Word>> {
        self.heap.board()
    }

    fn all(&self) -> std::ops::Range<u32> {
        0..self.arguments.len() as u32
    }

    fn submit(&self, slot: u32, argument: u64) -> SlotWord {
        self.submit_call(slot, argument, call(RED))
    }

    fn submit_call(&self, slot: u32, argument: u64, call: CallDescriptor) -> SlotWord {
        self.arguments[slot as usize].set(argument);
        self.heap.submit(slot, call)
    }

    /// Runs a claimed pass. Returns its argument, and whether its client must be woken.
    fn run(&self, claim: SlotClaim) -> (u64, bool) {
        let argument = self.arguments[claim.slot as usize].get();
        self.replies[claim.slot as usize].set(argument + REPLY);
        assert!(self.board().complete(claim), "a living worker was robbed");
        (argument, self.notify_client(claim.slot))
    }

    fn notify_client(&self, slot: u32) -> bool {
        self.board().announce(&self.completions, 1 << slot, &self.sleeping)
    }

    /// Runs the next pass in the hint rings, and returns its argument.
    fn work(&self, walker: &mut Walker, worker: WorkerIndex) -> Option<u64> {
        let claim = self.board().claim(walker, worker, anything)?;
        Some(self.run(claim).0)
    }

    /// Runs all passes in the hint rings, and returns their arguments in claim order.
    fn work_off(&self, worker: WorkerIndex) -> Vec<u64> {
        let mut walker = Walker::default();
        std::iter::from_fn(|| self.work(&mut walker, worker)).collect()
    }

    /// Runs all queued passes, including those that are missing from the hint rings.
    fn work_off_unhinted(&self, worker: WorkerIndex) -> Vec<u64> {
        let mut walker = Walker::default();
        std::iter::from_fn(|| {
            let claim = self.board().scan(self.all(), &mut walker, worker, anything)?;
            Some(self.run(claim).0)
        })
        .collect()
    }

    fn recover(&self, dead: WorkerIndex) -> Recovered {
        self.board().recover(
            dead,
            WorkerDeath::Alone,
            |slot, _| self.replies[slot as usize].set(POISON),
            |slot| {
                self.notify_client(slot);
            },
        )
    }

    /// Collects the passes that workers have announced as done, and returns the slot and reply of
    /// each.
    fn collect(&self) -> Vec<(u32, u64)> {
        if self.completions.load(SeqCst) == 0 {
            return Vec::new();
        }
        let told = self.completions.swap(0, SeqCst);
        let told = self.all().filter(|slot| told >> slot & 1 == 1);
        told.filter_map(|slot| {
            let done = self.board().done(slot)?;
            let reply = self.replies[slot as usize].get();
            self.board().collect(slot, done).expect("it is done");
            Some((slot, reply))
        })
        .collect()
    }

    /// Asserts that the board still works after all other threads have exited. Uses a copy that
    /// loom does not track, which is much faster.
    fn still_works(&self) {
        let words =
            self.heap.map(|word| std::sync::atomic::AtomicU64::new(word.value.load(Relaxed)));
        words.assert_works(call(RED));
    }
}

/// Spawns a thread that represents another process.
fn spawn<T: 'static>(host: &Rc<Host>, body: impl FnOnce(&Host) -> T + 'static) -> JoinHandle<T> {
    let host = host.clone();
    thread::spawn(move || body(&host))
}

fn end<T>(thread: JoinHandle<T>) -> T {
    thread.join().expect("a thread that fails fails the model")
}

#[test]
fn loom_explores_both_orders_of_write_and_read() {
    let read = Arc::new([AtomicBool::new(false), AtomicBool::new(false)]);
    let its_read = read.clone();
    in_every_interleaving(None, move || {
        let host = Host::new(1, 2);
        let writer = spawn(&host, |host| {
            let ready = host.heap.state(0).ready().expect("the slot is free");
            host.heap.words[0].store(ready.bits(), SeqCst);
        });
        its_read[usize::from(host.heap.state(0).is_ready())].store(true, Relaxed);
        end(writer);
    });
    assert!(read.iter().all(|seen| seen.load(Relaxed)));
}

#[test]
fn exactly_one_of_two_racing_workers_claims_a_pass_and_reads_its_argument() {
    in_every_interleaving(Some(3), || {
        let host = Host::new(1, 2);
        let first = spawn(&host, |host| host.work(&mut Walker::default(), FIRST));
        let second = spawn(&host, |host| host.work(&mut Walker::default(), SECOND));
        host.submit(0, 5);
        let mut ran: Vec<u64> = end(first).into_iter().chain(end(second)).collect();
        ran.extend(host.work_off(LAST));
        assert_eq!(ran, [5]);
        assert_eq!(host.collect(), [(0, 5 + REPLY)]);
        host.still_works();
    });
}

#[test]
fn submitter_killed_at_any_step_does_not_block_others() {
    killed_at_every_step(Some(2), |kill_point| {
        let host = Host::new(2, 4);
        let kill_point = kill_point.clone();
        let killed = spawn(&host, move |host| {
            kill_point.run(|| host.submit(0, 5));
        });
        let other = spawn(&host, |host| {
            host.submit(1, 6);
        });
        let mut walker = Walker::default();
        let mut ran: Vec<u64> = (0..2).filter_map(|_| host.work(&mut walker, FIRST)).collect();
        end(killed);
        end(other);
        ran.extend(host.work_off(SECOND));
        assert!(ran.contains(&6), "the other's pass waits");
        // If the killed submitter's pass is still ready, it was never added to a hint ring. Add it
        // now, as the watchdog would.
        let unhinted = host.heap.state(0).is_ready();
        assert_eq!(host.board().rehint(host.all()), u32::from(unhinted));
        ran.extend(host.work_off(LAST));
        ran.sort_unstable();
        let accepted = host.heap.state(0).state() == Some(SlotState::Done);
        assert_eq!(ran, if accepted { vec![5, 6] } else { vec![6] });
        host.collect();
        host.still_works();
    });
}

#[test]
fn scan_finds_pass_of_killed_submitter() {
    killed_at_every_step(None, |kill_point| {
        let host = Host::new(2, 4);
        let kill_point = kill_point.clone();
        let killed = spawn(&host, move |host| {
            kill_point.run(|| host.submit(0, 5));
        });
        let mut ran = host.work_off(FIRST);
        ran.extend(host.work_off_unhinted(FIRST));
        end(killed);
        ran.extend(host.work_off_unhinted(LAST));
        let accepted = host.heap.state(0).state() == Some(SlotState::Done);
        assert_eq!(ran, if accepted { vec![5] } else { vec![] });
        host.collect();
        host.still_works();
    });
}

#[test]
fn worker_killed_at_any_step_loses_no_pass() {
    killed_at_every_step(Some(2), |kill_point| {
        let host = Host::new(2, 4);
        host.submit(0, 5);
        host.submit(1, 6);
        let kill_point = kill_point.clone();
        let killed = spawn(&host, move |host| {
            kill_point.run(|| host.work(&mut Walker::default(), FIRST));
        });
        let other = spawn(&host, |host| host.work(&mut Walker::default(), SECOND));
        end(killed);
        host.recover(FIRST);
        end(other);
        host.work_off(LAST);
        assert_eq!(host.collect(), [(0, 5 + REPLY), (1, 6 + REPLY)]);
        host.still_works();
    });
}

#[test]
fn recovery_killed_at_any_step_can_be_repeated() {
    killed_at_every_step(Some(3), |kill_point| {
        let host = Host::new(3, 4);
        let mut walker = Walker::default();
        // The worker dies with three passes: one running, one on its last attempt, and one that is
        // done but whose client was not notified.
        host.submit(0, 5);
        host.submit_call(1, 6, CallDescriptor { attempts: 1, ..call(RED) });
        host.submit(2, 7);
        let claims: Vec<SlotClaim> =
            (0..3).filter_map(|_| host.board().claim(&mut walker, FIRST, anything)).collect();
        host.replies[2].set(7 + REPLY);
        assert!(host.board().complete(claims[2]));
        let kill_point = kill_point.clone();
        let killed = spawn(&host, move |host| {
            kill_point.run(|| host.recover(FIRST));
        });
        let worker = spawn(&host, |host| {
            let ran = host.work_off(SECOND);
            let poisoned = host.board().done(1).is_some();
            assert!(!poisoned || host.replies[1].get() == POISON);
            ran
        });
        end(killed);
        host.recover(FIRST);
        let mut ran = end(worker);
        // The first recoverer may have been killed after requeueing a pass, but before writing its
        // hint.
        ran.extend(host.work_off_unhinted(LAST));
        assert_eq!(ran, [5]);
        assert_eq!(host.collect(), [(0, 5 + REPLY), (1, POISON), (2, 7 + REPLY)]);
        host.still_works();
    });
}

/// The state of a worker after it has polled for work.
enum WorkerStatus {
    /// The worker runs a pass that never finishes. Contains the worker to which it forwarded its
    /// wake-up, if any.
    Busy(Option<WorkerIndex>),
    Asleep,
}

/// Polls for work, announces that the worker is going to sleep, and polls again.
fn poll_and_sleep(
    host: &Host,
    worker: WorkerIndex,
    mut poll: impl FnMut(&Host) -> Option<SlotClaim>,
) -> WorkerStatus {
    if poll(host).is_some() { WorkerStatus::Busy(None) } else { announce_sleep(host, worker, poll) }
}

fn announce_sleep(
    host: &Host,
    worker: WorkerIndex,
    mut poll: impl FnMut(&Host) -> Option<SlotClaim>,
) -> WorkerStatus {
    host.board().fall_asleep(worker);
    if poll(host).is_none() {
        return WorkerStatus::Asleep;
    }
    if host.board().wake_up(worker) {
        return WorkerStatus::Busy(None);
    }
    WorkerStatus::Busy(host.board().take_sleeper(|_| true))
}

#[test]
fn worker_never_misses_wake_up_for_hinted_pass() {
    in_every_interleaving(Some(3), || {
        let host = Host::new(2, 4);
        let publish = |slot| {
            move |host: &Host| {
                host.submit(slot, 5);
                host.board().take_sleeper(|_| true)
            }
        };
        let (first, second) = (spawn(&host, publish(0)), spawn(&host, publish(1)));
        let mut walker = Walker::default();
        let poll = |host: &Host| host.board().claim(&mut walker, FIRST, anything);
        let rest = poll_and_sleep(&host, FIRST, poll);
        let woken = [end(first), end(second)].into_iter().flatten().next();
        match rest {
            WorkerStatus::Asleep => assert_eq!(woken, Some(FIRST)),
            WorkerStatus::Busy(_) => assert_eq!(host.work_off(LAST), [5]),
        }
    });
}

#[test]
fn worker_that_is_already_busy_forwards_its_wake_up_to_a_sleeping_worker() {
    in_every_interleaving(None, || {
        let host = Host::new(2, 4);
        host.board().fall_asleep(SECOND);
        // This pass arrives just after the first worker polled, and its submitter is killed before
        // waking a worker.
        host.submit(0, 5);
        let first = spawn(&host, |host| {
            let mut walker = Walker::default();
            announce_sleep(host, FIRST, |host| host.board().claim(&mut walker, FIRST, anything))
        });
        host.submit(1, 6);
        let mut woken = Vec::from_iter(host.board().take_sleeper(|_| true));
        let rest = end(first);
        if let WorkerStatus::Busy(next) = rest {
            woken.extend(next);
        }
        let waits = (0..2).any(|slot| host.heap.state(slot).is_ready());
        let first_comes = matches!(rest, WorkerStatus::Asleep) && woken.contains(&FIRST);
        assert!(!waits || first_comes || woken.contains(&SECOND), "a pass waits beside a sleeper");
    });
}

#[test]
fn client_never_misses_wake_up_for_reply() {
    in_every_interleaving(Some(3), || {
        let host = Host::new(2, 4);
        host.submit(0, 5);
        host.submit(1, 6);
        let worker = |worker| {
            move |host: &Host| {
                let claim = host.board().claim(&mut Walker::default(), worker, anything)?;
                Some(host.run(claim).1)
            }
        };
        let (first, second) = (spawn(&host, worker(FIRST)), spawn(&host, worker(SECOND)));
        host.board().client_falls_asleep(&host.sleeping);
        let asleep = host.collect().is_empty();
        let woken = [end(first), end(second)].into_iter().flatten().any(|woken| woken);
        assert!(!asleep || woken);
        host.work_off(LAST);
        host.collect();
        host.still_works();
    });
}

#[test]
fn reply_is_visible_as_soon_as_the_client_sees_that_the_pass_is_done() {
    in_every_interleaving(None, || {
        let host = Host::new(1, 2);
        host.submit(0, 5);
        let worker = spawn(&host, |host| host.work(&mut Walker::default(), FIRST));
        if let Some(done) = host.board().done(0) {
            assert_eq!(host.replies[0].get(), 5 + REPLY);
            host.board().collect(0, done).expect("it is done");
            // Reuse the slot. The completion bit that the worker sets for the previous pass must
            // not make the new pass look done.
            host.submit(0, 6);
            host.collect();
        }
        end(worker);
        host.work_off(LAST);
        host.collect();
        host.still_works();
    });
}

#[test]
fn pass_is_either_cancelled_or_claimed_even_if_its_slot_is_reused() {
    in_every_interleaving(Some(4), || {
        let host = Host::new(2, 4);
        let client = spawn(&host, |host| {
            let ready = host.submit(0, 5);
            let taken_back = host.board().withdraw(0, ready).is_some();
            host.submit(1, 6);
            if taken_back {
                host.submit(0, 7);
            }
            taken_back
        });
        let mut walker = Walker::default();
        let mut ran: Vec<u64> = (0..2).filter_map(|_| host.work(&mut walker, FIRST)).collect();
        let taken_back = end(client);
        ran.extend(host.work_off(LAST));
        assert_eq!(ran, if taken_back { [6, 7] } else { [5, 6] });
        host.collect();
        host.still_works();
    });
}

/// Returns a host whose ring is full with the hints of two `BLUE` passes.
fn full_of_blue(slots: u32) -> Rc<Host> {
    let host = Host::new(slots, 2);
    host.submit_call(0, 5, call(BLUE));
    host.submit_call(1, 6, call(BLUE));
    host
}

#[test]
fn sleeping_worker_does_not_miss_pass_when_ring_is_full() {
    in_every_interleaving(Some(3), || {
        let host = full_of_blue(3);
        let submitter = spawn(&host, |host| {
            host.submit(2, 7);
            host.board().take_sleeper(|_| true)
        });
        let mut walker = Walker::default();
        let red = |closure| closure == RED;
        let rest = poll_and_sleep(&host, FIRST, |host| {
            let hinted = host.board().claim(&mut walker, FIRST, red);
            hinted.or_else(|| host.board().scan(host.all(), &mut walker, FIRST, red))
        });
        let woken = end(submitter);
        let waits = host.heap.state(2).is_ready();
        assert!(!matches!(rest, WorkerStatus::Asleep) || !waits || woken == Some(FIRST));
        let ran = host.work_off_unhinted(LAST);
        assert_eq!(ran, if waits { vec![5, 6, 7] } else { vec![5, 6] });
    });
}

#[test]
fn concurrent_ring_compactions_lose_no_pass() {
    in_every_interleaving(Some(1), || {
        let host = full_of_blue(4);
        let other = spawn(&host, |host| {
            host.submit(2, 7);
        });
        host.submit(3, 8);
        end(other);
        let mut ran = host.work_off(FIRST);
        assert_eq!(ran.len(), 2, "a full ring stays full");
        assert_eq!(host.board().rehint(host.all()), 2);
        ran.extend(host.work_off(LAST));
        ran.sort_unstable();
        assert_eq!(ran, [5, 6, 7, 8]);
        host.collect();
        host.still_works();
    });
}

#[test]
fn no_pass_is_lost_if_a_submitter_is_killed_while_compacting_the_hint_ring() {
    killed_at_every_step(Some(3), |kill_point| {
        let host = Host::new(3, 2);
        // The ring holds a valid hint, followed by a cancelled pass's stale hint, which can be
        // dropped to make room.
        host.submit_call(0, 5, call(BLUE));
        let ready = host.submit(1, 6);
        host.board().withdraw(1, ready).expect("nobody has claimed it");
        let kill_point = kill_point.clone();
        let killed = spawn(&host, move |host| kill_point.run(|| host.submit(2, 7)).is_none());
        let red = |closure| closure == RED;
        let claim = host.board().claim(&mut Walker::default(), FIRST, red);
        let mut ran: Vec<u64> = claim.into_iter().map(|claim| host.run(claim).0).collect();
        let killed = end(killed);
        let rehinted = host.board().rehint(host.all());
        assert!(killed || rehinted == 0, "there was room for both");
        ran.extend(host.work_off(LAST));
        ran.sort_unstable();
        let accepted = host.heap.state(2).state() == Some(SlotState::Done);
        assert_eq!(ran, if accepted { vec![5, 7] } else { vec![5] });
        assert!(killed || accepted);
        host.collect();
        host.still_works();
    });
}

#[test]
fn worker_skips_a_pass_with_an_unknown_closure() {
    killed_at_every_step(Some(3), |kill_point| {
        let host = Host::new(2, 4);
        host.submit_call(0, 5, call(BLUE));
        host.submit(1, 6);
        let kill_point = kill_point.clone();
        let killed = spawn(&host, move |host| {
            kill_point.run(|| {
                let claim = host.board().claim(&mut Walker::default(), FIRST, |id| id == BLUE);
                host.run(claim.expect("nobody else knows blue"));
            });
        });
        let claim = host.board().claim(&mut Walker::default(), SECOND, |id| id == RED);
        host.run(claim.expect("it is hinted, and nobody else knows red"));
        end(killed);
        host.recover(FIRST);
        host.work_off(LAST);
        assert_eq!(host.collect(), [(0, 5 + REPLY), (1, 6 + REPLY)]);
        host.still_works();
    });
}

#[test]
fn two_cell_ring_wraps_under_concurrent_use() {
    in_every_interleaving(Some(3), || {
        let host = Host::new(2, 2);
        let submitter = |slot, argument| move |host: &Host| host.submit(slot, argument);
        let mut walker = Walker::default();
        host.submit(0, 5);
        assert_eq!(host.work(&mut walker, FIRST), Some(5));
        host.collect();
        let (first, second) = (spawn(&host, submitter(0, 6)), spawn(&host, submitter(1, 7)));
        let mut ran: Vec<u64> = (0..2).filter_map(|_| host.work(&mut walker, FIRST)).collect();
        end(first);
        end(second);
        ran.extend(host.work_off(LAST));
        ran.sort_unstable();
        assert_eq!(ran, [6, 7]);
        host.collect();
        host.still_works();
    });
}

/// A completion bitmap of two words, each covering two pass slots. In each word, the first slot's
/// bit may be left over from an earlier pass.
struct TwoWords {
    words: [Word; 2],
    done: [[Word; 2]; 2],
}

impl CompletionBitmap for TwoWords {
    type Word = Word;

    fn word(&self, index: usize) -> &Word {
        &self.words[index]
    }

    fn doubtful(&self, _: usize) -> u64 {
        1
    }

    fn is_done(&self, index: usize, bit: u32) -> bool {
        self.done[index][bit as usize].load(Ordering::Acquire) == 1
    }
}

#[test]
fn client_sees_replies_of_one_worker_in_order() {
    let slots = [(0, 0), (0, 1), (1, 0), (1, 1)];
    let pairs = slots.into_iter().flat_map(|first| slots.map(|second| [first, second]));
    for (replies, stale) in pairs.filter(|[a, b]| a != b).flat_map(|pair| [(pair, 0), (pair, 1)]) {
        in_every_interleaving(Some(3), move || {
            let (words, done) =
                ([stale; 2].map(Word::new), [[0; 2]; 2].map(|it| it.map(Word::new)));
            let completions = Rc::new(TwoWords { words, done });
            let theirs = Rc::clone(&completions);
            let worker = thread::spawn(move || {
                for (index, bit) in replies {
                    theirs.done[index][bit].store(1, Ordering::Release);
                    theirs.words[index].fetch_or(1 << bit, SeqCst);
                }
            });
            let mut found = [0; 2];
            let mut poll = || {
                take_announced(&*completions, &mut found);
                replies.map(|(index, bit)| found[index] >> bit & 1 == 1)
            };
            assert_ne!(poll(), [false, true], "{replies:?}");
            end(worker);
            assert_eq!(poll(), [true, true], "{replies:?}");
        });
    }
}
