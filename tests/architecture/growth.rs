//! Checks that the manual states what limits the growth of each table in the stores.

use std::collections::BTreeSet;

use crate::sources::texts;

/// Returns the names of the permanent tables that the SQL in `source` creates, without the
/// `meshwork` prefix.
fn tables(source: &str) -> Vec<String> {
    let source = source.split_whitespace().collect::<Vec<_>>().join(" ");
    let source = source.replace("UNLOGGED ", "").replace("IF NOT EXISTS ", "");
    let names = source.split("CREATE TABLE ").skip(1).filter_map(|it| it.split([' ', '(']).next());
    names.map(|name| name.replace("meshwork.", "").replace("meshwork_", "")).collect()
}

#[test]
fn manual_states_what_limits_the_growth_of_each_store_table() {
    let mut files = texts(&["rs", "sql"]);
    files.retain(|(path, _)| path.starts_with("actors/src/store/"));
    let code = files.iter().filter_map(|(_, text)| text.split("mod tests {").next());
    let created: BTreeSet<_> = code.flat_map(tables).collect();
    let mut stated = BTreeSet::new();
    for row in
        include_str!("../../docs/reference/growth.md").lines().filter(|it| it.starts_with("| `"))
    {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        assert!(!cells[2].is_empty(), "{row} states no bound");
        stated.extend(cells[1].split('`').skip(1).step_by(2).map(String::from));
    }
    let odd: Vec<_> = created.symmetric_difference(&stated).collect();
    assert!(
        odd.is_empty(),
        "docs/reference/growth.md and the migrations differ in the tables {odd:?}"
    );
    assert!(created.len() > 25, "only {created:?} were found");
}
