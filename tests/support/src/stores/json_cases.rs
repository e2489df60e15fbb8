//! JSON descriptions of jobs that every parser of that format must accept or reject.

use meshwork_actors::request::json::read_jobs;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::id::{Generation, JobId, QueueName};
use meshwork_protocol::job::JobSpec;
use meshwork_protocol::store::jobs::defaults::HandlerDefaults;
use meshwork_protocol::store::{ReadJob, Register};

use super::requests::{handler, handlers, node};

const OTHER: &str = "01890a5d-ac96-774b-bcce-b302099a8057";

/// Spellings of durations that the command line's flags accept too.
pub const DURATIONS: [&str; 13] = [
    "2 hours",
    "+1 s",
    "1w",
    "1 day, 2hrs  3 mins 4,5secs",
    "0y 0mos 2wks",
    "1msec 500\u{b5}s 500000 nanos",
    "7 millis 999us",
    "01:30:00",
    "2d 100:00:01.25",
    "PT1H30M",
    "p1w2dt0.5h",
    "P0Y0M1DT0H0M2,5S",
    "9223372036854775807ns",
];

/// Spellings of timestamps that the command line's flags accept too.
pub const TIMESTAMPS: [&str; 8] = [
    "2030-01-01 06:00:00.123456+02",
    "2030-01-01T06:00:00-0230",
    "20300101T060000,5Z",
    "2030-01-01T06Z",
    "2030-06-30T23:59:60Z",
    "2030-01-01T06:00+25:00:30",
    "+002030-01-01T06:00Z",
    "2030-01-01T06:00+01:00[Europe/Paris]",
];

