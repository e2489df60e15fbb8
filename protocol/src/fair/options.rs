//! What a user may set for tenants, and for handlers.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::id::{HandlerName, Tenant};
use crate::limits::{RATE_PERIOD_MAX, TENANT_WEIGHT_MAX};

/// How many may begin in a time, on one node: a bucket that holds [`Self::max`], is emptied by one by each
/// that begins, and fills up evenly. So after a pause `max` begin at once, and as many more in the next
/// [`Self::per`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// How many begin in each [`Self::per`] in the long run, at least 1; also how many may begin at once.
    pub max: u32,
    /// The time, 1 ms to an hour.
    pub per: Duration,
}

/// What bounds the jobs of a tenant, or of a handler, on one node. Without any, only the slots do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Most that run at once, at least 1.
    pub concurrency: Option<u32>,
    /// Most that begin in a time.
    pub rate: Option<Rate>,
}

/// Why options cannot be met.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OptionsError {
    /// The weight.
    #[error("weight is {0}, must be 1 to {TENANT_WEIGHT_MAX}")]
    Weight(u32),
    /// Nothing may run.
    #[error("concurrency is 0, must be at least 1: no job could ever run")]
    Concurrency,
    /// Nothing may begin.
    #[error("rate is 0, must be at least 1: no job could ever start")]
    Rate,
    /// The time of a rate.
    #[error("the rate period is {0:?}, must be between 1 ms and 1 hour")]
    Period(Duration),
    /// No job starts in no time.
    #[error("wait_max is too short, must be at least 1 ms")]
    WaitMax,
}

impl Limits {
    /// Whether there are any.
    pub fn any(&self) -> bool {
        *self != Self::default()
    }

    /// Whether they can be met.
    ///
    /// # Errors
    /// The first that cannot.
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

/// What a tenant gets on each node, and no more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TenantOptions {
    /// See [`weight`](Self::weight()).
    pub weight: u32,
    /// See [`concurrency`](Self::concurrency) and [`rate`](Self::rate).
    pub limits: Limits,
    /// See [`wait_max`](Self::wait_max()).
    pub wait_max: Option<Duration>,
}

impl Default for TenantOptions {
    fn default() -> Self {
        Self { weight: 1, limits: Limits::default(), wait_max: None }
    }
}

impl TenantOptions {
    /// The share of everybody, and no limit.
    pub fn new() -> Self {
        Self::default()
    }

    /// Its share beside that of others, 1 to 1,000; 1 without this. A tenant of weight 2 gets twice the time
    /// of one of weight 1, while both have work.
    #[must_use]
    pub fn weight(mut self, weight: u32) -> Self {
        self.weight = weight;
        self
    }

    /// Most of its jobs that run at once, at least 1.
    #[must_use]
    pub fn concurrency(mut self, jobs: u32) -> Self {
        self.limits.concurrency = Some(jobs);
        self
    }

    /// `max` of its jobs begin in each `per`, which is 1 ms to an hour, and no more in the long run: see
    /// [`Rate`].
    #[must_use]
    pub fn rate(mut self, max: u32, per: Duration) -> Self {
        self.limits.rate = Some(Rate { max, per });
        self
    }

    /// Further jobs of it are refused while each that begins had waited for longer than this, at least 1 ms,
    /// for a tenth of a second: what would wait too long is better told so at once. Each node goes by the
    /// jobs that it claims itself. They wait from when they are due, in the store as well. Without this none
    /// is refused.
    #[must_use]
    pub fn wait_max(mut self, wait: Duration) -> Self {
        self.wait_max = Some(wait);
        self
    }

    /// Whether they can be met.
    ///
    /// # Errors
    /// The first that cannot.
    pub fn check(&self) -> Result<(), OptionsError> {
        if !(1..=TENANT_WEIGHT_MAX).contains(&self.weight) {
            return Err(OptionsError::Weight(self.weight));
        }
        if self.wait_max.is_some_and(|wait| wait < Duration::from_millis(1)) {
            return Err(OptionsError::WaitMax);
        }
        self.limits.check()
    }

    /// See [`Self::weight`].
    pub fn share(&self) -> u32 {
        self.weight
    }

    /// See [`Self::concurrency`] and [`Self::rate`].
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// See [`Self::wait_max`].
    pub fn longest_wait(&self) -> Option<Duration> {
        self.wait_max
    }
}

/// How what a node has is shared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sharing {
    /// Between tenants.
    pub tenants: Tenants,
    /// The limits of handlers that have any.
    pub handlers: BTreeMap<HandlerName, Limits>,
}

/// The options of every tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tenants {
    /// Those that have options of their own.
    pub named: BTreeMap<Tenant, TenantOptions>,
    /// What each of the others has.
    pub others: TenantOptions,
}

impl Tenants {
    /// What `tenant` has.
    pub fn of(&self, tenant: &Tenant) -> &TenantOptions {
        self.named.get(tenant).unwrap_or(&self.others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_met_is_named() {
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
