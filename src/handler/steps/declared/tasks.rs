//! The futures of a flow's running steps.
//!
//! Unlike `FuturesUnordered`, this set lets its owner act between any two polls, and remove a future.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::LocalBoxFuture;
use futures_util::task::AtomicWaker;

use super::requests::AnyResult;

#[derive(Default)]
struct Woken {
    names: Mutex<Vec<Arc<str>>>,
    owner: AtomicWaker,
}

struct TaskWaker {
    name: Arc<str>,
    is_queued: AtomicBool,
    woken: Arc<Woken>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::SeqCst) {
            self.woken.names.lock().unwrap_or_else(PoisonError::into_inner).push(self.name.clone());
            self.woken.owner.wake();
        }
    }
}

#[derive(Default)]
pub(super) struct Tasks {
    all: HashMap<Arc<str>, (LocalBoxFuture<'static, AnyResult>, Arc<TaskWaker>)>,
    woken: Arc<Woken>,
    /// The tasks that the current round has yet to poll.
    round: VecDeque<Arc<str>>,
}

impl Tasks {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.all.contains_key(name)
    }

    pub(super) fn names(&self) -> Vec<Arc<str>> {
        self.all.keys().cloned().collect()
    }

    /// Adds a task to the set and to the current round.
    pub(super) fn insert(&mut self, name: Arc<str>, future: LocalBoxFuture<'static, AnyResult>) {
        let waker =
            TaskWaker { name: name.clone(), is_queued: true.into(), woken: self.woken.clone() };
        self.all.insert(name.clone(), (future, waker.into()));
        self.round.push_back(name);
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.all.remove(name);
    }

    /// Begins a round of polling, which covers the tasks that have been woken so far. If a task is
    /// woken later, `owner` is woken too.
    pub(super) fn begin_round(&mut self, owner: &Waker) {
        self.woken.owner.register(owner);
        self.round
            .extend(self.woken.names.lock().unwrap_or_else(PoisonError::into_inner).drain(..));
    }

    /// Polls the next task of the round, and removes it if it has finished.
    pub(super) fn poll_next(&mut self) -> Option<(Arc<str>, Poll<AnyResult>)> {
        loop {
            let name = self.round.pop_front()?;
            let Some((future, waker)) = self.all.get_mut(&name) else { continue };
            waker.is_queued.store(false, Ordering::SeqCst);
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker.clone().into()));
            if polled.is_ready() {
                self.all.remove(&name);
            }
            return Some((name, polled));
        }
    }
}
