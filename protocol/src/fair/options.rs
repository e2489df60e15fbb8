//! User-facing options for tenants and handlers: weights, concurrency limits, rate limits and load
//! shedding.

use std::collections::BTreeMap;
use std::time::Duration;

use super::bounds::TENANT_WEIGHT_MAX;
use crate::id::{HandlerName, QueueName, Tenant};

/// The maximum period of a per-node rate limit.
const RATE_PERIOD_MAX: Duration = Duration::from_secs(3_600);

/// A per-node limit on the rate at which jobs start, implemented as a token bucket.
///
/// The bucket holds [`Self::max`] tokens and refills at a constant rate. Each job that starts takes
/// one token. After an idle period, `max` jobs can therefore start at once, and another `max`
/// during the following [`Self::per`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// The number of jobs that may start per [`Self::per`] on average, which is also the burst
    /// size. Must be at least 1.
    pub max: u32,
    /// The period of the rate. Must be between 1 ms and 1 hour.
    pub per: Duration,
}

/// The per-node limits of a tenant or a handler. By default there are none, and only the node's
/// slots limit concurrency.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of jobs that run concurrently. Must be at least 1.
    pub concurrency: Option<u32>,
    /// The maximum rate at which jobs start.
    pub rate: Option<Rate>,
}

/// The error returned when a tenant or handler option is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OptionsError {
    /// The weight is not between 1 and 1,000.
    #[error("weight is {0}, must be 1 to {TENANT_WEIGHT_MAX}")]
    Weight(u32),
    /// The concurrency limit is zero.
    #[error("concurrency is 0, must be at least 1: no job could ever run")]
    Concurrency,
    /// The rate limit is zero.
    #[error("rate is 0, must be at least 1: no job could ever start")]
    Rate,
    /// The period of the rate limit is not between 1 ms and 1 hour.
    #[error("the rate period is {0:?}, must be between 1 ms and 1 hour")]
    Period(Duration),
    /// `wait_max` is less than 1 ms.
    #[error("wait_max is too short, must be at least 1 ms")]
    WaitMax,
}

impl Limits {
    /// Returns `true` if at least one limit is set.
    pub fn any(&self) -> bool {
        *self != Self::default()
    }

    /// Checks that the limits are in range.
    ///
    /// # Errors
    ///
    /// Returns an error for the first limit that is out of range.
    pub fn check(&self) -> Result<(), OptionsError> {
        if self.concurrency == Some(0) {
            return Err(OptionsError::Concurrency);
        }
        match self.rate {
            Some(Rate { max: 0, .. }) => Err(OptionsError::Rate),
            Some(Rate { per, .. })
                if !(Duration::from_millis(1)..=RATE_PERIOD_MAX).contains(&per) =>
            {
                Err(OptionsError::Period(per))
            }
            _ => Ok(()),
        }
    }
}

/// A tenant's scheduling weight and limits.
///
/// Each node applies these options separately: they are not limits on the whole mesh. Pass them to
/// `MeshBuilder::tenant` for one tenant, or to `MeshBuilder::tenants` for all tenants. Both change
/// only the options that were set.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::fair::TenantOptions;
/// use std::time::Duration;
///
/// // Twice the default share. On each node, at most 8 jobs at a time and 100 starts per second.
/// let options = TenantOptions::new().weight(2).concurrency(8).rate(100, Duration::from_secs(1));
/// assert!(options.check().is_ok());
/// ```
#[doc(alias = "quota")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TenantOptions {
    /// The tenant's scheduling weight. See [`weight`](Self::weight()).
    pub weight: u32,
    /// The tenant's concurrency and rate limits. See [`concurrency`](Self::concurrency) and
    /// [`rate`](Self::rate).
    pub limits: Limits,
    /// The queueing delay above which new jobs are rejected. See [`wait_max`](Self::wait_max()).
    pub wait_max: Option<Duration>,
    named: NamedOptions,
}

/// The options that a method has set, even if to the default value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct NamedOptions {
    weight: bool,
    concurrency: bool,
    rate: bool,
    wait_max: bool,
}

impl Default for TenantOptions {
    fn default() -> Self {
        Self {
            weight: 1,
            limits: Limits::default(),
            wait_max: None,
            named: NamedOptions::default(),
        }
    }
}

impl TenantOptions {
    /// Returns the default options: weight 1 and no limits.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the tenant's share of a node relative to other tenants. Must be between 1 and 1,000.
    /// Defaults to 1.
    ///
    /// While both tenants have work, a tenant with weight 2 gets twice as much time as a tenant
    /// with weight 1.
    #[must_use]
    pub fn weight(mut self, weight: u32) -> Self {
        (self.weight, self.named.weight) = (weight, true);
        self
    }

    /// Limits how many of the tenant's jobs run concurrently on each node. Must be at least 1. By
    /// default only the node's slots limit this. Each job in a batch handler's chunk counts, except
    /// that a chunk of one serial key counts as one job.
    #[must_use]
    pub fn concurrency(mut self, jobs: u32) -> Self {
        self.limits.concurrency = Some(jobs);
        self
    }

