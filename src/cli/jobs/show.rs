//! Formats jobs as tables, as detailed text and as JSON.

use std::process::ExitCode;
use std::time::Duration;

use jiff::Timestamp;
use meshwork_actors::admin::{Inspection, Listed, TracedJob};
use meshwork_protocol::flow::trace::Trace;
use meshwork_protocol::job::retries;
use meshwork_protocol::options::OPTIONS;
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::{AttemptError, JobDetails, JobStatus, JobSummary};
use serde::Serialize;
use serde_json::Value;

use crate::JobId;
use crate::admin::{AttemptRecord, JobState};
use crate::cli::database::Fallible;
use crate::cli::text::{has_room_for, new_table, print, push};
use crate::jobs::{QueueName, Recorded, TraceContext};

/// The maximum number of characters of an error in a table.
const ERROR_CHARS_MAX: usize = 72;
/// The options that already appear at the top of a job's details.
const SHOWN_ABOVE: [&str; 4] = ["id", "tenant", "max_attempts", "priority"];

/// The JSON output for one job's details.
#[derive(Serialize)]
struct RecordLine<'a> {
    #[serde(flatten)]
    job: &'a Inspection,
    status: JobStatus,
    /// The outcome, if the job is in a final state.
    outcome: Option<&'a str>,
    /// The job's prerequisites, finished or not.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    after: Vec<AwaitedLine>,
    #[serde(skip_serializing_if = "Option::is_none")]
    parent: Option<JobId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    trace: Option<&'a Trace>,
}

#[derive(Serialize)]
struct AwaitedLine {
    id: JobId,
    state: JobState,
}

pub(super) fn record_json(
    job: &Inspection,
    traced_job: &TracedJob,
    status: JobStatus,
    recorded: Option<&Recorded>,
    after: &[(JobId, JobState)],
) -> String {
    let after = after.iter().map(|&(id, state)| AwaitedLine { id, state }).collect();
    let trace = (!traced_job.trace.bars.is_empty()).then_some(&traced_job.trace);
    to_json(&RecordLine {
        job,
        status,
        outcome: recorded.map(outcome),
        after,
        parent: traced_job.parent,
        trace,
    })
}

/// Returns the name of a job's outcome, which can be more specific than its state.
fn outcome(recorded: &Recorded) -> &'static str {
    match recorded {
        Recorded::Succeeded(_) => "succeeded",
        Recorded::Dead { .. } => "dead",
        Recorded::Interrupted { .. } => "interrupted",
        Recorded::Cancelled => "cancelled",
        Recorded::Expired => "expired",
        Recorded::DependencyFailed => "dependency_failed",
        _ => "unknown",
    }
}

pub(super) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("names, numbers and texts are JSON")
}

