//! Lists the functions and views that applications use, for the tests that must cover all of them.

use std::fs;
use std::path::Path;

use meshwork_actors::store::postgres::{PostgresOptions, migrate};
use meshwork_test_support::stores::SERVER;
use meshwork_test_support::workspace;

use super::fixtures::database;

const RECEIVER: &str = "'00000000-0000-7000-8000-000000000070'";

/// An example call of each entry point, with the first schema version that supports it. `#` is
/// replaced with a unique name, and `@` with the id of the job that receives the signals.
const USES: [(usize, &str); 17] = [
    (2, "meshwork.enqueue('idle', '1', debounce_key => '#', debounce_for => '1 h')"),
    (2, "meshwork.enqueue('idle', '1'::json, queue => 'q', max_attempts => 1, limit_key => 'k')"),
    (2, "meshwork.enqueue('idle', '1'::jsonb, after => ARRAY[@::uuid])"),
    (2, r##"meshwork.enqueue_json('{"handler": "idle", "unique": "#"}')"##),
    (2, r#"meshwork.enqueue_json('{"handler": "idle", "serial": "s"}'::json)"#),
    (2, r#"meshwork.enqueue_json('[{"handler": "idle"}]'::jsonb)"#),
    (2, "(SELECT j.state FROM meshwork.job j WHERE j.id = @)"),
    (3, "meshwork.reserve_keys('{NULL}', '{idle}', '{default}', '{reserved #}')"),
    (3, "meshwork.signal(@, 'à€', '1', '#')"),
    (3, "meshwork.signal(@, 'bare', id => '#')"),
    (
        3,
        "meshwork.signal(handler => 'idle', unique_key => 'k', name => 'a', payload => '1', id => '#')",
    ),
    (4, "meshwork.signal(NULL, 'b', '1', '#', 'idle', 'k')"),
    (4, "meshwork.signal(@, 'c', '1'::json)"),
    (4, "meshwork.signal(@, 'd', payload => '1'::jsonb, id => '#')"),
    (4, "meshwork.signal(job => @, name => 'e', payload => '1'::jsonb)"),
    (4, "meshwork.signal(handler => 'idle', unique_key => 'k', name => 'f', payload => '1'::json)"),
    (
        4,
        "meshwork.signal(handler => 'idle', unique_key => 'k', name => 'g'::text, payload => '1'::jsonb)",
    ),
];

/// Returns a statement that enqueues the job that the calls in `USES` refer to. No node has its
/// handler.
pub(super) fn enqueue_receiver() -> String {
    format!("SELECT meshwork.enqueue('idle', '0', id => {RECEIVER}, unique_key => 'k')")
}

/// Returns a query for each entry of [`USES`] that schema `version` supports. `name` makes the keys
/// and ids unique.
pub(super) fn uses(version: usize, name: &str) -> Vec<String> {
    let known = USES.iter().filter(|(since, _)| *since <= version);
    known
        .map(|(_, it)| format!("SELECT {}", it.replace('@', RECEIVER).replace('#', name)))
        .collect()
}

/// Returns statements that create the views `use_0`, `use_1` and so on, one for each entry of
/// `USES`.
pub(super) fn create_views(version: usize) -> String {
    let create = |(nth, query)| format!("CREATE VIEW public.use_{nth} AS {query}");
    uses(version, "view").into_iter().enumerate().map(create).collect::<Vec<_>>().join(";")
}

/// Returns the names that follow `meshwork.` in the user documentation.
fn documented(path: &Path) -> Vec<String> {
    if path.is_dir() && !path.ends_with("internals") {
        return fs::read_dir(path)
            .unwrap()
            .flat_map(|it| documented(&it.unwrap().path()))
            .collect();
    }
    let name = |rest: &str| rest.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
    fs::read_to_string(path).unwrap_or_default().split("meshwork.").skip(1).map(name).collect()
}

/// An object counts as an entry point if the manual mentions it or it is `SECURITY DEFINER`.
#[test_macros::actix]
async fn example_calls_cover_every_overload_of_every_sql_entry_point() {
    let name = database(&SERVER);
    let version = migrate(&PostgresOptions::new(&SERVER.url(&name)).unwrap()).await.unwrap().to;
    SERVER.ask(&name, &create_views(version));
    let documented = documented(&workspace().join("docs")).join(" ");
    let unused = format!(
        "SELECT count(*) > 10, string_agg(o.name, ' ') FILTER (WHERE NOT EXISTS (
            SELECT FROM pg_depend d JOIN pg_rewrite r ON r.oid = d.objid
            WHERE d.refobjid = o.id AND r.ev_class::regclass::text LIKE 'use%'
        )) FROM (
            SELECT oid, proname, pronamespace, prosecdef FROM pg_proc WHERE prorettype <> 'trigger'::regtype
            UNION ALL SELECT oid, relname, relnamespace, false FROM pg_class WHERE relkind = 'v'
        ) o(id, name, schema, is_definer)
        WHERE o.schema = 'meshwork'::regnamespace AND (o.is_definer OR o.name = ANY (string_to_array('{documented}', ' ')))"
    );
    assert_eq!(SERVER.ask(&name, &unused), "t|", "add these to `USES`");
}