    /// Limits the tenant to `max` job starts per `per` on each node. By default there is no rate
    /// limit.
    ///
    /// `max` must be at least 1, and `per` between 1 ms and 1 hour. The limit is a token bucket, so
    /// up to `max` jobs can start at once after an idle period. See [`Rate`].
    #[doc(alias = "rate_limit")]
    #[must_use]
    pub fn rate(mut self, max: u32, per: Duration) -> Self {
        self.limits.rate = Some(Rate { max, per });
        self
    }

    /// Rejects the tenant's new jobs while its queueing delay is longer than `wait`. Must be at
    /// least 1 ms. By default there is no such limit.
    ///
    /// A node checks how long each of the tenant's jobs has waited when that job starts. If all
    /// these delays exceed `wait` for a period of 100 ms, the node begins to reject new jobs.
    /// Callers then get an immediate error instead of a long delay. The delay is measured from when
    /// a job is due, and includes time spent in the store. Each node measures only the jobs that it
    /// claims itself.
    #[doc(alias = "load_shedding")]
    #[must_use]
    pub fn wait_max(mut self, wait: Duration) -> Self {
        self.wait_max = Some(wait);
        self
    }

    /// Removes the [concurrency](Self::concurrency) limit that the tenant would otherwise have.
    #[must_use]
    pub fn without_concurrency(mut self) -> Self {
        (self.limits.concurrency, self.named.concurrency) = (None, true);
        self
    }

    /// Removes the [rate](Self::rate) limit that the tenant would otherwise have.
    #[must_use]
    pub fn without_rate(mut self) -> Self {
        (self.limits.rate, self.named.rate) = (None, true);
        self
    }

    /// Removes the [`wait_max`](Self::wait_max()) that the tenant would otherwise have.
    #[must_use]
    pub fn without_wait_max(mut self) -> Self {
        (self.wait_max, self.named.wait_max) = (None, true);
        self
    }

    /// Returns `base` with the options that were set in `self`, by a method or through their field.
    #[doc(hidden)]
    #[must_use]
    pub fn over(self, mut base: Self) -> Self {
        if self.named.weight || self.weight != Self::default().weight {
            base.weight = self.weight;
        }
        if self.named.concurrency || self.limits.concurrency.is_some() {
            base.limits.concurrency = self.limits.concurrency;
        }
        if self.named.rate || self.limits.rate.is_some() {
            base.limits.rate = self.limits.rate;
        }
        if self.named.wait_max || self.wait_max.is_some() {
            base.wait_max = self.wait_max;
        }
        base
    }

    /// Checks that all options are in range.
    ///
    /// # Errors
    ///
    /// Returns an error for the first option that is out of range.
    pub fn check(&self) -> Result<(), OptionsError> {
        if !(1..=TENANT_WEIGHT_MAX).contains(&self.weight) {
            return Err(OptionsError::Weight(self.weight));
        }
        if self.wait_max.is_some_and(|wait| wait < Duration::from_millis(1)) {
            return Err(OptionsError::WaitMax);
        }
        self.limits.check()
    }

    /// Returns the weight set with [`weight`](Self::weight()).
    pub fn share(&self) -> u32 {
        self.weight
    }

    /// Returns the limits set with [`concurrency`](Self::concurrency) and [`rate`](Self::rate).
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// Returns the delay set with [`wait_max`](Self::wait_max()), if any.
    #[doc(hidden)]
    pub fn longest_wait(&self) -> Option<Duration> {
        self.wait_max
    }
}

/// The settings for sharing a node among tenants, handlers and queues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sharing {
    /// The options of the tenants.
    pub tenants: TenantOptionsMap,
    /// The limits of handlers that have any.
    pub handlers: BTreeMap<HandlerName, Limits>,
    /// The number of slots that each capped queue may use. `None` is the default queue.
    pub queues: BTreeMap<Option<QueueName>, u32>,
    /// The blocking handlers, whose jobs need one of the `threads`.
    pub blocking: Vec<HandlerName>,
    /// The number of threads for blocking handlers.
    pub threads: u32,
}

/// The options of every tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantOptionsMap {
    /// The tenants that have options of their own.
    pub named: BTreeMap<Tenant, TenantOptions>,
    /// The options for every other tenant.
    pub others: TenantOptions,
}

impl TenantOptionsMap {
    /// Returns the options of `tenant`.
    pub fn of(&self, tenant: &Tenant) -> &TenantOptions {
        self.named.get(tenant).unwrap_or(&self.others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn out_of_range_option_is_named_in_the_error() {
        let check = |options: TenantOptions| options.check().map_err(|e| e.to_string());
        let new = TenantOptions::new;
        assert_eq!(check(new().weight(1_000).concurrency(1).rate(1, RATE_PERIOD_MAX)), Ok(()));
        let wrong = [
            (new().weight(0), "weight is 0, must be 1 to 1000"),
            (new().weight(u32::MAX), "weight is 4294967295, must be 1 to 1000"),
            (new().concurrency(0), "concurrency is 0, must be at least 1: no job could ever run"),
            (
                new().rate(0, RATE_PERIOD_MAX),
                "rate is 0, must be at least 1: no job could ever start",
            ),
            (
                new().rate(1, Duration::ZERO),
                "the rate period is 0ns, must be between 1 ms and 1 hour",
            ),
            (new().wait_max(Duration::ZERO), "wait_max is too short, must be at least 1 ms"),
        ];
        for (options, says) in wrong {
            assert_eq!(check(options), Err(says.to_owned()));
        }
    }
}
