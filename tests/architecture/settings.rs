//! Checks the table in docs/reference/settings.md against the list of settings in the code, and that list
//! against the builders' methods.

use std::collections::BTreeSet;

use meshwork::setup::Setting;
use meshwork_test_support::manual::assert_generated;
use syn::{ImplItem, Item, Type, Visibility};

use crate::sources::texts;

/// Builder methods without a setting, each with the reason. Either their value cannot be written as
/// text, or they duplicate another method.
const NO_SETTINGS: [(&str, &str); 36] = [
    ("data", "a value of the program"),
    ("wire_versions_ahead", "hidden, for upgrade tests"),
    ("data_later", "a type"),
    ("diagnose", "reads"),
    ("actor", "code of the program"),
    ("actor_with", "code of the program"),
    ("durable_actor", "code of the program"),
    ("durable_actor_elsewhere", "a type"),
    ("durable_actor_with", "code of the program"),
    ("job_chunked", "code of the program"),
    ("singleton", "code of the program"),
    ("singleton_with", "code of the program"),
    ("wrap", "code of the program"),
    ("job_named", "a handler"),
    ("status_socket", "of embedded nodes; the binary has --socket"),
    ("hook", "code of the program"),
    ("job", "a handler"),
    ("job_blocking", "a handler"),
    ("job_blocking_with", "a handler"),
    ("job_elsewhere", "a type"),
    ("job_in_workers", "a type"),
    ("job_with", "a handler"),
    ("keyring", "reads"),
    ("limit", "kept in the store; the binary has `meshwork limits`"),
    ("links", "what stands between the node and its network"),
    ("periodic", "jobs of the program"),
    ("placement", "threads of the program"),
    ("seed", "one of `seeds`"),
    ("handler_retention", "some of `retention.rules`"),
    ("queue_retention", "some of `retention.rules`"),
    ("setting", "any of them, by its key"),
    ("settings_env", "all of them"),
    ("settings_file", "all of them"),
    ("start", "starts"),
    ("start_on_own_thread", "starts"),
    ("to_toml", "reads"),
];

/// Like [`NO_SETTINGS`], but for `PassesBuilder`, whose settings are under `passes`.
const NO_SETTINGS_OF_PASSES: [(&str, &str); 9] = [
    ("disposable", "of the threads that run the program's closures"),
    ("geometry", "the directory's, which other processes share"),
    ("name", "of a process, whose results wait for the next of its name"),
    ("placement", "threads of the program"),
    ("registry", "closures"),
    ("spin", "of the threads that run the program's closures"),
    ("start", "starts"),
    ("start_workers", "starts"),
    ("workers", "the threads that run the program's closures"),
];

fn method(setting: &Setting) -> &'static str {
    setting.key().split('.').next().unwrap()
}

fn row(setting: &Setting) -> String {
    let key = setting.key();
    // The settings page explains how environment variables and flags are derived from a setting's
    // key, instead of listing them. Check that both rules hold.
    assert_eq!(setting.variable(), format!("MESHWORK_{}", key.replace('.', "_").to_uppercase()));
    assert_eq!(setting.flag(), key.replace(['.', '_'], "-"));
    let flag = match setting.alias() {
        _ if setting.is_secret() => " (no flag)".to_owned(),
        Some(alias) => format!(" (also `--{alias}`)"),
        None => String::new(),
    };
    let default = setting.default();
    let is_value = !default.contains(' ') || default.starts_with('"');
    let default = match default.as_str() {
        "" => "none".into(),
        _ if is_value => format!("`{default}`"),
        _ => default,
    };
    format!("| `{key}`{flag} | {default} | {} | {} |\n", setting.range(), setting.about())
}

#[test]
fn settings_table_matches_code() {
    let rows: String = Setting::all().iter().map(row).collect();
    let table = format!("| Key | Default | Range | Description |\n|---|---|---|---|\n{rows}");
    assert_generated("docs/reference/settings.md", "settings", &table);
}

/// Returns the public methods of the type named `builder`.
fn methods(builder: &str) -> BTreeSet<String> {
    let has_impl = |(path, text): &(String, String)| {
        path.starts_with("src/") && text.contains(&format!("impl {builder} "))
    };
    let sources = texts(&["rs"]).into_iter().filter(has_impl);
    let mut methods = BTreeSet::new();
    for item in sources.flat_map(|(_, text)| syn::parse_file(&text).unwrap().items) {
        let Item::Impl(item) = item else { continue };
        let Type::Path(of) = &*item.self_ty else { continue };
        if !of.path.is_ident(builder) {
            continue;
        }
        for item in &item.items {
            if let ImplItem::Fn(item) = item
                && matches!(item.vis, Visibility::Public(_))
            {
                methods.insert(item.sig.ident.to_string());
            }
        }
    }
    methods
}

#[test]
fn each_mesh_builder_method_has_setting_or_exemption() {
    let settings = Setting::all().iter().map(method);
    // `tenant` sets the same options as `tenants`, but for a single tenant.
    let named = settings.chain(["tenant"]).chain(NO_SETTINGS.map(|(method, _)| method));
    let named: BTreeSet<String> = named.map(Into::into).collect();
    assert_eq!(
        methods("MeshBuilder"),
        named,
        "the builder (left), the list of settings and the exceptions (right)"
    );
}

#[test]
fn each_passes_builder_method_has_setting_or_exemption() {
    let settings = Setting::all().iter().filter_map(|it| it.key().strip_prefix("passes."));
    let named = settings.chain(NO_SETTINGS_OF_PASSES.map(|(method, _)| method));
    let named: BTreeSet<String> = named.map(Into::into).collect();
    assert_eq!(
        methods("PassesBuilder"),
        named,
        "the builder (left), the list of settings and the exceptions (right)"
    );
}

/// Returns the minimum and maximum of a number or duration setting.
fn bounds(setting: &Setting) -> Vec<String> {
    match setting.range().split(' ').collect::<Vec<_>>()[..] {
        [least, "to", greatest] => vec![least.into(), greatest.into()],
        [least, "or", "more"] => vec![least.into()],
        _ => Vec::new(),
    }
}

#[test]
fn each_builder_method_documents_range_and_default() {
    let source = include_str!("../../src/node/builder/settings.rs");
    for setting in
        Setting::all().iter().filter(|it| !bounds(it).is_empty() && !it.key().contains('.'))
    {
        let (before, _) = source.split_once(&format!("pub fn {}(", setting.key())).unwrap();
        let (_, said) = before.rsplit_once("\n\n").unwrap();
        assert!(
            said.contains(&format!("Range: {}", setting.range())) && said.contains("Default"),
            "{said}"
        );
    }
}

#[cfg(feature = "settings")]
#[test]
fn each_setting_accepts_its_minimum_and_maximum_if_the_others_keep_their_defaults() {
    for setting in Setting::all() {
        for value in bounds(setting) {
            let checked =
                meshwork::Mesh::builder("a").setting(setting.key(), &value).unwrap().to_toml();
            assert!(checked.is_ok(), "{} = {value}: {checked:?}", setting.key());
        }
    }
}