/// Returns a job with a new id and these further fields.
fn job(fields: &str) -> String {
    format!(r#"{{"handler":"h","id":"{}",{fields}}}"#, JobId::new())
}

fn text(field: &str, value: &str) -> String {
    job(&format!(r#""{field}":"{value}""#))
}

/// Returns valid texts. Each job has an id.
pub fn accepted() -> Vec<String> {
    let mut cases = Vec::from(
        [
            r#""arguments":{"z": 1.0, "a": 12345678901234567890123, "z": 1e999}"#,
            r#""arguments":["\u0000", "\ud800", "\\u0000", "\ud83d\ude00", "'; --", "é"]"#,
            r#""arguments":null,"key":null,"priority":null,"after":null,"at":null,"delay":"1s""#,
            r#""key":"","unique":"\ud83d\ude00","serial":"a\\u0000","limit":"api:é""#,
            r#""t\u0065nant":"acme","queue":"mail","priority":-32768,"pinned":true"#,
            r#""queue":"default","priority":32767,"max_attempts":4294967295,"at_most_once":false"#,
            r#""at_most_once":true,"max_attempts":7"#,
            r#""debounce":"d","debounce_for":"2s","debounce_max":"365d","after":[]"#,
            r#""timeout":"1ms","backoff":"0s","backoff_max":"1.5h","expires_in":"90m""#,
            r#""expires_at":"2031-01-01T00:00:00Z","after":[]"#,
            r#""traceparent":"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01","tracestate":"a=b""#,
            r#""traceparent":"none","tracestate":"a=b""#,
        ]
        .map(job),
    );
    let delays = ["0ms", "1h 30m", "1m1ms", "0.0019s", "007d", "1.999999999ms", "9223372036854ms"];
    cases.extend(delays.map(|it| text("delay", it)));
    let times = [
        "2030-01-01T08:00+02:00",
        "2028-02-29 23:59:59.999999999-00:30",
        "2000-02-29t00:00:00.5z",
        "1969-12-31T23:00:01-01:00",
        "9999-12-31T23:59:59.999Z",
    ];
    cases.extend(times.map(|it| text("at", it)));
    cases.extend(DURATIONS.map(|it| text("delay", it)));
    cases.extend(TIMESTAMPS.map(|it| text("at", it)));
    cases.push(text("key", &"é".repeat(128)));
    cases.push(text("tenant", &"t".repeat(64)));
    cases.push(text("arguments", &"x".repeat((1 << 20) - 2)));
    let simple = OTHER.replace('-', "").to_uppercase();
    cases.push(job(&format!(
        r#""after":["{OTHER}",{{"end_of":"{simple}"}},"{{{OTHER}}}","urn:uuid:{OTHER}"]"#
    )));
    cases.push(" [ ] ".into());
    cases.push(format!("\n[{},\n{}]", text("tenant", "a"), text("tenant", "b")));
    cases
}

/// Returns invalid texts, each with a part of the error that every reader gives.
pub fn rejected() -> Vec<(String, &'static str)> {
    let whole = [
        ("", "json"),
        ("{", "json"),
        (r#"{"handler":"h"} x"#, "json"),
        (r#"{"handler":"h",}"#, "json"),
        ("7", "expected an object"),
        ("null", "expected an object"),
        ("[[]]", "item 1: invalid type"),
        (r#"[{"handler":"h"},{"handler":"h","at":"noon"}]"#, "item 2: at: expected a timestamp"),
        ("{}", "no handler"),
        (r#"{"handler":null}"#, "no handler"),
        (r#"{"handler":""}"#, "name"),
        (r#"{"handler":"a b"}"#, "visible text"),
        (r#"{"handler":"a\u0085"}"#, "visible text"),
        (r#"{"handler":"a\udb40\udc41"}"#, "visible text"),
        (r#"{"handler":7}"#, "invalid type"),
        (r#"{"handler":"h","id":"0189-0a5d-ac96-774b-bcce-b302-099a-8057"}"#, ""),
    ];
    let fields = [
        (r#""argument":1"#, "unknown field `argument`"),
        (r#""other":null"#, "unknown field `other`"),
        (r#""key":null,"key":"k""#, "duplicate field `key`"),
        (r#""key":1"#, "invalid type"),
        (r#""key":"\u0000""#, ""),
        (r#""unique":"\ud800""#, ""),
        (r#""traceparent":"\u0000""#, ""),
        (r#""limit":"""#, "limit key"),
        (r#""limit":"a\n""#, "limit key"),
        (r#""debounce":"d""#, "needs a quiet period"),
        (r#""debounce_for":"1s""#, "need a debounce key"),
        (r#""debounce":"d","debounce_for":"366d""#, "365 days"),
        (r#""debounce":"d","debounce_for":"2s","debounce_max":"1s""#, "at least the quiet period"),
        (r#""debounce":"d","debounce_for":"1s","delay":"0s""#, "cannot be combined"),
        (r#""queue":"""#, "name"),
        (r#""priority":"1""#, "invalid type"),
        (r#""priority":32768"#, "32768"),
        (r#""priority":1.0"#, "1.0"),
        (r#""priority":1e2"#, "expected"),
        (r#""priority":-0"#, "-0"),
        (r#""max_attempts":0,"at_most_once":true"#, "max_attempts is 0"),
        (r#""max_attempts":4294967296"#, "4294967296"),
        (r#""pinned":"true""#, "invalid type"),
        (r#""timeout":"0.9ms""#, "at least 1"),
        (r#""backoff":"1s""#, "give both backoff and backoff_max"),
        (r#""delay":5"#, "invalid type"),
        (r#""delay":"1s","at":"2030-01-01T00:00Z""#, "cannot be used together"),
        (r#""expires_in":"1s","expires_at":"2030-01-01T00:00Z""#, "cannot be used together"),
        (r#""after":"x""#, "invalid type"),
        (r#""after":[null]"#, "after: expected"),
        (r#""after":["x"]"#, "after: expected"),
        (r#""after":[{}]"#, "after: expected"),
    ];
    let mut cases = Vec::from(whole.map(|(text, error)| (text.to_owned(), error)));
    cases.extend(fields.map(|(fields, error)| (job(fields), error)));
    for item in
        [format!(r#"["{OTHER}"]"#), format!(r#"{{"end_of":"{OTHER}","x":1}}"#), "1".repeat(32)]
    {
        cases.push((job(&format!(r#""after":[{item}]"#)), "after: expected"));
    }
    for delay in [
        "",
        "5",
        "s",
        "-1s",
        "1s ",
        " 1s",
        "1S",
        "1.s",
        "1mo",
        "2 hs",
        "1h,",
        "1:30",
        "1h ago",
        "P",
        "P1M",
        "PT1",
        "P1H",
        "1s\\n",
        "9223372036855ms",
    ] {
        cases.push((text("delay", delay), "delay: expected a length of time"));
    }
    for time in [
        "tomorrow",
        "2030-01-01",
        "2030-01-01T06:00:00",
        "2100-02-29T06:00Z",
        "2030-04-31T06:00Z",
        "2030-01-00T06:00Z",
        "2030-13-01T06:00Z",
        "2030-01-01T24:00Z",
        "2030-01-01T06:00:61Z",
        "2030-01-01T06:00+2",
        "2030-01-01T06:00[Europe/Paris]",
        "2030-01-01T06:00Z x",
        "1969-12-31T23:59:59Z",
        "0000-01-01T00:00Z",
        "9999-12-31T23:59-01:00",
    ] {
        cases.push((text("at", time), "at: expected a timestamp"));
    }
    cases.extend(["key", "unique", "serial"].map(|key| (text(key, &"k".repeat(257)), "256")));
    cases.push((text("tenant", &"t".repeat(65)), "64 bytes"));
    cases.push((text("arguments", &"x".repeat((1 << 20) - 1)), "arguments"));
    cases
}

/// Asserts that the jobs in `store` equal those that the library parses from the valid JSON `text`.
pub async fn assert_stored(store: &StoreHandle, text: &str) {
    for request in read_jobs(text.as_bytes()).unwrap() {
        let stored = store.call(ReadJob { job: request.id }).await.unwrap();
        let stored = stored.unwrap_or_else(|| panic!("not stored: {text:.200}")).spec;
        let mut expected: JobSpec =
            request.into_job(&stored.origin, stored.enqueued_ms, &Default::default());
        // Stores keep prerequisites separately from the job.
        expected.terms.after = None;
        assert!(*stored == expected, "{text:.200}\n{:.900}", format!("{stored:?}"));
    }
}

/// Asserts that `error` contains the text that a case from `rejected` expects.
pub fn assert_error((text, part): &(String, &str), error: &str) {
    assert!(error.to_lowercase().contains(part), "{text:.200}: {error}");
}

/// Asserts that a job from `enqueue` gets its handler's queue and attempts unless it names its own.
pub async fn assert_defaults(store: &StoreHandle, enqueue: impl AsyncFn(&str)) {
    let defaults = HandlerDefaults {
        queue: Some("mail".parse().unwrap()),
        max_attempts: 9,
        ..HandlerDefaults::default()
    };
    let register = Register {
        node: node("a"),
        at_least: Generation(1),
        gossip: None,
        over: None,
        ended: true,
        process: None,
        slots: 2,
        handlers: handlers().with_defaults([(handler("digest"), defaults)].into()),
        term: None,
    };
    store.call(register).await.unwrap();
    for (fields, queue, attempts) in
        [(r#""queue":null"#, Some("mail"), 9), (r#""queue":"default","max_attempts":5"#, None, 5)]
    {
        let job = JobId::new();
        enqueue(&format!(r#"{{"handler":"digest","id":"{job}",{fields}}}"#)).await;
        let spec = store.call(ReadJob { job }).await.unwrap().unwrap().spec;
        assert_eq!(spec.terms.queue.as_ref().map(QueueName::as_str), queue);
        assert_eq!(spec.max_attempts, attempts);
    }
}
