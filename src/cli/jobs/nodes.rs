//! Implements `meshwork nodes` and `drain`, which reach the nodes of all machines through the store.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use meshwork_actors::admin::Admin;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_protocol::overview::linking;
use serde_json::json;

use crate::NodeId;
use crate::cli::database::{self, Fallible};
use crate::cli::jobs::args::StoreArgs;
use crate::cli::jobs::show;
use crate::cli::text::{align, new_table, push};
use crate::cli::{hints, output};
use crate::membership::{NodeState, NodeStatus};

/// How often `drain --wait` checks whether the node has stopped.
const WAIT_POLL: Duration = Duration::from_millis(250);

#[derive(Args, Clone, Debug)]
#[command(
    about = "List the nodes of the mesh, with their rates and errors",
    long_about = "Lists the nodes on all machines, from the reports that they write to the \
                  database about every 5 s. Rates count attempts, averaged over the last \
                  minute.\n\n\
                  A node is alive, draining, or unreachable if it has not renewed its lease in \
                  time. It is listed until it has shut down or another node has taken over its \
                  jobs.",
    after_help = "Examples:\n  \
                  meshwork nodes --db jobs.db\n  \
                  meshwork nodes --json  also shows the rates of each queue"
)]
pub(crate) struct NodesArgs {
    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Args, Clone, Debug)]
#[command(
    about = "Ask a node on any machine to shut down gracefully",
    long_about = "Asks a node to stop gracefully, as SIGTERM does. Its running jobs have \
                  until its drain_limit to finish, and are then aborted. The node \
                  receives the request through the database when it next renews its lease, by \
                  default within 5 s. `meshwork node` then exits with status 0.\n\n\
                  The request cannot be withdrawn. It does not affect the node after a restart.\n\n\
                  The exit status is 1 if there is no such node, or if the node is unreachable \
                  during --wait.",
    after_help = "Examples:\n  \
                  meshwork drain worker-3 --db jobs.db\n  \
                  meshwork drain worker-3 --wait  return once the node has stopped"
)]
pub(crate) struct DrainArgs {
    /// Name of the node, as listed by `meshwork nodes`
    node: NodeId,

    /// Wait until the node has stopped
    #[arg(long)]
    wait: bool,

    #[command(flatten)]
    store: StoreArgs,
}

/// Lists the nodes.
pub(crate) fn run_nodes(args: &NodesArgs) -> ExitCode {
    database::with_admin(args.store.db.as_ref(), async |admin| {
        let nodes = admin.nodes().await?;
        show::list(&nodes, args.store.json, "no node is running", || table(&nodes, unix_ms()))
    })
}

/// Drains a node.
pub(crate) fn run_drain(args: &DrainArgs) -> ExitCode {
    let node = &args.node;
    database::with_admin(args.store.db.as_ref(), async |admin| {
        let unknown = || format!("no node named `{node}` is running; see `meshwork nodes`");
        let Some(before) = find(admin, node).await? else {
            return Err(hints::explain(admin, node.as_str(), unknown()).await.into());
        };
        if !admin.drain(node).await? {
            return Err(unknown().into());
        }
        admin.mark(true, format!("node {node} was asked to drain")).await;
        let say = |text: &str| {
            if !args.store.json {
                output::out(text);
            }
        };
        say(&format!("{node} was asked to drain"));
        if args.wait {
            say(&wait(admin, &before).await?);
        } else if before.state == NodeState::Unreachable {
            output::err(&format!("warning: {}", unreachable(node)));
        }
        if args.store.json {
            output::out(&json!({ "node": node, "generation": before.generation }).to_string());
        }
        Ok(ExitCode::SUCCESS)
    })
}

async fn find(admin: Admin<'_>, node: &NodeId) -> Fallible<Option<NodeStatus>> {
    let nodes = admin.nodes().await?;
    Ok(nodes.into_iter().find(|it| it.node == *node))
}

/// Waits until the lease of `drained` has ended, and describes the result.
async fn wait(admin: Admin<'_>, drained: &NodeStatus) -> Fallible<String> {
    let node = &drained.node;
    loop {
        match find(admin, node).await? {
            None => return Ok(format!("{node} has stopped")),
            Some(NodeStatus { generation, .. }) if generation != drained.generation => {
                return Ok(format!("{node} is running again, as generation {generation}"));
            }
            Some(NodeStatus { state: NodeState::Unreachable, .. }) => {
                return Err(unreachable(node).into());
            }
            Some(_) => actix_rt::time::sleep(WAIT_POLL).await,
        }
    }
}

fn unreachable(node: &NodeId) -> String {
    format!(
        "{node} no longer renews its lease, so it may never receive the request; check its process \
         on its machine"
    )
}

fn table(nodes: &[NodeStatus], now_ms: u64) -> String {
    let mut table = new_table();
    table.set_header([
        "node",
        "state",
        "version",
        "running",
        "succeeded/s",
        "failed/s",
        "last error",
    ]);
    for node in nodes {
        let error = node.last_error.as_deref().zip(node.last_error_ms).map(|(error, at_ms)| {
            format!("{} ago, {}", show::age(now_ms, at_ms), show::one_line(error))
        });
        table.add_row([
            node.node.to_string(),
            node.state.name().into(),
            show::one_line(node.version.as_deref().unwrap_or_default()),
            format!("{}/{}", node.running, node.slots),
            format!("{:.2}", node.succeeded_per_s),
            format!("{:.2}", node.failed_per_s),
            error.unwrap_or_default(),
        ]);
    }
    align(&mut table, &[3, 4, 5]);
    let mut text = String::new();
    push(&mut text, &table);
    for node in nodes.iter().filter(|node| !node.quarantined.is_empty()) {
        text += &format!("{} is quarantined for {}\n", node.node, node.quarantined.join(", "));
    }
    if linking::advice(nodes).is_some() {
        text.extend(nodes.iter().filter_map(|it| linking::describe(it, nodes)).map(|it| it + "\n"));
    }
    text
}