/// Prints `items` as JSON lines or as a table. If the table would be empty, prints the message in
/// `none` instead.
pub(crate) fn list(
    items: &[impl Serialize],
    json: bool,
    none: &str,
    table: impl FnOnce() -> String,
) -> Fallible<ExitCode> {
    let text = match items {
        _ if json => items.iter().map(|item| to_json(item) + "\n").collect(),
        [] => format!("{none}\n"),
        _ => table(),
    };
    print(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

/// Formats jobs as a table, or as one paragraph each if the terminal is too narrow.
pub(super) fn table(jobs: &[Listed], now_ms: u64) -> String {
    let mut table = new_table();
    table.set_header([
        "job", "status", "handler", "tenant", "attempts", "accepted", "detail", "error",
    ]);
    for listed @ Listed { summary: job, .. } in jobs {
        table.add_row([
            job.id.to_string(),
            status_name(listed.status, listed.halted).into(),
            job.handler.to_string(),
            job.tenant.to_string(),
            attempts(job),
            format!("{} ago", age(now_ms, job.accepted_ms)),
            detail_text(listed, now_ms),
            job.error.as_deref().map_or_default(error_line),
        ]);
    }
    if !has_room_for(&table) {
        return jobs.iter().map(|job| paragraph(job, now_ms)).collect();
    }
    let mut text = String::new();
    push(&mut text, &table);
    text
}

fn attempts(JobSummary { attempts, max_attempts, .. }: &JobSummary) -> String {
    retries::count(*max_attempts)
        .map_or_else(|| attempts.to_string(), |max| format!("{attempts}/{max}"))
}

fn paragraph(listed @ Listed { summary: job, .. }: &Listed, now_ms: u64) -> String {
    let JobSummary { id, handler, tenant, .. } = job;
    let attempts = attempts(job);
    let (accepted, detail_text) = (age(now_ms, job.accepted_ms), detail_text(listed, now_ms));
    let more =
        format!("tenant {tenant}, attempts {attempts}, accepted {accepted} ago, {detail_text}");
    let error = job.error.as_deref().map_or_default(|it| format!("    {}\n", error_line(it)));
    let status = status_name(listed.status, listed.halted);
    format!("{id}  {status:<9}  {handler}\n    {}\n{error}", more.trim_end_matches(", "))
}

fn status_name(status: JobStatus, is_halted: bool) -> &'static str {
    if is_halted { "halted" } else { status.name() }
}

/// Returns `true` if a flow waits for a signal or for children. Its due time then says nothing about when
/// it will run, and is a placeholder if the wait has no timeout.
fn has_event(waits: &[WaitReason]) -> bool {
    waits.iter().any(|wait| wait.event().is_some())
}

/// Returns the `detail` column: what the job waits for, when it finished, or where it runs.
fn detail_text(Listed { summary: job, halted, waits_for, .. }: &Listed, now_ms: u64) -> String {
    if *halted {
        return "waits for an operator".into();
    }
    let due = job.due_in.filter(|due| !due.is_zero() && !has_event(waits_for));
    let due = due.map(|due| format!("due in {}", short(due)));
    let wait = waits_for.first().map(|wait| match wait {
        WaitReason::Snooze { reason, is_for_event: false } => {
            format!("snoozed: {}", one_line(reason))
        }
        WaitReason::Snooze { .. } => format!("waits for {}", one_line(&wait.to_string())),
        wait => format!("waits for {wait}"),
    });
    if due.is_some() || wait.is_some() {
        return due.into_iter().chain(wait).collect::<Vec<_>>().join(", ");
    }
    match (job.due_in, job.finished_ms, &job.owner) {
        (Some(_), ..) => "due now".into(),
        (_, Some(ended), _) => format!("ended {} ago", age(now_ms, ended)),
        (_, _, Some(owner)) => format!("on {owner}"),
        _ => String::new(),
    }
}

/// Formats a job's details, one field per line, followed by its prerequisites, trace and attempts.
pub(super) fn record(
    Inspection { job, halted, waits_for, started_attempts, .. }: &Inspection,
    traced_job: &TracedJob,
    status: JobStatus,
    tree: &str,
    recorded: Option<&Recorded>,
    after: &[(JobId, JobState)],
) -> String {
    let JobDetails { summary, options, .. } = job;
    let outcome = recorded.map(outcome).filter(|outcome| *outcome != summary.state.name());
    let mut rows = vec![
        ("status", status_name(status, *halted).to_owned()),
        ("handler", summary.handler.to_string()),
        ("tenant", summary.tenant.to_string()),
        ("attempts", retries::out_of(summary.attempts, summary.max_attempts)),
        ("priority", summary.priority.to_string()),
        ("accepted", format!("{} by {}", time(summary.accepted_ms), job.origin)),
    ];
    let mut shown = options.clone();
    shown.queue.take_if(|queue| queue.as_str() == QueueName::DEFAULT);
    let values = serde_json::json!(shown);
    for name in OPTIONS.iter().map(|option| option.name).filter(|it| !SHOWN_ABOVE.contains(it)) {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), clean);
        rows.extend(values.get(name).map(|value| (name, text(value))));
    }
    let trace = options.traceparent.as_ref().and_then(|parent| TraceContext::new(parent, ""));
    let is_due = summary.due_in == Some(Duration::ZERO) && waits_for.is_empty();
    let waits: Vec<String> = waits_for.iter().map(|wait| clean(&wait.to_string())).collect();
    let remedy = "fix the cause, then resume it with `meshwork retry`; cancelling compensates it";
    let stop = traced_job.trace.stop.as_ref().map(|stop| {
        format!("{} the step `{}`", if stop.is_after { "after" } else { "at" }, clean(&stop.step))
    });
    let optional = [
        ("parent", traced_job.parent.map(|id| id.to_string())),
        ("run", (job.run > 1 || job.version.is_some()).then(|| job.run.to_string())),
        ("version", job.version.map(|n| n.to_string())),
        ("tick", job.tick_ms.map(time)),
        ("outcome", outcome.map(|outcome| outcome.replace('_', " "))),
        ("replaced", job.replaced_by.map(|newer| format!("by {newer}"))),
        ("due in", summary.due_in.filter(|due| !due.is_zero() && !has_event(waits_for)).map(short)),
        ("due", is_due.then(|| "now".to_owned())),
        ("waits for", (!waits.is_empty()).then(|| waits.join("\n"))),
        ("ended", summary.finished_ms.map(time)),
        ("node", summary.owner.as_ref().map(ToString::to_string)),
        ("progress", job.progress.as_ref().map(ToString::to_string)),
        ("trace", trace.map(|trace| trace.trace_id().to_owned())),
        ("crashes", Some(job.charges.crashes).filter(|n| *n > 0).map(|n| n.to_string())),
        ("lapses", Some(job.charges.lapses).filter(|n| *n > 0).map(|n| n.to_string())),
        ("arguments", Some(clean(&job.arguments))),
        ("result", job.result.as_deref().map(clean)),
        ("error", summary.error.as_deref().map(clean)),
        ("stopped", stop),
        ("remedy", halted.then(|| remedy.into())),
    ];
    rows.extend(optional.into_iter().filter_map(|(name, value)| Some((name, value?))));
    let mut text = format!("{}\n", summary.id);
    let width = rows.iter().map(|(name, _)| name.len()).fold(10, usize::max);
    for (name, value) in rows {
        let value = value.replace('\n', &format!("\n  {:width$} ", ""));
        text.push_str(&format!("  {name:width$} {value}\n"));
    }
    if !after.is_empty() {
        text.push_str("\nprerequisites (long lists are truncated)\n");
    }
    for (id, state) in after {
        text.push_str(&format!("  {id} {state}\n"));
    }
    text.push_str(tree);
    if !started_attempts.is_empty() {
        text.push_str("\nmost recent starts\n");
    }
    text.extend(started_attempts.iter().map(attempt));
    if !job.errors.is_empty() {
        text.push_str("\nmost recent failed attempts\n");
    }
    for AttemptError { at_ms, attempt, node, error } in &job.errors {
        text.push_str(&format!(
            "  {} attempt {attempt} on {node}: {}\n",
            time(*at_ms),
            // Indent continuation lines, so that none can be mistaken for another attempt.
            clean(error).replace('\n', "\n    ")
        ));
    }
    text
}

