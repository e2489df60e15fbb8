//! Tells the values that a user has named in a request from those that it was given, and passes a
//! job's values on to the jobs that its handler enqueues.

use meshwork_protocol::id::Tenant;
use meshwork_protocol::job::JobSpec;
use meshwork_protocol::job::metadata::Metadata;

use super::enqueue::{EnqueueError, UntypedEnqueue};
use super::given::GivenId;

impl UntypedEnqueue {
    /// Returns the tenant, if the user has named it.
    #[doc(hidden)]
    pub fn named_tenant(&self) -> Option<&Tenant> {
        Some(&self.tenant).filter(|it| self.given.tenant.as_ref() != Some(it))
    }

    /// Returns `true` if the id is random, so that building the request again gives another job.
    #[doc(hidden)]
    pub fn has_random_id(&self) -> bool {
        self.given.id == GivenId::Generated(self.id)
    }

    /// Returns `true` if the user has chosen the id.
    #[doc(hidden)]
    pub fn has_chosen_id(&self) -> bool {
        ![GivenId::Generated(self.id), GivenId::Derived(self.id)].contains(&self.given.id)
    }

    /// Takes the tenant, priority, trace context and metadata of `parent`, the job whose handler
    /// enqueues this one. Values that the user has named are kept.
    ///
    /// # Errors
    /// Fails if the metadata of both jobs together is too large.
    #[doc(hidden)]
    pub fn descend_from(&mut self, parent: &JobSpec) -> Result<(), EnqueueError> {
        if self.named_tenant().is_none() {
            (self.tenant, self.given.tenant) = (parent.tenant.clone(), Some(parent.tenant.clone()));
        }
        if self.given.priority == Some(self.priority) {
            (self.priority, self.given.priority) = (parent.priority, Some(parent.priority));
        }
        self.trace = self.trace.take().or_else(|| parent.terms.trace.clone());
        self.metadata = match (&parent.terms.metadata, self.metadata.take()) {
            (Some(inherited), Some(own)) => {
                Some(Metadata::new(inherited.iter().chain(own.iter()))?)
            }
            (inherited, own) => own.or_else(|| inherited.clone()),
        };
        Ok(())
    }
}
