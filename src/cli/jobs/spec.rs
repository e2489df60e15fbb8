//! Validates a job given as flags or as a line of JSON, and converts it to the form that the store inserts.

use std::sync::Arc;
use std::time::Duration;

use meshwork::{
    Due, EnqueueError, JobId, NodeId, QueueName, Tenant, UntypedEnqueue, parse_duration,
};
use meshwork_actors::jobs::enqueue::{MAX_ATTEMPTS_DEFAULT, checked_limit_key};
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_protocol::id::{Generation, HandlerName, Owner};
use meshwork_protocol::job::{Debounce, JobSpec, Overrides, Prerequisite, Terms};
use meshwork_protocol::limits::KEY_BYTES_MAX;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::store::defaults::Inherits;
use meshwork_protocol::store::{LeaseRow, NewJob};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::cli::jobs::args::{JobFlags, parse_time};

/// Stands where a node's name would, of jobs that no node has accepted.
const ORIGIN: &str = "(enqueue)";

/// Points of a node on the hash ring, unless its mesh has others. Where it has, a key leads to another node
/// than it would from within, until that node gives the job away.
const VIRTUAL_NODES: u32 = 150;

/// A line of `--from`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
struct JobLine<'a> {
    handler: Option<HandlerName>,
    #[serde(borrow)]
    arguments: Option<&'a RawValue>,
    id: Option<JobId>,
    key: Option<String>,
    tenant: Option<Tenant>,
    queue: Option<QueueName>,
    priority: Option<i16>,
    delay: Option<String>,
    at: Option<String>,
    expires_in: Option<String>,
    max_attempts: Option<u32>,
    timeout: Option<String>,
    at_most_once: Option<bool>,
    unique: Option<String>,
    serial: Option<String>,
    limit: Option<String>,
    debounce: Option<String>,
    debounce_for: Option<String>,
    debounce_max: Option<String>,
    after: Option<Vec<JobId>>,
}

/// Makes jobs for a store.
pub(super) struct Maker {
    /// What a line does not say.
    handler: Option<HandlerName>,
    flags: JobFlags,
    origin: NodeId,
    /// The nodes that live, which prefer the jobs that are meant for them.
    ring: HashRing,
}

impl Maker {
    pub(super) fn new(
        handler: Option<HandlerName>,
        flags: JobFlags,
        leases: Vec<LeaseRow>,
    ) -> Self {
        let nodes = leases.into_iter().map(|lease| lease.owner.node);
        Self {
            handler,
            flags,
            origin: NodeId::new(ORIGIN).expect("visible text"),
            ring: HashRing::from_members(nodes, VIRTUAL_NODES),
        }
    }

    /// The job of a command line.
    pub(super) fn of_flags(&self, arguments: &str) -> Result<NewJob, String> {
        let arguments: &RawValue = serde_json::from_str(arguments).map_err(|e| {
            format!("ARGUMENTS: not JSON: {e}; a JSON string needs its own quotes, as in '\"a\"'")
        })?;
        self.make(None, Some(arguments), &self.flags)
    }