fn attempt(it: &AttemptRecord) -> String {
    let began = it.started_ms.map_or_else(|| "(not recorded)".into(), time);
    let ran = it.duration_ms.map(|ms| format!(" after {:?}", Duration::from_millis(ms)));
    let mut text = format!(
        "  {began} #{} on {}, {}{}\n",
        it.attempt,
        it.node,
        it.status,
        ran.unwrap_or_default()
    );
    let events = it.log.as_deref().and_then(|log| serde_json::from_str::<Vec<Value>>(log).ok());
    for event in events.unwrap_or_default() {
        text.push_str(&clean(&format!(
            "    {} {}\n",
            event["level"].as_str().unwrap_or_default(),
            event["fields"]
        )));
    }
    text
}

/// Replaces control characters other than newlines, so that a terminal does not interpret them.
pub(super) fn clean(text: &str) -> String {
    text.chars().map(|c| if c.is_control() && c != '\n' { ' ' } else { c }).collect()
}

/// Summarises an error. Uses the last line of a Python traceback, and the beginning of any other
/// error.
pub(super) fn error_line(error: &str) -> String {
    let last = error.trim_end().lines().next_back();
    one_line(last.filter(|_| error.contains("\n  File \"")).unwrap_or(error))
}

/// Truncates `text` and puts it on one line.
pub(super) fn one_line(text: &str) -> String {
    let mut line: String = text.chars().take(ERROR_CHARS_MAX).collect();
    if line.len() < text.len() {
        line.pop();
        line.push('…');
    }
    line.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

fn time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| unix_ms.to_string(), |time| time.to_string())
}

