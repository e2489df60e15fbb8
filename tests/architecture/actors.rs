//! Checks the actor tables of docs/internals/runtime.md and ARCHITECTURE.md against the actors and
//! connections that a node records when it starts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork::Mesh;
#[cfg(target_os = "linux")]
use meshwork::passes::Passes;
use meshwork::testing::WiringRecord;

use crate::sources::workspace;

/// The name that the tables use for the receiver of store requests, whichever kind of store it is.
const STORE: &str = "Store";

/// The page with the full tables of messages and shared state.
const RUNTIME: &str = "docs/internals/runtime.md";

#[derive(Clone, Debug)]
struct Row {
    arbiter: String,
    bound: String,
    receives: String,
    sends: String,
}

/// Returns the rows of the table in `page` whose header begins with `head`.
fn table<const CELLS: usize>(page: &str, head: &str) -> Vec<[String; CELLS]> {
    let text = std::fs::read_to_string(workspace().join(page)).unwrap();
    let table = text.split(head).nth(1).unwrap_or_else(|| panic!("{page} has no table {head}"));
    let lines = table.split("\n\n").next().unwrap_or_default().lines().skip(2);
    lines
        .map(|line| {
            let cells = line.trim_start_matches("| ").trim_end_matches('|');
            let cells = cells.split("| ").map(|cell| cell.trim().to_owned());
            let cells: Vec<String> = cells.collect();
            cells.try_into().unwrap_or_else(|cells| panic!("not {CELLS} cells: {cells:?}"))
        })
        .collect()
}

/// Returns the rows of the actor table by actor name. Tasks, which have no arbiter of their own,
/// are listed separately.
fn rows() -> BTreeMap<String, Row> {
    let mut rows = BTreeMap::new();
    for [actors, arbiter, bound, receives, sends] in table(RUNTIME, "| actor | arbiter |") {
        for actor in actors.split(", ") {
            let row = Row {
                arbiter: arbiter.clone(),
                bound: bound.clone(),
                receives: receives.clone(),
                sends: sends.clone(),
            };
            rows.insert(actor.trim_matches('`').to_owned(), row);
        }
    }
    rows
}

/// Returns the `(message, receiver)` pairs that each task sends.
fn tasks() -> BTreeMap<String, BTreeSet<(String, String)>> {
    let tasks = table(RUNTIME, "| task | sends |").into_iter();
    tasks.map(|[task, sends]| (task.trim_matches('`').to_owned(), sent(&sends))).collect()
}

/// Parses a cell such as "`A`, `B` to X, Y; `C` to Z" into `(message, receiver)` pairs.
fn sent(cell: &str) -> BTreeSet<(String, String)> {
    let mut pairs = BTreeSet::new();
    for part in cell.split("; ") {
        let Some((messages, receivers)) = part.split_once(" to ") else { continue };
        for message in messages.split(", ") {
            for receiver in receivers.split(", ") {
                pairs.insert((message.trim_matches('`').to_owned(), receiver.to_owned()));
            }
        }
    }
    pairs
}

/// Returns the wiring record of a node with all components enabled.
pub(crate) async fn recorded() -> WiringRecord {
    #[cfg(target_os = "linux")]
    let directory = tempfile::tempdir().unwrap();
    let builder = Mesh::builder("a").store(meshwork::Store::memory());
    #[cfg(target_os = "linux")]
    let builder = builder.passes(Passes::builder(directory.path()));
    let mesh = builder.start().await.unwrap();
    let record = mesh.wiring().clone();
    mesh.shutdown(Duration::from_secs(5)).await;
    record
}

/// The store actors that the test's node does not start.
const DATABASES: [&str; 2] = ["PostgresStore", "SqliteStore"];

#[test_macros::actix]
#[cfg_attr(not(target_os = "linux"), ignore = "includes the actors of passes")]
async fn actor_table_matches_wiring() {
    let record = recorded().await;
    let rows = rows();
    let actors: BTreeSet<&str> = record.actors.iter().map(|a| a.name).collect();
    let documented: BTreeSet<&str> =
        rows.keys().map(String::as_str).filter(|name| !DATABASES.contains(name)).collect();
    assert_eq!(documented, actors, "the table has every actor that is started, and no other");
    assert_matches_table(&record, &rows);
    for (task, documented) in tasks() {
        assert_eq!(documented, edges_of(&record, &task), "what {task} sends");
    }
    let senders: BTreeSet<&str> = record.edges.iter().map(|edge| edge.from).collect();
    let unknown: Vec<_> = senders
        .into_iter()
        .filter(|from| !rows.contains_key(*from) && !tasks().contains_key(*from))
        .collect();
    assert!(unknown.is_empty(), "no row says what these send: {unknown:?}");
}

