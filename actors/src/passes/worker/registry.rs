//! The registry of closures that this process's workers can run.
//!
//! No lock is held while a closure runs, so a closure may use the registry to call or register
//! another one.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use meshwork_protocol::job::trace::TraceContext;
use meshwork_protocol::passes::ring::SlotClaim;
use meshwork_protocol::passes::{ClosureId, PassId};

use crate::passes::memory::bytes::ReplyWriter;
use crate::passes::memory::ring::PassRing;

/// The arguments and context that a closure receives for one pass.
#[derive(Clone, Copy, Debug)]
pub struct PassCall<'a> {
    /// The arguments, borrowed from shared memory. If the closure forks a child process, the child
    /// cannot read them, because it does not inherit the shared memory.
    pub args: &'a [u8],
    /// The id of the pass.
    pub pass: PassId,
    /// The attempt number, counted from 0. A higher number means that a worker died during an
    /// earlier attempt.
    pub attempt: u8,
    /// A token that is unique to this attempt and increases with each attempt of the pass. Use it
    /// to reject writes from stale attempts.
    pub fencing_token: u64,
    /// The registry that contains the closure.
    pub registry: &'a PassRegistry,
    /// An opaque reference to the pass's slot. The field is public only so that you can build a
    /// copy of a `PassCall` that has different `args`.
    pub place: PassPlace<'a>,
}

/// An opaque reference to the shared-memory slot of a running pass.
#[derive(Clone, Copy)]
pub struct PassPlace<'a> {
    pub(super) ring: &'a PassRing,
    pub(super) claim: SlotClaim,
}

impl fmt::Debug for PassPlace<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.claim.fmt(f)
    }
}

impl PassCall<'_> {
    /// Reports that the closure has completed `done` of `total` steps.
    ///
    /// Use 0 for `total` if it is unknown. `note` describes the current step and is truncated to
    /// 256 bytes. The submitter and `meshwork passes` can see the report while the pass runs.
    ///
    /// This method neither blocks nor allocates. Each report overwrites the previous one, and a
    /// report that is still unread when the pass finishes is lost. In a forked child, this method
    /// does nothing.
    pub fn progress(&self, done: u64, total: u64, note: impl AsRef<str>) {
        let PassPlace { ring, claim } = self.place;
        if ring.is_here() {
            ring.report(claim, done, total, note.as_ref());
        }
    }

    /// Returns the trace context that the pass was submitted with, if any. Returns `None` in a
    /// forked child.
    pub fn trace_context(&self) -> Option<TraceContext> {
        let PassPlace { ring, claim } = self.place;
        ring.is_here().then(|| ring.trace(claim.slot))?
    }
}

/// A writer that lets a closure write its result directly into shared memory.
#[derive(Debug)]
pub struct PassReply<'w, 'r>(pub(in crate::passes) &'w mut ReplyWriter<'r>);

impl PassReply<'_, '_> {
    /// Appends bytes to the result.
    ///
    /// A result that exceeds the payload size is never truncated. The pass completes with `TooLong`
    /// instead.
    #[inline]
    pub fn write(&mut self, bytes: &[u8]) {
        self.0.write(bytes);
    }
}

/// A type-erased pass closure. It reads the call, and either writes a result or returns an error
/// message.
pub type Closure =
    dyn Fn(&PassCall<'_>, &mut PassReply<'_, '_>) -> Result<(), String> + Send + Sync;

/// A pass closure together with its name.
#[derive(Clone)]
pub struct Registered {
    /// The closure's name, or the empty string if it was registered by id.
    pub name: Arc<str>,
    /// The function that runs a pass.
    pub run: Arc<Closure>,
}

impl fmt::Debug for Registered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Registered({:?})", self.name)
    }
}

/// The error returned when a closure cannot be registered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// A registered closure already has this id. Ids are hashes of names, so this happens if two
    /// closures have the same name, or if their names hash to the same value.
    #[error(
        "closure {id} ({name:?}) has the same id as the registered closure {by:?}; unregister that closure, or choose another name"
    )]
    Taken {
        /// The id that is already in use.
        id: ClosureId,
        /// The name of the closure that was being registered.
        name: String,
        /// The name of the closure that already has the id.
        by: String,
    },
}

/// The set of closures that this process's workers can run.
///
/// Clones refer to the same registry. Closures can be added and removed while workers are running.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::passes::worker::registry::PassRegistry;
/// let registry = PassRegistry::new();
/// registry.register("reverse", |call| {
///     Ok::<_, String>(call.args.iter().rev().copied().collect::<Vec<u8>>())
/// })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Default)]
pub struct PassRegistry(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// Each worker copies this into its own table after a change, so running a pass takes no lock.
    closures: RwLock<HashMap<ClosureId, Registered>>,
    version: AtomicU64,
    watchers: Mutex<Vec<ChangeCallback>>,
}

impl Shared {
    fn read(&self) -> RwLockReadGuard<'_, HashMap<ClosureId, Registered>> {
        self.closures.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, HashMap<ClosureId, Registered>> {
        self.closures.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A callback that is called on every change, until it returns `false`.
type ChangeCallback = Box<dyn Fn() -> bool + Send>;

impl fmt::Debug for PassRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PassRegistry({} closures)", self.0.read().len())
    }
}

