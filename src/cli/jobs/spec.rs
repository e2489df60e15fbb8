//! Validates a job given as flags or as a line of JSON, and converts it to the form that the store inserts.

use meshwork_actors::jobs::detached::Placer;
use meshwork_actors::request::json::JobJson;
use meshwork_protocol::id::Owner;
use meshwork_protocol::store::limits::gates::Rules;
use meshwork_protocol::store::{LeaseRow, NewJob};
use serde_json::value::RawValue;

/// Builds the jobs to insert from flags and input lines.
pub(super) struct JobFactory {
    /// The job that the flags describe, which supplies the defaults of each line.
    flags: JobJson,
    placer: Placer,
    /// The limits that the jobs' costs must fit into.
    pub(super) rules: Rules,
}

impl JobFactory {
    pub(super) fn new(flags: JobJson, leases: Vec<LeaseRow>) -> Self {
        Self { flags, placer: Placer::new(leases), rules: Rules::default() }
    }

    /// Builds the job that the command line describes.
    pub(super) fn of_flags(&self, arguments: &str) -> Result<NewJob, String> {
        let arguments: Box<RawValue> = serde_json::from_str(arguments).map_err(|e| {
            format!("ARGUMENTS: not JSON: {e}; a JSON string needs its own quotes, as in '\"a\"'")
        })?;
        self.make(JobJson { arguments: Some(arguments), ..self.flags.clone() })
    }

    /// Builds a job from a line of JSON, with the flags as defaults.
    pub(super) fn of_line(&self, line: &[u8]) -> Result<NewJob, String> {
        let mut job = JobJson::parse(line).map_err(|e| e.to_string())?;
        if let Some(json) = job.arguments.as_mut().filter(|json| json.get().contains(['\n', '\r']))
        {
            *json = compact(json);
        }
        job.handler = job.handler.or_else(|| self.flags.handler.clone());
        // A line with its own `traceparent` must not inherit the `tracestate` of the flags.
        let own_state = job.options.traceparent.is_some().then(|| job.options.tracestate.clone());
        job.options = job.options.or(&self.flags.options);
        job.options.tracestate = own_state.unwrap_or(job.options.tracestate);
        self.make(job)
    }

    fn make(&self, job: JobJson) -> Result<NewJob, String> {
        if job.handler.is_none() {
            return Err("no handler: set `handler` in the line, or pass HANDLER".into());
        }
        let request = job.into_request().map_err(|e| e.to_string())?;
        if let Some(costs) = &request.limit_costs {
            self.rules.check_costs(costs).map_err(|e| e.to_string())?;
        }
        self.placer.place(request).map_err(|e| e.to_string())
    }

    /// Returns the owner that inserts the jobs, which has no lease.
    pub(super) fn owner(&self) -> Owner {
        self.placer.owner()
    }

    /// Returns `true` if the command line names a handler.
    pub(super) fn has_handler(&self) -> bool {
        self.flags.handler.is_some()
    }
}

/// Removes the whitespace between the tokens of pretty-printed JSON. Numbers and the order of keys stay
/// as they are.
pub(super) fn compact(json: &RawValue) -> Box<RawValue> {
    let (mut text, mut is_in_string, mut is_escaped) = (json.get().to_owned(), false, false);
    text.retain(|c| {
        is_in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_in_string || !c.is_ascii_whitespace()
    });
    RawValue::from_string(text).expect("valid JSON needs no whitespace between its tokens")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::NodeId;
    use crate::jobs::Due;
    use crate::membership::HashRing;
    use meshwork_protocol::job::Terms;
    use meshwork_protocol::job::retries::UNCOUNTED;
    use meshwork_protocol::store::jobs::defaults::Inherits;
    use meshwork_test_support::stores::json_cases::{DURATIONS, TIMESTAMPS};

    use super::*;

    fn maker(flags: &str) -> JobFactory {
        JobFactory::new(JobJson::parse(flags.as_bytes()).unwrap(), Vec::new())
    }

    #[test]
    fn options_in_an_input_line_override_the_command_line_flags() {
        let maker = maker(
            r#"{"handler":"resize","tenant":"acme","at":"1970-01-01T00:00:00.007Z","priority":3}"#,
        );
        let made = maker.of_line(br#"{"arguments": {"z": 1.0, "a": 12345678901234567890123}}"#);
        let spec = made.unwrap().spec;
        assert_eq!(&*spec.arguments, r#"{"z": 1.0, "a": 12345678901234567890123}"#);
        assert_eq!((spec.tenant.as_str(), spec.priority), ("acme", 3));
        assert_eq!((spec.due, spec.max_attempts), (Due::At { unix_ms: 7 }, UNCOUNTED));
        let line = br#"{"handler":"crop","tenant":"b","priority":-1,"delay":"2s","key":"k","max_attempts":1}"#;
        let spec = maker.of_line(line).unwrap().spec;
        assert_eq!((spec.handler.as_str(), &*spec.arguments), ("crop", "null"));
        assert_eq!((spec.tenant.as_str(), spec.priority), ("b", -1));
        assert_eq!((spec.due, spec.max_attempts), (Due::After { ms: 2_000 }, 1));
    }

    #[test]
    fn omitted_job_options_default_to_the_command_line_flags() {
        let maker = maker(
            r#"{"handler":"resize","at_most_once":true,"expires_in":"60s","serial":"s","timeout":"2500us"}"#,
        );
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
        assert_eq!((&spec.terms, spec.max_attempts), (&terms, UNCOUNTED));
        assert_eq!(spec.overrides.timeout, Some(Duration::from_secs(60)));
    }

    #[test]
    fn input_line_accepts_the_same_time_formats_as_the_settings() {
        let due = |field: &str, text: &str| {
            let line = serde_json::json!({ "handler": "a", field: text }).to_string();
            maker("{}").of_line(line.as_bytes()).unwrap().spec.due
        };
        for text in DURATIONS {
            let ms = crate::setup::parse_duration(text).expect(text).as_millis() as u64;
            assert_eq!(due("delay", text), Due::After { ms }, "{text}");
        }
        for text in TIMESTAMPS {
            let unix_ms = text.parse::<jiff::Timestamp>().expect(text).as_millisecond() as u64;
            assert_eq!(due("at", text), Due::At { unix_ms }, "{text}");
        }
    }

    #[test]
    fn invalid_line_is_rejected_with_a_reason() {
        let maker = maker(r#"{"delay":"0s"}"#);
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
    fn jobs_are_spread_over_nodes_unless_a_routing_key_selects_one() {
        let lease = |name: &str| {
            let owner = Owner { node: NodeId::new(name).unwrap(), generation: Default::default() };
            LeaseRow {
                owner,
                renewals: 0,
                reaped: false,
                gossip: None,
                process: None,
                handlers: Default::default(),
                term: None,
            }
        };
        let leases = vec![lease("a"), lease("b"), lease("c")];
        let maker = JobFactory::new(JobJson::parse(br#"{"handler":"h"}"#).unwrap(), leases);
        let ring = HashRing::from_members(["a", "b", "c"].map(|n| NodeId::new(n).unwrap()), 150);
        let keyed = maker.of_line(br#"{"key":"tenant/42"}"#).unwrap();
        assert_eq!(Some(&keyed.affinity), ring.owner_of("tenant/42"));
        let spread = (0..64).map(|_| maker.of_line(b"{}").unwrap().affinity);
        assert_eq!(spread.collect::<std::collections::BTreeSet<_>>().len(), 3);
    }
}
