//! Checks that no crate has an import cycle between its files or between its folders.
//!
//! The check runs on each folder. Its parts are the folder's `mod.rs`, its other files and its
//! subfolders, and the imports among those parts must be acyclic.
//!
//! A store's feature folders, such as `jobs` and `flows`, depend on each other: finishing a job
//! updates its flow, and a flow inserts jobs. The check therefore treats the contents of these
//! folders as if they were directly in the store's folder.

use std::collections::{BTreeMap, BTreeSet};

use petgraph::algo::tarjan_scc;
use petgraph::graphmap::DiGraphMap;

use crate::imports::Imports;
use crate::report;
use crate::sources::{Crate, SourceFile, crates};
use crate::store_layout::topic;

/// Returns the module path of a file. In a store, a feature folder and its child count as one
/// segment, such as `flows/signals`.
fn part_path(file: &SourceFile) -> Vec<String> {
    let mut path = file.module.clone();
    if let Some(topic) = topic(&file.path)
        && let Some(at) = path.windows(2).position(|pair| pair.join("/") == topic)
    {
        path.splice(at..at + 2, [topic]);
    }
    path
}

/// Returns each import cycle in `sources`, as its parts and the imports that form it.
fn cycles(sources: &Crate) -> BTreeMap<BTreeSet<String>, BTreeSet<(String, String)>> {
    let imports = Imports::new(sources);
    let paths: Vec<_> = sources.files.iter().map(part_path).collect();
    let mut levels: BTreeMap<&[String], Vec<(usize, usize)>> = BTreeMap::new();
    for (from, needed) in imports.of.iter().enumerate() {
        for &to in needed {
            let (a, b) = (&paths[from], &paths[to]);
            let common = a.iter().zip(b).take_while(|(a, b)| a == b).count();
            levels.entry(&a[..common]).or_default().push((from, to));
        }
    }
    let mut cycles = BTreeMap::new();
    for (level, edges) in levels {
        // The name of the part that contains a file, or `None` for the folder's own module file.
        let part = |file: usize| paths[file].get(level.len()).map(String::as_str);
        let mut graph = DiGraphMap::<Option<&str>, ()>::new();
        for &(from, to) in &edges {
            graph.add_edge(part(from), part(to), ());
        }
        for cycle in tarjan_scc(&graph).into_iter().filter(|parts| parts.len() > 1) {
            let within: BTreeSet<(String, String)> = edges
                .iter()
                .filter(|(from, to)| cycle.contains(&part(*from)) && cycle.contains(&part(*to)))
                .map(|&(from, to)| {
                    (sources.files[from].path.clone(), sources.files[to].path.clone())
                })
                .collect();
            let parts = cycle
                .into_iter()
                .map(|name| [&level.join("::"), name.unwrap_or("(its own file)")].join("::"));
            cycles.insert(parts.collect(), within);
        }
    }
    cycles
}

#[test]
fn no_two_files_and_no_two_folders_import_each_other() {
    let all = crates();
    let mut found = 0;
    let mut text = String::new();
    for (parts, imports) in all.iter().flat_map(cycles) {
        found += 1;
        text.push_str(&format!("cycle: {}\n", Vec::from_iter(parts).join(", ")));
        for (from, to) in imports {
            text.push_str(&format!("    {from} needs {to}\n"));
        }
    }
    report(&format!("\ncycles {found}\n"));
    assert_eq!(found, 0, "move the shared items to a file that both parts can import:\n{text}");
}