impl PassRegistry {
    /// Creates an empty registry.
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers a closure under `name`, and returns the id derived from that name.
    ///
    /// The closure receives the call, and returns the bytes of its result or an error.
    ///
    /// # Errors
    ///
    /// Returns [`RegisterError::Taken`] if the id is in use. The existing closure stays registered.
    pub fn register<F, R, E>(&self, name: &str, closure: F) -> Result<ClosureId, RegisterError>
    where
        F: Fn(&PassCall<'_>) -> Result<R, E> + Send + Sync + 'static,
        R: AsRef<[u8]>,
        E: fmt::Display,
    {
        let id = ClosureId::of_name(name);
        self.insert(id, name, returning(closure))?;
        Ok(id)
    }

    /// Registers an unnamed closure under an id of the caller's choice.
    ///
    /// # Errors
    ///
    /// Returns [`RegisterError::Taken`] if the id is in use.
    pub fn register_id<F, R, E>(&self, id: ClosureId, closure: F) -> Result<(), RegisterError>
    where
        F: Fn(&PassCall<'_>) -> Result<R, E> + Send + Sync + 'static,
        R: AsRef<[u8]>,
        E: fmt::Display,
    {
        self.insert(id, "", returning(closure))
    }

    /// Registers a closure that writes its result directly into shared memory, which avoids a copy.
    ///
    /// # Errors
    ///
    /// Returns [`RegisterError::Taken`] if the id derived from `name` is in use.
    pub fn register_writing<F, E>(&self, name: &str, closure: F) -> Result<ClosureId, RegisterError>
    where
        F: Fn(&PassCall<'_>, &mut PassReply<'_, '_>) -> Result<(), E> + Send + Sync + 'static,
        E: fmt::Display,
    {
        let id = ClosureId::of_name(name);
        let run = move |call: &PassCall<'_>, reply: &mut PassReply<'_, '_>| {
            closure(call, reply).map_err(|error| error.to_string())
        };
        self.insert(id, name, Arc::new(run))?;
        Ok(id)
    }

    /// Registers a type-erased closure under the given id and name.
    ///
    /// # Errors
    ///
    /// Returns [`RegisterError::Taken`] if the id is in use.
    pub fn insert(
        &self,
        id: ClosureId,
        name: &str,
        run: Arc<Closure>,
    ) -> Result<(), RegisterError> {
        let mut closures = self.0.write();
        match closures.entry(id) {
            Entry::Occupied(taken) => {
                let (name, by) = (name.to_owned(), taken.get().name.to_string());
                return Err(RegisterError::Taken { id, name, by });
            }
            Entry::Vacant(free) => {
                free.insert(Registered { name: name.into(), run });
            }
        }
        drop(closures);
        self.changed();
        Ok(())
    }

    /// Removes a closure, so that this process's workers stop taking its passes. Returns `true` if
    /// it was registered.
    pub fn unregister(&self, id: ClosureId) -> bool {
        let was = self.0.write().remove(&id).is_some();
        if was {
            self.changed();
        }
        was
    }

    fn changed(&self) {
        self.0.version.fetch_add(1, Ordering::Release);
        let mut watchers = self.0.watchers.lock().unwrap_or_else(PoisonError::into_inner);
        watchers.retain(|watcher| watcher());
    }

    /// Returns the closure registered under `id`, if any.
    pub fn find(&self, id: ClosureId) -> Option<Registered> {
        self.0.read().get(&id).cloned()
    }

    /// Returns all registered closures with their ids, in no particular order.
    pub fn all(&self) -> Vec<(ClosureId, Registered)> {
        self.0.read().iter().map(|(id, closure)| (*id, closure.clone())).collect()
    }

    /// Returns a number that increases whenever a closure is added or removed.
    #[inline(always)]
    pub fn version(&self) -> u64 {
        self.0.version.load(Ordering::Acquire)
    }

    /// Calls `watcher` at every change, for as long as it returns true.
    pub(in crate::passes) fn watch(&self, watcher: impl Fn() -> bool + Send + 'static) {
        let mut watchers = self.0.watchers.lock().unwrap_or_else(PoisonError::into_inner);
        watchers.push(Box::new(watcher));
    }
}

fn returning<F, R, E>(closure: F) -> Arc<Closure>
where
    F: Fn(&PassCall<'_>) -> Result<R, E> + Send + Sync + 'static,
    R: AsRef<[u8]>,
    E: fmt::Display,
{
    Arc::new(move |call, reply| {
        let result = closure(call).map_err(|error| error.to_string())?;
        reply.write(result.as_ref());
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn echo(call: &PassCall<'_>) -> Result<Vec<u8>, String> {
        Ok(call.args.to_vec())
    }

    #[test]
    fn closure_is_found_by_name_and_by_id() {
        let registry = PassRegistry::new();
        let id = registry.register("echo", echo).unwrap();
        registry.register_id(ClosureId(0x1234), echo).unwrap();
        assert_eq!(id, ClosureId::of_name("echo"));
        assert_eq!(&*registry.find(id).unwrap().name, "echo");
        assert!(registry.find(ClosureId(0x1234)).is_some());
        assert!(registry.find(ClosureId(1)).is_none());
        assert_eq!(registry.version(), 2);
    }

    #[test]
    fn duplicate_id_error_names_both_closures() {
        let registry = PassRegistry::new();
        registry.register("echo", echo).unwrap();
        let error = registry.register("echo", echo).unwrap_err().to_string();
        let text = "has the same id as the registered closure \"echo\"; unregister that closure, or choose another name";
        assert!(error.ends_with(text), "{error}");
        assert!(registry.unregister(ClosureId::of_name("echo")));
        assert!(!registry.unregister(ClosureId::of_name("echo")));
        registry.register("echo", echo).unwrap();
    }
}
