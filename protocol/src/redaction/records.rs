//! States which fields of each record hold users' data.

use std::sync::Arc;

use super::redactor::{Redact, Redactor};
use super::rules::DataKind;
use crate::durable::inspect::{
    ActorDetails, ActorMailbox, ActorPage, ActorSummary, ActorTimer, SingletonStatus,
};
use crate::job::progress::Progress;
use crate::overview::{Attention, NodeOverview, Overview};
use crate::store::inspect::waits::WaitReason;
use crate::store::{
    AttemptError, ErrorGroup, ErrorGroups, FoundJob, JobDetails, JobSummary, SearchPage,
};

/// Implements [`Redact`] for a struct, all of whose fields must be named.
///
/// The `public` fields are sent as they are. Each other field is passed to the named method of
/// [`Redactor`], in the order listed. The method's extra arguments can refer to the public and
/// `nested` fields.
///
/// # Examples
///
/// ```
/// use meshwork_protocol::classify;
/// use meshwork_protocol::redaction::DataKind;
///
/// struct Run {
///     handler: String,
///     result: std::sync::Arc<str>,
/// }
///
/// classify! { Run:
///     public(handler),
///     result => json(handler.as_str(), DataKind::Result),
/// }
/// ```
#[macro_export]
macro_rules! classify {
    ($record:ty: public($($public:ident),* $(,)?) $(, $field:ident => $method:ident($($argument:expr),*))* $(,)?) => {
        impl $crate::redaction::Redact for $record {
            fn redact(&mut self, _redactor: &mut $crate::redaction::Redactor<'_>) {
                let Self { $($public,)* $($field,)* } = self;
                $(let _ = $public;)*
                $(_redactor.$method($field $(, $argument)*);)*
            }
        }
    };
}

impl<T: Redact> Redact for Option<T> {
    fn redact(&mut self, redactor: &mut Redactor<'_>) {
        if let Some(record) = self {
            record.redact(redactor);
        }
    }
}

impl<T: Redact> Redact for Vec<T> {
    fn redact(&mut self, redactor: &mut Redactor<'_>) {
        for record in self {
            record.redact(redactor);
        }
    }
}

impl<T: Redact + Clone> Redact for Arc<T> {
    fn redact(&mut self, redactor: &mut Redactor<'_>) {
        Self::make_mut(self).redact(redactor);
    }
}

impl Redact for WaitReason {
    fn redact(&mut self, redactor: &mut Redactor<'_>) {
        match self {
            Self::Snooze { reason, is_for_event: _ } => redactor.error(reason),
            Self::UnreadableState { error } => redactor.error(error),
            Self::Prerequisite { job: _ }
            | Self::SerialKey { job: _ }
            | Self::Debounce { job: _ }
            | Self::PausedQueue { queue: _ }
            | Self::Pause { scope: _, name: _ }
            | Self::Handler { handler: _ }
            | Self::UnservedQueue { queue: _ }
            | Self::Limit { scope: _, name: _ }
            | Self::Node { node: _, obstacle: _ } => {}
        }
    }
}

classify! { JobSummary:
    public(
        id, handler, tenant, key, priority, state, attempts, max_attempts, accepted_ms, due_in,
        finished_ms, owner,
    ),
    error => error(),
}

classify! { JobDetails:
    public(origin, affinity, charges, replaced_by, tick_ms, run, version),
    summary => nested(),
    progress => nested(),
    errors => nested(),
    options => options(summary.handler.as_str()),
    arguments => json(summary.handler.as_str(), DataKind::Arguments),
    result => json(summary.handler.as_str(), DataKind::Result),
}

classify! { AttemptError: public(at_ms, attempt, node), error => error() }

classify! { Progress: public(done, total), note => error() }

classify! { FoundJob:
    public(
        id, queue, handler, tenant, key, priority, state, status, halted, attempts, max_attempts,
        failed_try, accepted_ms, due_ms, finished_ms, node,
    ),
    error => error(),
    waiting => error(),
    waits_for => nested(),
    progress => nested(),
    arguments_preview => preview(handler.as_str()),
    options => options(handler.as_str()),
}

classify! { SearchPage: public(next, cut_short), jobs => nested() }

// `search` can be public, because a query under redaction builds it from only the unredacted part
// of the error.
classify! { ErrorGroup:
    public(handler, search, count, example, last_ms),
    error => error(),
    example_error => error(),
}

classify! { ErrorGroups: public(scanned, cut_short), groups => nested() }

classify! { ActorTimer: public(name, job, handler, due_ms, every_ms) }

classify! { ActorSummary:
    public(tenant, name, key, version, format, bytes, shelved_fields, messages),
    live_timers => nested(),
    first_message => nested(),
}

classify! { ActorDetails:
    public(timers),
    summary => nested(),
    state => raw(summary.name.as_str(), DataKind::ActorState),
}

classify! { ActorMailbox: public(), actor => nested(), messages => nested() }

classify! { ActorPage: public(next), actors => nested() }

classify! { SingletonStatus:
    public(name, node, started_ms, restarts, revision, crashes, halted_until_ms, failures),
    error => error(),
}

classify! { Attention:
    public(kind, severity, queue, handler, node, schedule, tenant, limit, actor, job, since_ms, remedy, runbook),
    message => error(),
    title => error(),
    error => error(),
}

classify! { NodeOverview:
    public(
        links, unlinked, node, state, version, slots, running, succeeded_per_s, failed_per_s, quarantined,
        reported_ms, drain_limit_ms,
    ),
    last_error => error(),
}

classify! { Overview:
    public(
        link_advice, now_ms, counted_ms, served_by, queues, queues_omitted, totals, unreadable_actors, store,
        labels, backlog,
    ),
    attention => nested(),
    nodes => nested(),
}
