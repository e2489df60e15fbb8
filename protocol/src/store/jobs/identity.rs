//! Tells a repeated request from another job that has the same id.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde_json::Value;
use serde_json::value::RawValue;

use crate::id::{HandlerName, JobId, Tenant};
use crate::job::JobSpec;

/// The parts of a request that a repeat must share with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobIdentity {
    /// The id of the job.
    pub id: JobId,
    /// The job's tenant.
    pub tenant: Tenant,
    /// The job's handler.
    pub handler: HandlerName,
    /// The arguments with which the job was enqueued. `None` if it is a flow that continued with
    /// other arguments before stores kept the first ones.
    pub arguments: Option<Arc<str>>,
}

impl JobIdentity {
    /// Returns the identity of a job that is about to be inserted.
    pub fn of(job: &JobSpec) -> Self {
        let (tenant, handler) = (job.tenant.clone(), job.handler.clone());
        Self { id: job.id, tenant, handler, arguments: Some(job.arguments.clone()) }
    }

    /// Checks that this request repeats the job that is `stored` under its id.
    ///
    /// # Errors
    /// Returns the first part in which they differ.
    pub fn check_repeats(&self, stored: &Self) -> Result<(), IdTaken> {
        let arguments = self.arguments.as_deref().zip(stored.arguments.as_deref());
        let difference = match arguments {
            _ if self.tenant != stored.tenant => "another tenant",
            _ if self.handler != stored.handler => "another handler",
            Some((own, stored)) if !is_same_json(own, stored) => "other arguments",
            _ => return Ok(()),
        };
        Err(IdTaken::new(self.id, difference))
    }
}

/// The error returned when a chosen id belongs to a different job. It reveals nothing about that job,
/// which may be another tenant's.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IdTaken {
    /// The id.
    pub id: JobId,
    difference: Box<str>,
}

impl IdTaken {
    /// `difference` says what the stored job has, such as "another tenant".
    #[doc(hidden)]
    pub fn new(id: JobId, difference: &str) -> Self {
        Self { id, difference: difference.into() }
    }
}

impl fmt::Display for IdTaken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, difference } = self;
        write!(f, "the id {id} belongs to a job with {difference}; give each job an id of its own")
    }
}

impl std::error::Error for IdTaken {}

fn is_same_json(a: &str, b: &str) -> bool {
    // A `Value` has a limited depth, which bounds the recursion.
    let value = |json| serde_json::from_str::<Value>(json).ok();
    a == b || value(a).is_some() && value(b).is_some() && is_same_value(a.trim(), b.trim())
}

/// Compares integers by their digits, because a `Value` would round those above 64 bits.
fn is_same_value(a: &str, b: &str) -> bool {
    fn both<'a, T: serde::Deserialize<'a>>(a: &'a str, b: &'a str) -> Option<(T, T)> {
        serde_json::from_str(a).ok().zip(serde_json::from_str(b).ok())
    }
    let is_same = |(a, b): (&&RawValue, &&RawValue)| is_same_value(a.get(), b.get());
    if let Some((a, b)) = both::<BTreeMap<String, &RawValue>>(a, b) {
        a.keys().eq(b.keys()) && a.values().zip(b.values()).all(is_same)
    } else if let Some((a, b)) = both::<Vec<&RawValue>>(a, b) {
        a.len() == b.len() && a.iter().zip(&b).all(is_same)
    } else if let Some((a, b)) = both::<String>(a, b) {
        a == b
    } else {
        let has_fraction = [a, b].iter().any(|it| it.contains(['.', 'e', 'E']));
        a == b || has_fraction && both::<f64>(a, b).is_some_and(|(a, b)| a.total_cmp(&b).is_eq())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_compared_as_json_values() {
        let big = "340282366920938463463374607431768211455";
        for (a, b, is_same) in [
            (r#"{"a":[1,"é"],"b":null}"#, r#" { "b": null, "a": [1.0, "\u00e9"] }"#, true),
            ("1e3", "1000", true),
            (r#"{"a":1}"#, r#"{"a":1,"b":null}"#, false),
            ("[1,2]", "[2,1]", false),
            ("1", r#""1""#, false),
            ("true", "false", false),
            (big, &big.replace("455", "454"), false),
        ] {
            assert_eq!((is_same_json(a, b), is_same_json(b, a)), (is_same, is_same), "{a} and {b}");
        }
    }
}
