//! Implements `meshwork status`, which prints a running node's status or streams its events.

use std::process::ExitCode;

use comfy_table::{CellAlignment, Table};
use meshwork_protocol::overview::attention::{HALT_REMEDY, HALT_RUNBOOK};

use crate::cli::args::StatusArgs;
use crate::cli::client::{self, ControlClient};
use crate::cli::text::{new_table, print, push};
use crate::monitoring::{AttentionKind, Urgency};
use crate::node::control::ndjson::to_line;
use crate::node::control::protocol::{ControlRequest, ControlResponse, ControlStatus};
use meshwork_actors::runtime::tenant_metrics::TenantMetrics;

const INSECURE: &str = "warning: insecure: any process that reaches this node can join\n";

/// Requests the node's status or events, and prints the response.
pub(crate) fn run(args: &StatusArgs) -> ExitCode {
    client::run(async {
        let request = if args.watch { ControlRequest::Watch } else { ControlRequest::Status };
        match ControlClient::ask(&args.node, request).await? {
            (_, ControlResponse::Status { status, .. }) if args.json => {
                print(&to_line(&status)).map(drop)
            }
            (_, ControlResponse::Status { status, .. }) => {
                print(table(&status).as_bytes()).map(drop)
            }
            (mut client, watching @ ControlResponse::Watching { .. }) => {
                let mut next = Some(to_line(&watching));
                while let Some(line) = next
                    && print(&line)?
                {
                    next = client.line().await?;
                }
                Ok(())
            }
            (client, other) => Err(client.unexpected(&other)),
        }
    })
}

fn table(status: &ControlStatus) -> String {
    let mut text = format!(
        "{}: generation {}, gossip {}, steal {}\n{}\nkeys: {}\n{}\n",
        status.id,
        status.generation,
        status.gossip,
        status.steal,
        health(status),
        status.keys.summary,
        if status.insecure { INSECURE } else { "" },
    );
    let mut members = new_table();
    members.set_header([
        "member",
        "state",
        "generation",
        "incarnation",
        "gossip",
        "steal",
        "round trip",
        "tags",
    ]);
    for member in &status.members {
        let round_trip = status.round_trips_us.get(&member.id);
        members.add_row([
            member.id.to_string(),
            member.state.name().into(),
            member.generation.to_string(),
            member.incarnation.to_string(),
            member.gossip.to_string(),
            member.steal.to_string(),
            round_trip.map_or(String::new(), |us| format!("{:.1} ms", *us as f64 / 1_000.0)),
            member.tags.to_string(),
        ]);
    }
    push(&mut text, &members);
    let load = status.load;
    text.push_str(&format!(
        "\ndeque: {} waiting, {} of them stealable; {} running in {} slots; {:.1} ms per job\n\n",
        load.queued,
        load.stealable,
        load.running,
        load.slots,
        f64::from(load.service_us) / 1_000.0,
    ));
    if let Some(nodes @ 1..) = status.counters.get("nodes_unlinked").copied() {
        text.push_str(&format!("unlinked nodes: {nodes}; `meshwork nodes` lists them\n\n"));
    }
    text.push_str(&affinity(status));
    match &status.store {
        None => text.push_str("store: unavailable\n\n"),
        Some(states) => {
            let rows = states.iter().filter(|(_, n)| **n > 0);
            let rows: Vec<_> = rows.map(|(state, n)| format!("{n} {state}")).collect();
            let rows = if rows.is_empty() { "no jobs".into() } else { rows.join(", ") };
            text.push_str(&format!("store: {rows}\n\n"));
        }
    }
    if !status.unserved.is_empty() {
        let rows = status.unserved.iter().map(|(handler, n)| format!("{handler} ({n})"));
        let rows = rows.collect::<Vec<_>>().join(", ");
        text.push_str(&format!("jobs whose handler or queue no node serves: {rows}\n\n"));
    }
    if !status.halted.is_empty() {
        let rows = status.halted.iter().map(|(handler, n)| format!("{handler} ({n})"));
        let rows = rows.collect::<Vec<_>>().join(", ");
        text.push_str(&format!("halted flows: {rows}\n{HALT_REMEDY}; see {HALT_RUNBOOK}\n\n"));
    }
    text.push_str(&attention(status));
    for scope in &status.quarantined {
        let tenant = scope.tenant.as_ref().map_or_default(|it| format!(" for tenant {it}"));
        let handler = &scope.handler;
        text.push_str(&format!(
            "quarantined: {handler}{tenant} fails here but not on other nodes\n\n"
        ));
    }
    if !status.tenants.is_empty() {
        push(&mut text, &tenants(&status.tenants));
        text.push('\n');
    }
    let mut counters = new_table();
    for (name, value) in &status.counters {
        counters.add_row([name.clone(), value.to_string()]);
    }
    if let Some(values) = counters.column_mut(1) {
        values.set_cell_alignment(CellAlignment::Right);
    }
    push(&mut text, &counters);
    text
}

/// Returns a paragraph for each problem that needs attention. Skips unserved jobs and halted flows,
/// which the status already shows with exact counts.
fn attention(status: &ControlStatus) -> String {
    let problems = status.attention.as_deref().unwrap_or_default();
    let counted = [AttentionKind::Unserved, AttentionKind::HaltedFlow].map(AttentionKind::name);
    let mut text = String::new();
    for it in problems.iter().filter(|it| !counted.contains(&it.kind.as_str())) {
        let note = if it.severity == Urgency::Critical { " (critical)" } else { "" };
        text.push_str(&format!(
            "needs attention{note}: {}\n\n",
            it.message.replace(char::is_control, " ")
        ));
    }
    text
}