#[test]
fn the_overview_lists_the_same_actors_and_arbiters_as_the_full_table() {
    let mut overview = BTreeMap::new();
    for [actors, arbiter, _role] in table("ARCHITECTURE.md", "| actor | arbiter |") {
        for actor in actors.split(", ") {
            overview.insert(actor.trim_matches('`').to_owned(), arbiter.clone());
        }
    }
    let full: BTreeMap<String, String> =
        rows().into_iter().map(|(actor, row)| (actor, row.arbiter)).collect();
    assert_eq!(overview, full, "ARCHITECTURE.md (left) and {RUNTIME} (right)");
}

#[test_macros::actix]
#[cfg_attr(not(target_os = "linux"), ignore = "includes the actors of passes")]
async fn shared_state_table_matches_wiring() {
    let record = recorded().await;
    let mut documented = BTreeSet::new();
    for [state, _, writers, readers] in table(RUNTIME, "| state | what it is |") {
        for (holders, writes) in [(writers, true), (readers, false)] {
            for holder in holders.split(", ").filter(|holder| !holder.is_empty()) {
                documented.insert((state.trim_matches('`').to_owned(), writes, holder.to_owned()));
            }
        }
    }
    let shares = record.shares.iter();
    let wired: BTreeSet<(String, bool, String)> =
        shares.map(|share| (share.state.into(), share.writes, share.holder.into())).collect();
    assert_eq!(documented, wired);
}

#[cfg(target_os = "linux")]
#[test_macros::actix]
async fn actor_table_matches_wiring_of_standalone_passes() {
    let directory = tempfile::tempdir().unwrap();
    let rows = rows();
    let passes = Passes::builder(directory.path()).start().await.unwrap();
    let record = passes.workers().wiring().unwrap().clone();
    passes.shutdown(Duration::from_secs(5)).await;
    let mut actors: Vec<&str> = record.actors.iter().map(|a| a.name).collect();
    actors.sort_unstable();
    let all = ["HeartbeatWriter", "PassSubmitter", "PassWorker", "ResultCollector", "Watchdog"];
    assert_eq!(actors, all);
    let rows = rows.into_iter().map(|(name, mut row)| {
        // The collector only sends messages when it is part of a node.
        if name == "ResultCollector" {
            row.sends.clear();
        }
        (name, row)
    });
    assert_matches_table(&record, &rows.collect());

    let workers = Passes::builder(directory.path()).start_workers().await.unwrap();
    let record = workers.wiring().unwrap().clone();
    workers.shutdown(Duration::from_secs(5)).await;
    assert!(record.actors.iter().all(|actor| actor.name != "PassSubmitter"));
    assert_eq!(record.edges, []);
}

fn edges_of(record: &WiringRecord, sender: &str) -> BTreeSet<(String, String)> {
    let edges = record.edges.iter().filter(|edge| edge.from == sender);
    edges.map(|edge| (edge.message.to_owned(), edge.to.to_owned())).collect()
}

/// Asserts that each recorded actor and recipient matches its row in the table.
fn assert_matches_table(record: &WiringRecord, rows: &BTreeMap<String, Row>) {
    let actors: BTreeSet<&str> = record.actors.iter().map(|a| a.name).collect();
    for actor in &record.actors {
        let row = &rows[actor.name];
        assert_eq!(row.arbiter, actor.arbiter, "arbiter of {}", actor.name);
        assert_eq!(row.bound, actor.bound.to_string(), "bound of {}", actor.name);
        let wired = edges_of(record, actor.name);
        let documented: BTreeSet<(String, String)> = sent(&row.sends)
            .into_iter()
            .filter(|(_, receiver)| receiver == STORE || actors.contains(receiver.as_str()))
            .collect();
        assert_eq!(documented, wired, "what {} sends", actor.name);
    }
    for edge in &record.edges {
        let to = if edge.to == STORE { "MemoryStore" } else { edge.to };
        let receives = &rows[to].receives;
        let named = receives.split(", ").any(|cell| cell.trim_matches('`') == edge.message);
        assert!(
            named,
            "{} receives {} from {}, which the table does not say",
            edge.to, edge.message, edge.from
        );
    }
}
