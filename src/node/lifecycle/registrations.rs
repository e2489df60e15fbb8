//! Collects the handlers that were registered with the builder, and validates them at startup.

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use meshwork_actors::durable::turn_runner::Codecs;
use meshwork_actors::jobs::runner::{HandlerRunner, Handlers};
use meshwork_actors::request::enqueue::Job;
use meshwork_protocol::dispatch::bounds::CHUNK_JOBS_MAX;
use meshwork_protocol::dispatch::executor::ChunkRule;
use meshwork_protocol::dispatch::placement::{KnownHandlers, RunsAt};
use meshwork_protocol::durable::Codec;
use meshwork_protocol::fair::Limits;
use meshwork_protocol::id::{HandlerName, QueueName};
use meshwork_protocol::job::handlers::HandlerSet;
#[cfg(feature = "postgres-no-provider")]
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::store::jobs::defaults::HandlerDefaults;
use meshwork_protocol::store::jobs::failures::failed_handler;

use crate::flows::context::FLOW;
use crate::flows::engine::attempt;
use crate::handlers::context::DataType;
use crate::handlers::late::Awaiting;
use crate::handlers::middleware::{Layer, Wrapped};
use crate::node::lifecycle::error::StartError;

/// The maximum time that a batch handler may wait for a chunk to fill. It is bounded because the
/// waiting jobs are claimed, and cannot be stolen.
const CHUNK_WAIT_MAX: Duration = Duration::from_secs(60);

pub(crate) struct HandlerRegistration {
    pub(crate) name: String,
    pub(crate) queue: &'static str,
    pub(crate) runner: Arc<dyn HandlerRunner>,
    pub(crate) max_attempts: u32,
    pub(crate) limits: Limits,
    pub(crate) needs: Vec<DataType>,
}

/// Marks a batch handler or a durable actor's handler. Unlike ordinary jobs, their jobs do not take
/// one slot each.
pub(crate) enum HandlerGroup {
    Chunks(ChunkRule),
    /// The jobs are messages to the actors with this name and type.
    Actor(&'static str, DataType, Arc<dyn Codec>),
}

/// The validated handlers of a node, with their options.
pub(crate) struct RegisteredHandlers {
    pub(crate) handlers: Arc<Handlers>,
    /// The handlers that run on this node. Empty if the node has no slots.
    pub(crate) here: HandlerSet,
    /// All registered handlers, even if the node has no slots.
    pub(crate) all: HandlerSet,
    pub(crate) known: KnownHandlers,
    /// The limits of the handlers that have any.
    pub(crate) limits: BTreeMap<HandlerName, Limits>,
    pub(crate) chunks: BTreeMap<HandlerName, ChunkRule>,
    /// The name of the actor type that handles each message.
    pub(crate) types: IndexMap<HandlerName, Arc<str>>,
    pub(crate) codecs: Arc<Codecs>,
}

/// The handlers and middleware given to the builder, not yet validated.
#[derive(Default)]
pub(crate) struct Registrations {
    pub(crate) here: Vec<HandlerRegistration>,
    /// The names of the handlers that only other nodes run.
    pub(crate) elsewhere: BTreeSet<String>,
    /// The types of the shared values that `Mesh::provide` supplies after startup.
    pub(crate) later: BTreeSet<TypeId>,
    /// The middleware, outermost first.
    pub(crate) layers: Vec<Layer>,
    /// The batch handlers and the messages of actors.
    groups: IndexMap<String, HandlerGroup>,
    /// The job types that the builder was given, each with its `Job::NAME`.
    job_types: Vec<(&'static str, DataType)>,
}

impl Registrations {
    /// Returns the handlers that take a `PgTransaction`.
    #[cfg(feature = "postgres-no-provider")]
    pub(crate) fn transactional(&self) -> BTreeSet<HandlerName> {
        let handlers = self
            .here
            .iter()
            .filter(|it| it.needs.contains(&crate::handlers::context::TRANSACTIONS));
        handlers.filter_map(|it| HandlerName::new(&it.name).ok()).collect_ordered()
    }

    /// Records that `J::NAME` means the type `J` on this node.
    pub(crate) fn add_type<J: Job>(&mut self) {
        self.job_types.push((J::NAME, DataType::of::<J>()));
    }

