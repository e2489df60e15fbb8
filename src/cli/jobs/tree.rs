//! Prints the trace of a flow as a tree, with the traces of its children nested in it.

use std::time::Duration;

use meshwork_actors::admin::Admin;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_protocol::flow::trace::{Bar, BarKind, BarStatus, Trace, TracedValue};
use meshwork_protocol::store::{JobSummary, StoreResult};
use serde::Serialize;

use super::show::{clean, error_line, one_line, short, to_json};
use crate::JobId;

/// The maximum number of child jobs and groups of children to expand in the tree. Each costs
/// several store requests.
const EXPANDED_MAX: usize = 25;
/// The maximum number of children listed per step.
const SIBLINGS_MAX: usize = 5;

struct Tree<'a> {
    admin: Admin<'a>,
    accepted_ms: u64,
    now_ms: u64,
    /// The number of expandable trace entries seen so far, including those beyond `EXPANDED_MAX`.
    branches: usize,
    text: String,
}

/// Renders a flow's trace as a tree. Returns an empty string if the trace is empty.
pub(super) async fn read(admin: Admin<'_>, job: &JobSummary, trace: &Trace) -> StoreResult<String> {
    if trace.bars.is_empty() {
        return Ok(String::new());
    }
    let text = format!("\n{:>8} {:>7}  flow (long values are truncated)\n", "start", "took");
    let mut tree =
        Tree { admin, accepted_ms: job.accepted_ms, now_ms: unix_ms(), branches: 0, text };
    tree.add(job.id, &trace.bars, 0, "").await?;
    if tree.branches > EXPANDED_MAX || trace.cut_short {
        tree.text
            .push_str("the tree was cut short; `meshwork jobs ID` shows the steps of a child\n");
    }
    Ok(tree.text)
}

impl Tree<'_> {
    /// Adds a line for each trace entry in `bars`, followed by its descendants. A final line counts
    /// the `omitted` entries.
    async fn add(
        &mut self,
        flow: JobId,
        bars: &[Bar],
        omitted: usize,
        indent: &str,
    ) -> StoreResult<()> {
        for (nth, bar) in bars.iter().enumerate() {
            let is_last = nth + 1 == bars.len() + omitted;
            let (branch, trunk) = if is_last { ("└─", "   ") } else { ("├─", "│  ") };
            let start = format!("+{}", length(bar.start_ms.saturating_sub(self.accepted_ms)));
            let took_ms = bar.end_ms.unwrap_or(self.now_ms).saturating_sub(bar.start_ms);
            let took = if took_ms == 0 { String::new() } else { length(took_ms) };
            let label = label(bar, self.now_ms);
            self.text.push_str(&format!("{start:>8} {took:>7}  {indent}{branch} {label}\n"));
            if let Some((flow, bars, omitted)) = self.below(flow, bar).await? {
                Box::pin(self.add(flow, &bars, omitted, &format!("{indent}{trunk}"))).await?;
            }
        }
        if omitted > 0 {
            self.text.push_str(&format!("{:18}{indent}└─ and {omitted} more\n", ""));
        }
        Ok(())
    }

    /// Reads the trace entries nested under `bar`. Returns the flow that they belong to, the
    /// entries, and the number of omitted entries.
    async fn below(
        &mut self,
        flow: JobId,
        bar: &Bar,
    ) -> StoreResult<Option<(JobId, Vec<Bar>, usize)>> {
        if bar.job.is_none() && bar.counts.is_empty() {
            return Ok(None);
        }
        self.branches += 1;
        if self.branches > EXPANDED_MAX {
            return Ok(None);
        }
        let Some(job) = bar.job else {
            let page = self.admin.children(flow, Some(&*bar.name), None, 0).await?;
            let Some(mut page) = page else { return Ok(None) };
            page.bars.truncate(SIBLINGS_MAX);
            return Ok(Some((flow, page.bars, page.total.saturating_sub(SIBLINGS_MAX))));
        };
        let Some(found) = self.admin.inspect(job, 0).await? else { return Ok(None) };
        Ok(Some((job, self.admin.traced_job(&found).await?.trace.bars, 0)))
    }
}

fn label(bar: &Bar, now_ms: u64) -> String {
    let status = word(&bar.status);
    let mut parts = match (bar.kind, &bar.subject) {
        (BarKind::Children, _) if bar.counts.is_empty() => vec!["none".to_owned()],
        (BarKind::Children, _) => {
            bar.counts.iter().map(|(status, count)| format!("{count} {}", word(status))).collect()
        }
        (BarKind::Wait, Some(events)) => vec![match bar.status {
            BarStatus::Waiting => format!("began to wait for {events}"),
            BarStatus::Ended => format!("ended with {events}"),
            _ => format!("{status} without {events}"),
        }],
        (BarKind::Attempt, Some(node)) => vec![format!("{status} on {node}")],
        (BarKind::Step, Some(next)) => vec![format!("{status} with {next}")],
        _ => vec![status],
    };
    parts.extend(bar.job.zip(bar.subject.as_ref()).map(|(id, handler)| format!("{handler} {id}")));
    if let Some(left_ms) = bar.due_ms.and_then(|due_ms| due_ms.checked_sub(now_ms)) {
        let verb = match bar.kind {
            BarKind::Sleep => "wakes",
            BarKind::Step => "runs again",
            _ => "times out",
        };
        parts.push(format!("{verb} in {}", length(left_ms)));
    }
    parts.extend(
        bar.value.as_ref().map(TracedValue::json).filter(|json| *json != "null").map(one_line),
    );
    parts.extend(bar.error.as_deref().map(error_line));
    clean(&format!("{} {}: {}", word(&bar.kind), bar.name, parts.join(", ")))
}

/// Returns the name of a kind or a status.
fn word(name: &impl Serialize) -> String {
    to_json(name).trim_matches('"').replace('_', " ")
}

fn length(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms}ms"),
        1_000..120_000 => format!("{}.{}s", ms / 1_000, ms % 1_000 / 100),
        _ => short(Duration::from_millis(ms)),
    }
}