    /// The job of a line.
    pub(super) fn of_line(&self, line: &[u8]) -> Result<NewJob, String> {
        let line: JobLine<'_> = serde_json::from_slice(line).map_err(|e| unplaced(&e))?;
        let time = |name: &str, text: Option<String>| {
            let time = text.as_deref().map(parse_duration).transpose();
            time.map_err(|e| format!("{name}: {e}"))
        };
        let delay = time("delay", line.delay)?;
        let at = line.at.as_deref().map(parse_time).transpose().map_err(|e| format!("at: {e}"))?;
        if delay.is_some() && at.is_some() {
            return Err("delay and at cannot be used together".into());
        }
        // One that the line has stands in place of either flag.
        let has_time = delay.is_some() || at.is_some();
        let flags = JobFlags {
            id: line.id,
            key: line.key.or_else(|| self.flags.key.clone()),
            tenant: line.tenant.or_else(|| self.flags.tenant.clone()),
            queue: line.queue.or_else(|| self.flags.queue.clone()),
            priority: line.priority.or(self.flags.priority),
            delay: if has_time { delay } else { self.flags.delay },
            at: if has_time { at } else { self.flags.at },
            expires_in: time("expires_in", line.expires_in)?.or(self.flags.expires_in),
            max_attempts: line.max_attempts.or(self.flags.max_attempts),
            timeout: time("timeout", line.timeout)?.or(self.flags.timeout),
            at_most_once: line.at_most_once.unwrap_or(self.flags.at_most_once),
            // One job at most would be stored of a key that all lines have.
            unique: line.unique,
            serial: line.serial.or_else(|| self.flags.serial.clone()),
            limit: line.limit.or_else(|| self.flags.limit.clone()),
            debounce: line.debounce.or_else(|| self.flags.debounce.clone()),
            debounce_for: time("debounce_for", line.debounce_for)?.or(self.flags.debounce_for),
            debounce_max: time("debounce_max", line.debounce_max)?.or(self.flags.debounce_max),
            after: line.after.unwrap_or_else(|| self.flags.after.clone()),
        };
        let compacted = line.arguments.filter(|json| json.get().contains('\n')).map(compact);
        self.make(line.handler, compacted.as_deref().or(line.arguments), &flags)
    }

    fn make(
        &self,
        handler: Option<HandlerName>,
        arguments: Option<&RawValue>,
        flags: &JobFlags,
    ) -> Result<NewJob, String> {
        let handler = handler.or_else(|| self.handler.clone());
        let handler = handler.ok_or("no handler: set `handler` in the line, or pass HANDLER")?;
        let accepted = UntypedEnqueue::new(handler.as_str(), arguments.unwrap_or(RawValue::NULL));
        let mut accepted = accepted.map_err(|e| e.to_string())?;
        for (what, key) in
            [("--key", &flags.key), ("--unique", &flags.unique), ("--serial", &flags.serial)]
        {
            if let Some(bytes) = key.as_ref().map(String::len).filter(|n| *n > KEY_BYTES_MAX) {
                return Err(EnqueueError::KeyTooLong { what, bytes }.to_string());
            }
            // SQLite could store it, but a file must give the same jobs in both databases.
            if key.as_ref().is_some_and(|key| key.contains('\0')) {
                let name = what.trim_start_matches('-');
                return Err(format!("{name}: the key contains a NUL character; remove it"));
            }
        }
        if flags.max_attempts == Some(0) {
            return Err(EnqueueError::NoAttempts.to_string());
        }
        if flags.timeout.is_some_and(|limit| whole_ms(limit) == 0) {
            return Err(EnqueueError::NoTime.to_string());
        }
        let due = match (flags.delay, flags.at) {
            (Some(delay), _) => Due::After { ms: whole_ms(delay) },
            (None, Some(unix_ms)) => Due::At { unix_ms },
            (None, None) => Due::AtOnce,
        };
        let after = flags.after.iter().map(|&job| Prerequisite { job, must_succeed: true });
        let after = (!flags.after.is_empty()).then(|| after.collect());
        let mut terms = Terms {
            at_most_once: flags.at_most_once,
            unique: flags.unique.as_deref().map(Arc::from),
            expires: flags.expires_in.map(|delay| Due::After { ms: whole_ms(delay) }),
            serial: flags.serial.as_deref().map(Arc::from),
            queue: flags.queue.clone().filter(|queue| queue.as_str() != QueueName::DEFAULT),
            inherits: Inherits {
                queue: flags.queue.is_none(),
                attempts: flags.max_attempts.is_none() && !flags.at_most_once,
            },
            after,
            ..accepted.terms.into()
        };
        (accepted.terms, accepted.due) = (terms.clone().into(), due);
        let limit = flags.limit.as_deref().map(checked_limit_key).transpose();
        terms.limit = limit.map_err(|e| e.to_string())?;
        accepted.debounce = flags.debounce.as_deref().map(Arc::from);
        (accepted.debounce_for, accepted.debounce_max) = (flags.debounce_for, flags.debounce_max);
        terms.debounce = accepted.checked_debounce().map_err(|e| e.to_string())?;
        let due = terms.debounce.as_ref().map_or(due, Debounce::due);
        let timeout = flags.timeout.map(|limit| Duration::from_millis(whole_ms(limit)));
        let spec = JobSpec {
            id: flags.id.unwrap_or(accepted.id),
            handler,
            arguments: accepted.arguments,
            key: flags.key.as_deref().map(Arc::from),
            tenant: flags.tenant.clone().unwrap_or(accepted.tenant),
            priority: flags.priority.unwrap_or_default(),
            due,
            max_attempts: terms.attempts(flags.max_attempts.unwrap_or(MAX_ATTEMPTS_DEFAULT)),
            pinned: false,
            origin: self.origin.clone(),
            enqueued_ms: unix_ms(),
            overrides: Overrides { timeout, ..accepted.overrides },
            terms,
        };
        // Those without a key are spread as if their id were one.
        let owner = match &spec.key {
            Some(key) => self.ring.owner_of(key),
            None => self.ring.owner_of(&spec.id.to_string()),
        };
        let affinity = owner.unwrap_or(&self.origin).clone();
        Ok(NewJob { spec: spec.into(), affinity, claim: false, start: false })
    }

