//! The named predicates and values for states that are stored inside other columns.
//! [`meshwork_protocol::job::encoding`] has their Rust types.
//!
//! A statement writes them as `{NAME(argument, ..)}`, or as `{NAME}` if they have no argument. They
//! expand to plain text instead of function calls, so that the planner can match them with partial
//! indexes. No parentheses are added: use the `NOT_` form to negate a predicate.

use meshwork_protocol::job::encoding::Halted;
use meshwork_protocol::job::{JobState, Postponement};

use super::transitions::split_call;

const FAILED: u8 = JobState::Failed.number();
const HORIZON_MS: u128 = Halted::HORIZON.as_millis();

/// Returns the SQL for `call`, which is the text between the braces. An argument must not contain a
/// comma or a brace.
pub(super) fn expand(call: &str) -> Option<String> {
    let (name, arguments) = split_call(call)?;
    Some(match (name, &arguments[..]) {
        // `row` is a row of `job_states`. `now_ms` is on the monotonic clock.
        ("IS_HALTED", [row, now_ms]) => {
            format!("{row}.state = {FAILED} AND {row}.due_ms > {now_ms} + {HORIZON_MS}")
        }
        ("IS_DISTANT", [row, now_ms]) => format!("{row}.due_ms > {now_ms} + {HORIZON_MS}"),
        ("NOT_DISTANT", [row, now_ms]) => format!("{row}.due_ms <= {now_ms} + {HORIZON_MS}"),
        ("HALT_HORIZON", [now_ms]) => format!("{now_ms} + {HORIZON_MS}"),
        // The highest `postponement` from which a flow resumes.
        ("REPLAY", []) => Postponement::Replay.number().to_string(),

        // An actor's timer job, and the message that replaces that job when the timer fires.
        ("IS_TIMER", [origin]) => format!("{origin} = '(timer)'"),
        ("NOT_TIMER", [origin]) => format!("{origin} <> '(timer)'"),
        ("IS_FIRED", [origin]) => format!("{origin} = '(fired)'"),
        // A cheap test on the JSON text of new jobs, which can have false positives.
        ("MAY_HAVE_TIMERS", [json]) => format!(r#"strpos({json}, '"(timer)"') > 0"#),
        // The origin of timer jobs, without quotes. Only released migrations use this form.
        ("TIMER", []) => "(timer)".into(),

        // The kinds of mail.
        ("IS_SIGNAL", [source]) => format!("{source} LIKE 'signal %'"),
        ("NOT_SIGNAL", [source]) => format!("{source} NOT LIKE 'signal %'"),
        ("IS_CHILD", [source]) => format!("{source} LIKE 'children %'"),
        ("IS_COMPENSATION", [source]) => format!("{source} LIKE 'undo %'"),
        ("IS_ADOPTED", [source]) => format!("{source} LIKE 'adopted%'"),
        ("NOT_ADOPTED", [source]) => format!("{source} NOT LIKE 'adopted%'"),
        // Matches all signals of `job` as one range of the index `pending_mail`.
        ("IS_SIGNAL_OF", [mail, job]) => format!(
            "{mail}.job::text || {mail}.source BETWEEN {job} || 'signal ' AND {job} || 'signal!'"
        ),

        // The counterpart of `PostSignal::address`.
        ("SIGNAL_ADDRESS", [handler, tenant, key, name, id]) => {
            format!(
                "{handler} || ' ' || {tenant} || ' ' || {name} || ' ' || {id} || chr(10) || {key}"
            )
        }

        // A source is one of these prefixes, followed by the name of a signal or step.
        ("SIGNAL_PREFIX", []) => "'signal '".into(),
        ("CHILD_PREFIX", []) => "'children '".into(),
        ("COMPENSATION_PREFIX", []) => "'undo '".into(),
        ("ADOPTED_PREFIX", []) => "'adopted '".into(),
        // The counterparts of `MailSource::discarded` and `MailSource::adopted`.
        ("DISCARDED_SOURCE", []) => "'adopted'".into(),
        ("ADOPTED_SOURCE", [source]) => format!("regexp_replace({source}, '^children', 'adopted')"),

        // Tests whether a step's result is that of a wait that received a signal. The first form
        // checks the whole shape of the result, and the second only its start.
        ("IS_SIGNAL_ARRIVAL", [result]) => {
            format!(r#"{result} LIKE '{{"source":"signal %","values":[%]}}'"#)
        }
        ("STARTS_AS_SIGNAL_ARRIVAL", [result]) => {
            format!(r#"starts_with({result}, '{{"source":"signal ')"#)
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use meshwork_protocol::job::encoding::{MailKind, TimerOrigin};

    use super::expand;

    #[test]
    fn predicates_use_the_same_encodings_as_rust() {
        for (call, sql) in [
            ("IS_HALTED(s, f(x))", "s.state = 5 AND s.due_ms > f(x) + 31536000000000".to_owned()),
            ("IS_TIMER(x)", format!("x = '{}'", TimerOrigin::Timer.node())),
            ("IS_FIRED(x)", format!("x = '{}'", TimerOrigin::Fired.node())),
            ("IS_SIGNAL(x)", format!("x LIKE '{}'", MailKind::Signal.encode("%"))),
            ("IS_CHILD(x)", format!("x LIKE '{}'", MailKind::Child.encode("%"))),
            ("IS_COMPENSATION(x)", format!("x LIKE '{}'", MailKind::Compensation.encode("%"))),
            ("IS_ADOPTED(x)", format!("x LIKE '{}%'", MailKind::Adopted.word())),
        ] {
            assert_eq!(expand(call), Some(sql));
        }
    }

    #[test]
    fn malformed_calls_and_array_literals_are_not_expanded() {
        for text in ["", "IS_SIGNAL", "IS_SIGNAL(a, b)", "IS_SIGNAL(a", "stamp, starts"] {
            assert_eq!(expand(text), None);
        }
    }
}
