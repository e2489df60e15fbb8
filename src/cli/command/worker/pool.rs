//! Matches the attempts of one job kind with its idle workers, and publishes whether any worker is
//! ready.
//!
//! Attempts take and return workers on their own threads. A supervisor is woken only when its worker
//! needs it, because waking a thread costs about as much as a short job.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::mem::{self, ManuallyDrop};
use std::path::Path;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use actix_rt::time::timeout;
use tokio::sync::{Notify, watch};

use super::process::Worker;
use crate::cli::command::drain::CommandDrain;
use crate::cli::run_settings::RunSpec;
use crate::jobs::HandlerName;

/// A worker that an attempt has borrowed. Dropping the loan kills the worker.
pub(super) struct Loan<'a> {
    pub(super) worker: Box<Worker>,
    pub(super) receipt: Receipt<'a>,
}

/// Records what became of a borrowed worker. If it is dropped, so was the worker.
pub(super) struct Receipt<'a> {
    pool: &'a Pool,
    index: u16,
}

/// Why a worker is no longer lent to attempts.
pub(super) enum Withdrawal {
    /// The worker is idle. Either it has written a line or exited, or its supervisor has recalled it.
    Idle(Box<Worker>),
    /// An attempt has killed the worker.
    Lost(Loss),
    /// The worker was dropped with its attempt.
    Dropped,
}

/// The place of one worker in its pool.
struct Place {
    state: PlaceState,
    /// Whether the worker has finished a job.
    has_worked: bool,
    is_recalled: bool,
    supervisor: Waker,
}

enum PlaceState {
    /// The supervisor or an attempt has the worker.
    Empty,
    Idle(Box<Worker>),
    Withdrawn(Withdrawal),
}

/// The end of a worker that must be replaced.
pub(super) struct Loss {
    pub(super) reason: String,
    /// Whether the worker has ever read a job. If not, it failed to start.
    pub(super) has_worked: bool,
}

/// The workers of one job kind.
pub(super) struct Pool {
    pub(super) run: RunSpec,
    pub(super) size: u16,
    pub(super) drain: Arc<CommandDrain>,
    /// The node's file of payload keys.
    pub(super) key_file: Option<Arc<Path>>,
    places: Vec<Mutex<Place>>,
    /// Notified when a worker becomes idle.
    freed: Notify,
    /// The number of workers that are idle or busy. It changes only while `unready` is locked.
    ready: AtomicU16,
    /// The node's job kinds that have no ready worker.
    unready: watch::Sender<BTreeSet<HandlerName>>,
}

/// Counts a worker as ready until it is dropped.
pub(super) struct Readiness<'a>(&'a Pool);

impl Pool {
    pub(super) fn new(
        run: RunSpec,
        size: u16,
        unready: watch::Sender<BTreeSet<HandlerName>>,
        drain: Arc<CommandDrain>,
        key_file: Option<Arc<Path>>,
    ) -> Self {
        unready.send_modify(|kinds| _ = kinds.insert(run.kind.clone()));
        Self {
            run,
            size,
            drain,
            key_file,
            places: (0..size).map(|_| Place::new().into()).collect(),
            freed: Notify::new(),
            ready: 0.into(),
            unready,
        }
    }

