//! Checks which cargo features the code depends on.

use std::process::Command;

use crate::sources::texts;

#[test]
fn postgres_features_differ_only_in_the_tls_provider() {
    let is_product = |path: &str| path.starts_with("src/") || path.starts_with("actors/src/");
    let mut files = texts(&["rs"]);
    files.retain(|(path, text)| is_product(path) && text.contains("feature = \"postgres\""));
    assert_eq!(
        files.into_iter().map(|(path, _)| path).collect::<Vec<_>>(),
        ["actors/src/store/postgres/connect/provider.rs"],
        "use the feature `postgres-no-provider`, which `postgres` enables"
    );
}

#[test]
fn build_without_features_has_no_dependency_of_an_integration() {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--offline", "-p", "meshwork", "--no-default-features"]);
    let output = cargo.args(["--edges=normal", "--prefix=none"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8(output.stdout).unwrap();
    let has = |prefix: &str| tree.lines().any(|line| line.starts_with(prefix));
    assert!(has("actix-rt "), "{tree}");
    let optional = "actix-web axum clap croner http meshwork-derive opentelemetry prometheus \
                    rusqlite rustls sentry sqlx tokio-postgres toml tower tracing-subscriber";
    assert_eq!(optional.split(' ').find(|prefix| has(prefix)), None);
}
