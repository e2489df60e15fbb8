//! A schedule as a node's code or settings declare it.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use meshwork_actors::request::enqueue::{Enqueue, EnqueueError, Job, UntypedEnqueue};
use meshwork_protocol::id::{HandlerName, Tenant};
use meshwork_protocol::schedule::{ScheduleDefinition, ScheduleSource};

use super::cron::Schedule;

/// Creates the job for a tick. The argument is the tick's time in milliseconds since the Unix
/// epoch.
pub(super) type MakeJob = Box<dyn Fn(u64) -> Result<UntypedEnqueue, EnqueueError> + Send>;

pub(crate) struct ScheduleDeclaration {
    pub(super) definition: ScheduleDefinition,
    /// The function that creates the job, or `None` if the definition contains the job.
    pub(super) make: Option<MakeJob>,
}

impl ScheduleDeclaration {
    pub(crate) fn in_code<J: Job>(
        name: String,
        schedule: &Schedule,
        make: impl Fn(SystemTime) -> Enqueue<J> + Send + 'static,
    ) -> Self {
        // Replace an invalid handler name with a placeholder. The job of each tick is then refused,
        // and that error is logged.
        let handler = HandlerName::new(J::NAME).or_else(|_| HandlerName::new("(invalid)"));
        let handler = handler.expect("the replacement is visible text");
        let make =
            move |ms| make(SystemTime::UNIX_EPOCH + Duration::from_millis(ms)).into_untyped();
        let definition =
            schedule.define(Tenant::default_tenant(), name, handler, ScheduleSource::Code, None);
        Self { definition, make: Some(Box::new(make)) }
    }

    #[cfg(feature = "settings")]
    pub(crate) fn in_settings(
        name: String,
        schedule: &Schedule,
        job: super::template::Template,
    ) -> Self {
        let definition = schedule.define(
            job.tenant,
            name,
            job.handler,
            ScheduleSource::Settings,
            Some(job.json),
        );
        Self { definition, make: None }
    }
}

/// Returns a name that several of the declarations have, if there is one.
pub(crate) fn duplicate_name(declarations: &[ScheduleDeclaration]) -> Option<&str> {
    let mut names = BTreeSet::new();
    declarations.iter().map(|it| it.definition.name.as_str()).find(|name| !names.insert(*name))
}
