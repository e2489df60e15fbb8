//! The futures of a flow's running steps.
//!
//! Unlike `FuturesUnordered`, this set lets its owner act between any two polls, and remove a future.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::LocalBoxFuture;
use futures_util::task::AtomicWaker;
use indexmap::IndexMap;

use super::requests::AnyResult;

#[derive(Default)]
struct Woken {
    names: Mutex<Vec<Arc<str>>>,
    owner: AtomicWaker,
}

struct TaskWaker {
    name: Arc<str>,
    is_woken: AtomicBool,
    is_polled: AtomicBool,
    woken: Arc<Woken>,
}

impl TaskWaker {
    /// Polls the task. A wake-up during the poll takes effect afterwards, and only if the task is
    /// still pending. Otherwise each finished write would cost the flow a further poll, because a
    /// shared future also wakes the task that completes it.
    fn poll(self: &Arc<Self>, future: &mut LocalBoxFuture<'static, AnyResult>) -> Poll<AnyResult> {
        self.is_polled.store(true, Ordering::SeqCst);
        self.is_woken.store(false, Ordering::SeqCst);
        let polled = future.as_mut().poll(&mut Context::from_waker(&self.clone().into()));
        self.is_polled.store(false, Ordering::SeqCst);
        if polled.is_pending() && self.is_woken.load(Ordering::SeqCst) {
            self.queue();
        }
        polled
    }

    fn queue(&self) {
        self.woken.names.lock().unwrap_or_else(PoisonError::into_inner).push(self.name.clone());
        self.woken.owner.wake();
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_woken.swap(true, Ordering::SeqCst) && !self.is_polled.load(Ordering::SeqCst) {
            self.queue();
        }
    }
}

#[derive(Default)]
pub(super) struct Tasks {
    /// Sorted by name.
    all: IndexMap<Arc<str>, (LocalBoxFuture<'static, AnyResult>, Arc<TaskWaker>)>,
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
        let waker = TaskWaker {
            name: name.clone(),
            is_woken: true.into(),
            is_polled: false.into(),
            woken: self.woken.clone(),
        };
        self.all.insert_sorted(name.clone(), (future, waker.into()));
        self.round.push_back(name);
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.all.shift_remove(name);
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
            let polled = waker.poll(future);
            if polled.is_ready() {
                self.all.shift_remove(&name);
            }
            return Some((name, polled));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;
    use crate::flows::engine::flag_waker::FlagWaker;

    #[test]
    fn task_that_wakes_itself_wakes_the_owner_only_if_it_is_still_pending() {
        let (mut tasks, owner, mut polls) = (Tasks::default(), FlagWaker::new(), 0);
        let task = poll_fn(move |task| {
            task.waker().wake_by_ref();
            polls += 1;
            if polls < 3 { Poll::Pending } else { Poll::Ready(Ok(Box::new(()) as _)) }
        });
        tasks.insert("step".into(), Box::pin(task));
        for is_last in [false, false, true] {
            owner.reset();
            tasks.begin_round(&owner.clone().into());
            assert_eq!(tasks.poll_next().map(|(_, polled)| polled.is_ready()), Some(is_last));
            assert!(tasks.poll_next().is_none(), "a round polls each task once");
            assert_eq!(owner.is_woken(), !is_last);
        }
    }
}