    /// Waits for an idle worker. Returns `None` once no worker has been ready for `patience`.
    pub(super) async fn borrow(&self, patience: Duration) -> Option<Loan<'_>> {
        let borrowed = async {
            loop {
                let freed = self.freed.notified();
                if let Some(loan) = (0..self.size).find_map(|index| self.lend(index)) {
                    return loan;
                }
                freed.await;
            }
        };
        tokio::select! {
            biased;
            loan = borrowed => Some(loan),
            () = self.unready_for(patience) => None,
        }
    }

    async fn unready_for(&self, period: Duration) {
        let (mut unready, kind) = (self.unready.subscribe(), &self.run.kind);
        loop {
            _ = unready.wait_for(|kinds| kinds.contains(kind)).await;
            if timeout(period, unready.wait_for(|kinds| !kinds.contains(kind))).await.is_err() {
                return;
            }
        }
    }

    fn place(&self, index: u16) -> MutexGuard<'_, Place> {
        self.places[usize::from(index)].lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lend(&self, index: u16) -> Option<Loan<'_>> {
        let worker = self.place(index).take_idle()?;
        Some(Loan { worker, receipt: Receipt { pool: self, index } })
    }

    /// Offers a new worker to attempts.
    pub(super) fn add(&self, index: u16, worker: Box<Worker>) {
        *self.place(index) = Place { state: PlaceState::Idle(worker), ..Place::new() };
        self.freed.notify_waiters();
    }

    /// Withdraws the worker as soon as it is idle.
    pub(super) fn recall(&self, index: u16) {
        self.place(index).is_recalled = true;
    }

    /// Waits until the worker is withdrawn. Also returns whether it has finished a job. This is cancel
    /// safe.
    pub(super) async fn withdrawn(&self, index: u16) -> (Withdrawal, bool) {
        poll_fn(|cx| {
            let mut place = self.place(index);
            place.supervisor.clone_from(cx.waker());
            if let Some(worker) = place.take_idle() {
                place.put(worker);
            }
            match mem::replace(&mut place.state, PlaceState::Empty) {
                PlaceState::Withdrawn(withdrawal) => Poll::Ready((withdrawal, place.has_worked)),
                state => {
                    place.state = state;
                    Poll::Pending
                }
            }
        })
        .await
    }

    pub(super) fn count_as_ready(&self) -> Readiness<'_> {
        self.unready.send_if_modified(|kinds| {
            self.ready.fetch_add(1, Ordering::Relaxed);
            kinds.remove(&self.run.kind)
        });
        Readiness(self)
    }
}

impl Place {
    fn new() -> Self {
        let supervisor = Waker::noop().clone();
        Self { state: PlaceState::Empty, has_worked: false, is_recalled: false, supervisor }
    }

    fn take_idle(&mut self) -> Option<Box<Worker>> {
        match mem::replace(&mut self.state, PlaceState::Empty) {
            PlaceState::Idle(worker) => Some(worker),
            state => {
                self.state = state;
                None
            }
        }
    }

    /// Stores an idle worker, whose next event then wakes the supervisor.
    fn put(&mut self, mut worker: Box<Worker>) {
        if self.is_recalled || worker.has_event(&mut Context::from_waker(&self.supervisor)) {
            self.withdraw(Withdrawal::Idle(worker));
        } else {
            self.state = PlaceState::Idle(worker);
        }
    }

    fn withdraw(&mut self, withdrawal: Withdrawal) {
        self.state = PlaceState::Withdrawn(withdrawal);
        self.supervisor.wake_by_ref();
    }
}

impl Receipt<'_> {
    /// Returns a worker that has finished its job.
    pub(super) fn give_back(self, worker: Box<Worker>) {
        let Self { pool, index } = *ManuallyDrop::new(self);
        let mut place = pool.place(index);
        place.has_worked = true;
        place.put(worker);
        drop(place);
        pool.freed.notify_waiters();
    }

    /// Reports that the attempt has killed the worker.
    pub(super) fn report_loss(self, loss: Loss) {
        let Self { pool, index } = *ManuallyDrop::new(self);
        pool.place(index).withdraw(Withdrawal::Lost(loss));
    }
}

impl Drop for Receipt<'_> {
    fn drop(&mut self) {
        self.pool.place(self.index).withdraw(Withdrawal::Dropped);
    }
}

impl Drop for Readiness<'_> {
    fn drop(&mut self) {
        let Self(Pool { unready, ready, run, .. }) = self;
        unready.send_if_modified(|kinds| {
            ready.fetch_sub(1, Ordering::Relaxed) == 1 && kinds.insert(run.kind.clone())
        });
    }
}