/// Formats the time between `then_ms` and `now_ms`.
pub(super) fn age(now_ms: u64, then_ms: u64) -> String {
    short(Duration::from_millis(now_ms.saturating_sub(then_ms)))
}

/// Formats a duration in a single unit, such as `3m`.
pub(super) fn short(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use crate::NodeId;
    use meshwork_protocol::store::Readiness;

    use super::*;

    fn job(n: u64, state: JobState) -> JobSummary {
        JobSummary {
            id: JobId::from_parts(n, [0; 10]),
            handler: "resize".parse().unwrap(),
            tenant: "acme".parse().unwrap(),
            key: None,
            priority: 0,
            state,
            attempts: 1,
            max_attempts: 5,
            accepted_ms: 1_000,
            due_in: None,
            finished_ms: None,
            owner: None,
            error: None,
        }
    }

    fn listed(summary: JobSummary) -> Listed {
        let status = JobStatus::of(summary.state, Readiness::Early);
        let queue = QueueName::default_queue();
        Listed {
            progress: None,
            summary,
            status,
            halted: false,
            queue,
            options: Default::default(),
            waits_for: vec![],
        }
    }

    #[test]
    fn waiting_job_shows_its_delay_and_the_first_reason_why_it_waits() {
        let detail = |due_s, waits_for| {
            let due_in = Some(Duration::from_secs(due_s));
            let summary = JobSummary { due_in, ..job(1, JobState::Scheduled) };
            detail_text(&Listed { waits_for, ..listed(summary) }, 0)
        };
        let paused = WaitReason::PausedQueue { queue: "mail".parse().unwrap() };
        let snooze = WaitReason::Snooze { reason: "not\npaid".into(), is_for_event: false };
        assert_eq!(detail(0, vec![]), "due now");
        assert_eq!(detail(0, vec![paused, snooze.clone()]), "waits for paused queue mail");
        assert_eq!(detail(60, vec![snooze]), "due in 60s, snoozed: not paid");
        for event in ["signal `paid`", "children of `ship`"] {
            let wait = WaitReason::Snooze {
                reason: format!("waiting for the {event}"),
                is_for_event: true,
            };
            assert_eq!(detail(365 * 86_400, vec![wait]), format!("waits for the {event}"));
        }
    }

    #[test]
    fn job_list_is_formatted_as_a_table() {
        let failed = JobSummary {
            due_in: Some(Duration::from_secs(7_300)),
            error: Some("no\nanswer\u{1b}[2J".into()),
            ..job(1, JobState::Failed)
        };
        let dead = JobSummary {
            finished_ms: Some(61_000),
            owner: Some(NodeId::new("a").unwrap()),
            error: Some("é".repeat(80)),
            ..job(2, JobState::Dead)
        };
        let running =
            JobSummary { owner: Some(NodeId::new("b").unwrap()), ..job(3, JobState::Running) };
        let jobs = [running, dead, failed].map(listed);
        let cut = format!("{}…", "é".repeat(71));
        assert_eq!(
            table(&jobs, 181_000).lines().collect::<Vec<_>>(),
            [
                " job                                   status    handler  tenant  attempts  accepted  detail        error",
                " 00000000-0003-7000-8000-000000000000  running   resize   acme    1/5       3m ago    on b",
                &format!(
                    " 00000000-0002-7000-8000-000000000000  dead      resize   acme    1/5       3m ago    ended 2m ago  {cut}"
                ),
                " 00000000-0001-7000-8000-000000000000  retrying  resize   acme    1/5       3m ago    due in 2h     no answer [2J",
            ]
        );
    }
}