    /// Checks that no two job types have the same name.
    fn check_types(&self) -> Result<(), StartError> {
        let mut by_name = HashMap::new();
        for (name, of) in &self.job_types {
            if let Some(other) = by_name.insert(name, of).filter(|other| other.id != of.id) {
                let problem = format!(
                    "the types {} and {} both have this name, so one handler would get the jobs of \
                     both; give one of them another Job::NAME",
                    other.name, of.name
                );
                return Err(StartError::Registration { name: (*name).into(), problem });
            }
        }
        Ok(())
    }

    /// Returns the names of the handlers that have a failure handler, here or elsewhere.
    fn with_failure_handlers(&self) -> Result<HashSet<String>, StartError> {
        let names = || self.here.iter().map(|it| &it.name).chain(&self.elsewhere);
        let mut handlers = HashSet::new();
        for (name, failed) in names().filter_map(|name| Some((name, failed_handler(name)?))) {
            let problem = if matches!(self.groups.get(failed), Some(HandlerGroup::Actor(..))) {
                "a message to an actor cannot have a failure handler; handle the error in its sender"
                    .into()
            } else if !names().any(|it| it == failed) {
                format!(
                    "this failure handler is for `{failed}`, which is not registered; register both on \
                     each node that runs either, with job_elsewhere for the one that the node does not run"
                )
            } else {
                handlers.insert(failed.to_owned());
                continue;
            };
            return Err(StartError::Registration { name: name.clone(), problem });
        }
        Ok(handlers)
    }

    pub(crate) fn add_grouped(&mut self, job: HandlerRegistration, group: HandlerGroup) {
        self.groups.insert_sorted(job.name.clone(), group);
        self.here.push(job);
    }

    /// Adds blocking handlers. They run on pool threads, so they cannot take a transaction.
    pub(crate) fn add_blocking(
        &mut self,
        blocking: impl Iterator<Item = HandlerRegistration>,
    ) -> Result<Vec<String>, StartError> {
        let mut names = Vec::new();
        for job in blocking {
            #[cfg(feature = "postgres-no-provider")]
            if job.needs.contains(&crate::handlers::context::TRANSACTIONS) {
                return Err(StartError::BlockingTransaction(job.name));
            }
            if job.needs.contains(&FLOW) {
                let problem = "a blocking handler cannot take a FlowContext; make it async, and register it with .job(..)";
                return Err(StartError::Registration { name: job.name, problem: problem.into() });
            }
            names.push(job.name.clone());
            self.here.push(job);
        }
        Ok(names)
    }