/// Returns the line with the affinity hit rate, or an empty string if the node has run no job with
/// a routing key.
fn affinity(status: &ControlStatus) -> String {
    let count = |name: &str| status.counters.get(name).copied().unwrap_or_default();
    let (hits, jobs) = (count("keyed_jobs_on_owner"), count("keyed_jobs"));
    if jobs == 0 {
        return String::new();
    }
    let percent = 100.0 * hits as f64 / jobs as f64;
    format!("affinity: {percent:.1} % of {jobs} keyed jobs here ran on their key's owner\n\n")
}

/// Describes the node's assessment of its own health.
fn health(status: &ControlStatus) -> String {
    match (status.health.is_isolated, status.health.score) {
        (true, _) => "isolated: no other member responds to this node".into(),
        (false, 0) => "healthy".into(),
        (false, score) => {
            format!(
                "degraded: this node is slow or hard to reach (score {score} of 8; 0 is healthy)"
            )
        }
    }
}

/// Returns a table of usage per tenant, with times in milliseconds.
fn tenants(tenants: &[TenantMetrics]) -> Table {
    let mut table = new_table();
    table.set_header([
        "tenant",
        "attempts",
        "shed",
        "avg queued ms",
        "max queued ms",
        "avg delay ms",
        "max delay ms",
        "busy ms",
        "max poll ms",
        "max debt ms",
        "polls/wake",
    ]);
    let ms = |us: u64| format!("{:.1}", us as f64 / 1_000.0);
    for row in tenants {
        table.add_row([
            row.tenant.as_ref().map_or("(others)".into(), ToString::to_string),
            row.attempts.to_string(),
            row.shed.to_string(),
            ms(row.queued_us_mean),
            ms(row.queued_us_max),
            ms(row.delay_us_mean),
            ms(row.delay_us_max),
            ms(row.busy_us),
            ms(row.poll_us_max),
            ms(row.debt_us_max),
            format!("{:.2}", row.polls as f64 / row.wakes.max(1) as f64),
        ]);
    }
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::NodeId;
    use crate::membership::{Generation, LocalHealth, Member, MemberState};
    use crate::monitoring::Load;

    use super::*;

    #[test]
    fn status_table_lists_members_tenants_and_counters() {
        let addr = |port| format!("127.0.0.1:{port}").parse().unwrap();
        let member = |id, state| Member {
            id: NodeId::new(id).unwrap(),
            generation: Generation(2),
            incarnation: Default::default(),
            state,
            gossip: addr(1),
            steal: addr(2),
            handlers: Default::default(),
            accusers: Default::default(),
            tags: crate::membership::Tags::new([("zone", "eu")]).unwrap(),
        };
        let load =
            Load { queued: 7, stealable: 5, running: 4, slots: 4, service_us: 20_500, version: 1 };
        let mut acme = TenantMetrics::default();
        acme.tenant = Some("acme".parse().unwrap());
        (acme.attempts, acme.queued_us_mean, acme.busy_us) = (7, 1_250, 34_000);
        let status = ControlStatus {
            id: NodeId::new("a").unwrap(),
            generation: Generation(2),
            gossip: addr(1),
            steal: addr(2),
            members: vec![member("a", MemberState::Alive), member("b", MemberState::Dead)],
            round_trips_us: BTreeMap::from([(NodeId::new("b").unwrap(), 2_340)]),
            health: LocalHealth::new(0, false),
            keys: crate::node::control::protocol::KeyringSummary::of(&Default::default()),
            insecure: true,
            load,
            counters: BTreeMap::from([("local_pops".into(), 12)]),
            store: Some(BTreeMap::from([("queued".into(), 0), ("running".into(), 4)])),
            unserved: BTreeMap::from([("archive".into(), 3)]),
            halted: BTreeMap::new(),
            attention: Some(vec![crate::node::control::protocol::Problem {
                kind: "stuck_job".into(),
                severity: Urgency::Critical,
                message: "two\nlines".into(),
            }]),
            quarantined: Vec::new(),
            tenants: vec![acme],
        };
        assert_eq!(
            table(&status).lines().collect::<Vec<_>>(),
            [
                "a: generation 2, gossip 127.0.0.1:1, steal 127.0.0.1:2",
                "healthy",
                "keys: no key",
                "warning: insecure: any process that reaches this node can join",
                "",
                " member  state  generation  incarnation  gossip       steal        round trip  tags",
                " a       alive  2           0            127.0.0.1:1  127.0.0.1:2              zone=eu",
                " b       dead   2           0            127.0.0.1:1  127.0.0.1:2  2.3 ms      zone=eu",
                "",
                "deque: 7 waiting, 5 of them stealable; 4 running in 4 slots; 20.5 ms per job",
                "",
                "store: 4 running",
                "",
                "jobs whose handler or queue no node serves: archive (3)",
                "",
                "needs attention (critical): two lines",
                "",
                " tenant  attempts  shed  avg queued ms  max queued ms  avg delay ms  max delay ms  busy ms  max poll ms  max debt ms  polls/wake",
                " acme           7     0            1.2            0.0           0.0           0.0     34.0          0.0          0.0        0.00",
                "",
                " local_pops  12",
            ]
        );
    }
}