    /// Returns the owner that inserts the jobs, which has no lease.
    pub(super) fn owner(&self) -> Owner {
        Owner { node: self.origin.clone(), generation: Generation::default() }
    }

    /// Returns `true` if the command line names a handler.
    pub(super) fn has_handler(&self) -> bool {
        self.handler.is_some()
    }
}

/// Removes the whitespace between the tokens of pretty-printed JSON. Numbers and the order of keys stay
/// as they are.
fn compact(json: &RawValue) -> Box<RawValue> {
    let (mut text, mut is_in_string, mut is_escaped) = (json.get().to_owned(), false, false);
    text.retain(|c| {
        is_in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_in_string || !c.is_ascii_whitespace()
    });
    RawValue::from_string(text).expect("valid JSON needs no whitespace between its tokens")
}

/// As every store keeps it.
fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// What is wrong with a line of JSON, and where within it: which line it is, its reader knows.
fn unplaced(e: &serde_json::Error) -> String {
    let text = e.to_string();
    let place = format!(" at line {} column {}", e.line(), e.column());
    let what = text.strip_suffix(&place).unwrap_or(&text);
    let kind = if e.is_data() { "" } else { "invalid JSON: " };
    match e.line() {
        1 => format!("{kind}{what}, at column {}", e.column()),
        // The end of the line was read too.
        _ if e.is_eof() || e.column() == 0 => format!("{kind}{what}"),
        line => format!("{kind}{what}, in line {line} of the object"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn maker(handler: Option<&str>, flags: JobFlags) -> Maker {
        Maker::new(handler.map(|name| name.parse().unwrap()), flags, Vec::new())
    }

    #[test]
    fn a_line_says_what_it_wants_otherwise_than_the_flags() {
        let (tenant, at) = (Some("acme".parse().unwrap()), Some(7));
        let flags = JobFlags { tenant, at, priority: Some(3), ..JobFlags::default() };
        let maker = maker(Some("resize"), flags);
        let made = maker.of_line(br#"{"arguments": {"z": 1.0, "a": 12345678901234567890123}}"#);
        let spec = made.unwrap().spec;
        assert_eq!(&*spec.arguments, r#"{"z": 1.0, "a": 12345678901234567890123}"#);
        assert_eq!((spec.tenant.as_str(), spec.priority), ("acme", 3));
        assert_eq!((spec.due, spec.max_attempts), (Due::At { unix_ms: 7 }, 5));
        let line = br#"{"handler":"crop","tenant":"b","priority":-1,"delay":"2s","key":"k","max_attempts":1}"#;
        let spec = maker.of_line(line).unwrap().spec;
        assert_eq!((spec.handler.as_str(), &*spec.arguments), ("crop", "null"));
        assert_eq!((spec.tenant.as_str(), spec.priority), ("b", -1));
        assert_eq!((spec.due, spec.max_attempts), (Due::After { ms: 2_000 }, 1));
    }

    #[test]
    fn terms_are_those_of_the_line_and_else_of_the_flags() {
        let flags = JobFlags {
            at_most_once: true,
            expires_in: Some(Duration::from_secs(60)),
            serial: Some("s".into()),
            timeout: Some(Duration::from_micros(2_500)),
            ..JobFlags::default()
        };
        let maker = maker(Some("resize"), flags);
        let spec = maker.of_line(b"{}").unwrap().spec;
        let after = |ms| Some(Due::After { ms });
        let terms = Terms {
            at_most_once: true,
            expires: after(60_000),
            serial: Some("s".into()),
            inherits: Inherits { queue: true, attempts: false },
            ..Terms::default()
        };
        assert_eq!((&spec.terms, spec.max_attempts), (&terms, 1));
        assert_eq!(spec.overrides.timeout, Some(Duration::from_millis(2)));
        let line =
            br#"{"at_most_once":false,"expires_in":"5s","serial":"t","timeout":"1m","unique":"u"}"#;
        let spec = maker.of_line(line).unwrap().spec;
        let terms = Terms {
            expires: after(5_000),
            serial: Some("t".into()),
            unique: Some("u".into()),
            inherits: Inherits { queue: true, attempts: true },
            ..Terms::default()
        };
        assert_eq!((&spec.terms, spec.max_attempts), (&terms, 5));
        assert_eq!(spec.overrides.timeout, Some(Duration::from_secs(60)));
    }

    #[test]
    fn a_line_that_is_no_job_says_why() {
        let maker = maker(None, JobFlags { delay: Some(Duration::ZERO), ..JobFlags::default() });
        for (line, says) in [
            ("", "EOF while parsing a value"),
            ("7", "invalid type: integer `7`"),
            (r#"{"handler":"a","argument":1}"#, "unknown field `argument`"),
            (r#"{"arguments":1}"#, "no handler: set `handler` in the line, or pass HANDLER"),
            (r#"{"handler":"a b"}"#, "visible text"),
            (r#"{"handler":"a","id":7}"#, "invalid type"),
            (r#"{"handler":"a","delay":"soon"}"#, "delay: expected a length of time"),
            (r#"{"handler":"a","at":"noon"}"#, "at: expected a timestamp"),
            (
                r#"{"handler":"a","delay":"1s","at":"2030-01-01T06:00:00Z"}"#,
                "cannot be used together",
            ),
            (r#"{"handler":"a","max_attempts":0}"#, "max_attempts is 0"),
            (r#"{"handler":"a","timeout":"soon"}"#, "timeout: expected a length of time"),
            (r#"{"handler":"a","timeout":"0s"}"#, "timeout is less than 1 ms"),
            (r#"{"handler":"a","expires_in":"1"}"#, "expires_in: expected a length of time"),
        ] {
            let error = maker.of_line(line.as_bytes()).unwrap_err();
            assert!(error.contains(says), "{line}: {error}");
        }
        for key in ["key", "unique", "serial"] {
            let long = format!(r#"{{"handler":"a","{key}":"{}"}}"#, "k".repeat(257));
            assert!(maker.of_line(long.as_bytes()).unwrap_err().contains("257 bytes"), "{key}");
        }
    }

    #[test]
    fn a_key_leads_to_the_node_that_owns_it_and_others_are_spread() {
        let lease = |name: &str| {
            let owner = Owner { node: NodeId::new(name).unwrap(), generation: Default::default() };
            LeaseRow { owner, renewals: 0, reaped: false, gossip: None, process: None }
        };
        let leases = vec![lease("a"), lease("b"), lease("c")];
        let maker = Maker::new(Some("h".parse().unwrap()), JobFlags::default(), leases);
        let ring = HashRing::from_members(["a", "b", "c"].map(|n| NodeId::new(n).unwrap()), 150);
        let keyed = maker.of_line(br#"{"key":"tenant/42"}"#).unwrap();
        assert_eq!(Some(&keyed.affinity), ring.owner_of("tenant/42"));
        let spread = (0..64).map(|_| maker.of_line(b"{}").unwrap().affinity);
        assert_eq!(spread.collect::<std::collections::BTreeSet<_>>().len(), 3);
    }
}