    /// Validates the registrations against the node's `slots` and shared `data`, and moves them out
    /// of `self`.
    pub(crate) fn register(
        &mut self,
        data: &HashMap<TypeId, Arc<dyn Any + Send + Sync>>,
        slots: usize,
    ) -> Result<RegisteredHandlers, StartError> {
        let with_failure_handlers = self.with_failure_handlers()?;
        let mut handlers = Handlers::new();
        let mut defaults = IndexMap::new();
        let mut limits = BTreeMap::new();
        let (mut chunks, mut types, mut codecs) = (BTreeMap::new(), IndexMap::new(), Codecs::new());
        for mut job in std::mem::take(&mut self.here) {
            let name = || job.name.clone();
            let handler = HandlerName::new(&job.name)
                .map_err(|error| StartError::HandlerName { name: name(), error })?;
            if let Some(group) = self.groups.get(&job.name) {
                check_group(&job, group, &self.groups)?;
                match group {
                    HandlerGroup::Chunks(rule) => _ = chunks.insert(handler.clone(), *rule),
                    HandlerGroup::Actor(name, _, codec) => {
                        types.insert(handler.clone(), Arc::from(*name));
                        codecs.insert(Arc::from(*name), codec.clone());
                    }
                }
            }
            let is_flow = job.needs.extract_if(.., |need| *need == FLOW).count() > 0;
            #[cfg(feature = "postgres-no-provider")]
            if is_flow && job.needs.contains(&crate::handlers::context::TRANSACTIONS) {
                let problem =
                    "a flow cannot take a PgTransaction; use FlowContext::step_in_transaction";
                return Err(StartError::Registration { name: name(), problem: problem.into() });
            }
            let outermost: Layer = Arc::new(move |runner, it| attempt::layer(runner, it, is_flow));
            for layer in self.layers.iter().rev().chain([&outermost]) {
                job.runner = Arc::new(Wrapped(job.runner, layer.clone()));
            }
            for missing in job.needs.iter().filter(|need| !data.contains_key(&need.id)) {
                if self.later.contains(&missing.id) {
                    job.runner = Arc::new(Awaiting {
                        runner: job.runner,
                        value: (missing.id, missing.name),
                    });
                    continue;
                }
                #[cfg(feature = "postgres-no-provider")]
                if *missing == crate::handlers::context::TRANSACTIONS {
                    return Err(StartError::NoTransactions(name()));
                }
                return Err(StartError::MissingData { handler: name(), missing: missing.name });
            }
            if job.max_attempts == 0 {
                return Err(StartError::NoAttempts(name()));
            }
            // Ignore an invalid queue name here. It makes each typed enqueue fail, but jobs
            // enqueued elsewhere can still run.
            let queue = QueueName::new(job.queue).ok().filter(|_| job.queue != QueueName::DEFAULT);
            let has_failure_handler = with_failure_handlers.contains(&job.name);
            let max_attempts = job.max_attempts;
            defaults.insert(
                handler.clone(),
                HandlerDefaults { queue, max_attempts, has_failure_handler },
            );
            let wrong = |error| StartError::HandlerLimits { name: name(), error };
            job.limits.check().map_err(wrong)?;
            if job.limits != Limits::default() {
                limits.insert(handler.clone(), job.limits);
            }
            if handlers.insert(handler, job.runner).is_some() {
                return Err(StartError::DuplicateHandler(job.name));
            }
        }
        self.check_types()?;
        let at = if slots > 0 { RunsAt::Here } else { RunsAt::Elsewhere };
        let mut known: KnownHandlers = handlers.keys().map(|name| (name.clone(), at)).collect();
        for name in std::mem::take(&mut self.elsewhere) {
            let handler = HandlerName::new(&*name)
                .map_err(|error| StartError::HandlerName { name: name.clone(), error })?;
            known.entry(handler).or_insert(RunsAt::Elsewhere);
        }
        let all = HandlerSet::new(handlers.keys().cloned())?.with_defaults(defaults);
        let here = if slots > 0 { all.clone() } else { HandlerSet::default() };
        Ok(RegisteredHandlers {
            handlers: Arc::new(handlers),
            here,
            all,
            known,
            limits,
            chunks,
            types,
            codecs: Arc::new(codecs),
        })
    }
}

fn check_group(
    job: &HandlerRegistration,
    group: &HandlerGroup,
    all: &IndexMap<String, HandlerGroup>,
) -> Result<(), StartError> {
    let namesake = |name: &str, of: &DataType| {
        all.values().find_map(|it| match it {
            HandlerGroup::Actor(same, other, _) if *same == name && other != of => Some(other.name),
            _ => None,
        })
    };
    let problem = match group {
        #[cfg(feature = "postgres-no-provider")]
        _ if job.needs.contains(&crate::handlers::context::TRANSACTIONS) => {
            "a batch handler cannot take a PgTransaction; use a connection of your own".into()
        }
        _ if job.needs.contains(&FLOW) => {
            "a batch handler cannot take a FlowContext; enqueue a job that takes one".into()
        }
        HandlerGroup::Chunks(it)
            if !(1..=CHUNK_JOBS_MAX).contains(&it.max_jobs) || it.max_wait > CHUNK_WAIT_MAX =>
        {
            format!("a chunk has 1 to {CHUNK_JOBS_MAX} jobs, and waits at most {CHUNK_WAIT_MAX:?}")
        }
        HandlerGroup::Actor(name, of, _) if let Some(other) = namesake(name, of) => format!(
            "the actors {} and {other} are both named {name:?}, so they would overwrite each other's \
             states; give one of them another DurableActor::NAME",
            of.name
        ),
        HandlerGroup::Actor(name, ..) if name.contains('/') || HandlerName::new(name).is_err() => {
            format!("its actor's name {name:?} must be 1 to 64 bytes of visible text without `/`")
        }
        _ => return Ok(()),
    };
    Err(StartError::Registration { name: job.name.clone(), problem })
}
