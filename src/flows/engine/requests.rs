//! Carries a handler's requests for steps to the engine, and their results back.

use std::any::Any;
use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};

use futures_util::future::LocalBoxFuture;
use indexmap::IndexMap;

use crate::flows::engine::state::flow;
use crate::handlers::context::JobContext;
use crate::handlers::error::JobError;
use crate::handlers::step_scope::refusal;

/// A type-erased result. It keeps the engine non-generic, so that the engine is compiled only once.
pub(crate) type AnyResult = Result<Box<dyn Any>, JobError>;

pub(crate) fn erase<T: 'static>(result: Result<T, JobError>) -> AnyResult {
    Ok(Box::new(result?))
}

pub(crate) fn restore<T: 'static>(result: AnyResult) -> Result<T, JobError> {
    Ok(*result?.downcast().expect("a result keeps its type"))
}

/// Determines what happens to an unfinished step if the handler drops it or calls `continue_with`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A step with a side effect. It stays stored if the handler drops it.
    Work,
    /// A sleep or a wait. It is withdrawn if it is dropped, or if the flow continues.
    Wait,
    /// The wait for the reply to a `call`. It is withdrawn if the handler drops it. Unlike other
    /// waits, it must finish before the flow's next run begins.
    Reply,
    /// The request from `continue_with`. It ends the run once no other step is left.
    Continue,
}

/// A step whose result the handler has not taken.
pub(crate) struct OpenStep {
    pub(crate) role: Role,
    pub(crate) waker: Option<Waker>,
    result: Option<AnyResult>,
}

pub(crate) struct Request {
    pub(crate) name: Arc<str>,
    pub(crate) role: Role,
    pub(crate) future: LocalBoxFuture<'static, AnyResult>,
}

/// The state that the engine shares with the futures in the handler.
#[derive(Default)]
pub(crate) struct Requests {
    pub(crate) open: IndexMap<Arc<str>, OpenStep>,
    /// The steps that the handler has requested in its current turn.
    pub(crate) new: Vec<Request>,
    /// The open steps that the handler has dropped in its current turn.
    pub(crate) dropped: Vec<(Arc<str>, Role)>,
    /// Whether the handler has called `continue_with`. From then on, the handler gets no result
    /// from a sleep or a wait.
    pub(crate) is_continuing: bool,
    /// The open steps that have a result, oldest result first.
    finished: Vec<Arc<str>>,
    /// The only step whose result the handler can take. If two were ready at once, `select!` would
    /// choose between them at random.
    offered: Option<Arc<str>>,
}

impl Requests {
    /// Keeps the result of an open step until the handler awaits it.
    pub(crate) fn finish(&mut self, name: Arc<str>, result: AnyResult) {
        if let Some(step) = self.open.get_mut(&name) {
            step.result = Some(result);
            self.finished.push(name);
        }
    }

    /// Makes the oldest awaited result available to the handler, and returns its step's waker. A
    /// result counts as awaited if its step was polled since the result was last offered.
    pub(crate) fn offer_next(&mut self) -> Option<Waker> {
        let Self { open, finished, offered, .. } = self;
        finished.retain(|name| open.contains_key(name));
        *offered = finished.iter().find(|name| open[*name].waker.is_some()).cloned();
        open.get_mut(offered.as_ref()?)?.waker.take()
    }
}

tokio::task_local! {
    /// The flow's requests. This is set only while the engine polls the handler, so it is absent
    /// inside a step or a spawned task.
    pub(crate) static REQUESTS: Rc<RefCell<Requests>>;
}

/// Reports a step as dropped, unless its result was taken.
struct DropGuard {
    requests: Rc<RefCell<Requests>>,
    name: Arc<str>,
}

impl Drop for DropGuard {
    fn drop(&mut self) {
        let step = self.requests.borrow_mut().open.swap_remove(&self.name);
        // Dropping the future of `continue_with` does not cancel that request, because the flow's
        // waits have already been withdrawn.
        if let Some(step) = step.filter(|it| it.role != Role::Continue) {
            self.requests.borrow_mut().dropped.push((self.name.clone(), step.role));
        }
    }
}

/// Returns a future that passes `request` to the engine when it is first polled. That poll never
/// returns the step's result, so a replay cannot depend on the order in which branches are polled.
pub(crate) fn submit(cx: JobContext, request: Request) -> LocalBoxFuture<'static, AnyResult> {
    Box::pin(async move {
        let (name, role) = (request.name.clone(), request.role);
        let Ok(requests) = REQUESTS.try_with(Rc::clone) else {
            let error = format!(
                "the step `{name}` is inside another step or a spawned task; use the FlowContext \
                 only in the handler's own future, and join steps to run them concurrently"
            );
            return Err(refusal(&cx, error));
        };
        if role == Role::Continue
            && std::mem::replace(&mut requests.borrow_mut().is_continuing, true)
        {
            return std::future::pending().await;
        }
        let asked = flow(&cx).journal.ask(&name);
        if let Err(error) = asked {
            return halt(refusal(&cx, error)).await;
        }
        if matches!(role, Role::Wait | Role::Reply) {
            flow(&cx).journal.branches.add_rival(&name);
        }
        requests
            .borrow_mut()
            .open
            .insert(name.clone(), OpenStep { role, waker: None, result: None });
        requests.borrow_mut().new.push(request);
        let guard = DropGuard { requests, name };
        poll_fn(|task| {
            let Requests { open, is_continuing, offered, .. } = &mut *guard.requests.borrow_mut();
            let step =
                open.get_mut(&guard.name).filter(|_| !(*is_continuing && role == Role::Wait));
            let Some(step) = step else { return Poll::Pending };
            let Some(result) = step.result.take_if(|_| offered.as_ref() == Some(&guard.name))
            else {
                step.waker = Some(task.waker().clone());
                return Poll::Pending;
            };
            open.swap_remove(&guard.name);
            Poll::Ready(result)
        })
        .await
    })
}

/// Stays pending, so that the handler cannot catch the [`refusal`]. The engine drops the handler
/// after its current turn. Outside the handler's own future, returns the error instead.
pub(crate) async fn halt<T>(refused: JobError) -> Result<T, JobError> {
    if REQUESTS.try_with(|_| ()).is_ok() { std::future::pending().await } else { Err(refused) }
}
