//! Runs a node over TLS in an application whose rustls has its default features, and so aws-lc-rs.

use std::process::Command;
use std::time::Duration;

use meshwork::PgTransaction;
use meshwork::prelude::*;
use meshwork_test_support::postgres::Server;
use rustls::crypto::{CryptoProvider, aws_lc_rs};

/// Writes a certificate and its key where the server looks for them.
const CERTIFY: &str = "set -e
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 \
        -addext basicConstraints=critical,CA:FALSE -keyout server.key -out server.crt
    chown --reference=. server.key server.crt";

#[derive(serde::Serialize, serde::Deserialize)]
struct ListCiphers;

impl Job for ListCiphers {
    const NAME: &'static str = "list-ciphers";
    type Output = Vec<String>;
}

async fn list_ciphers(_: ListCiphers, tx: PgTransaction) -> Result<Vec<String>, JobError> {
    let ciphers = "SELECT array_agg(DISTINCT coalesce(cipher, 'none'))
        FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE client_addr IS NOT NULL";
    Ok(tx.query_one(ciphers, &[]).await?.get(0))
}

/// Returns the ciphers of a node's connections, as the server reports them.
async fn negotiated_ciphers() -> Vec<String> {
    let server = Server::start(false);
    let data = server.folder().join("data");
    let made = Command::new("sh").args(["-c", CERTIFY]).current_dir(&data).output().unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    server.set(&[("ssl", "on")]);

    let (port, root) = (server.port(), data.join("server.crt"));
    let url = format!(
        "postgres://postgres@127.0.0.1:{port}/postgres?sslmode=verify-full&sslrootcert={}",
        root.display()
    );
    let node = Mesh::on(Store::parse(&url).unwrap()).job(list_ciphers);
    let mesh = node.start_on_own_thread().await.unwrap();
    let ciphers = mesh.call(ListCiphers).await.unwrap();
    mesh.shutdown(Duration::ZERO).await;
    ciphers
}

#[tokio::test]
#[allow(deprecated, reason = "many libraries call this builder")]
async fn node_asks_for_a_tls_provider_and_installs_none() {
    let node = Mesh::on(Store::parse("postgres://postgres@127.0.0.1:1/postgres").unwrap());
    let error = node.start_on_own_thread().await.unwrap_err().to_string();
    assert!(error.contains("CryptoProvider::install_default"), "{error}");
    assert!(CryptoProvider::get_default().is_none());
    // This would panic if meshwork had enabled a second provider.
    drop(rustls::ClientConfig::builder());
}

#[tokio::test]
#[ignore = "needs a process of its own"]
async fn node_uses_the_installed_provider() {
    let cipher_suites = vec![aws_lc_rs::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256];
    CryptoProvider { cipher_suites, ..aws_lc_rs::default_provider() }.install_default().unwrap();
    assert_eq!(negotiated_ciphers().await, ["TLS_CHACHA20_POLY1305_SHA256"]);
}

/// Runs the ignored test in a child process, because a process can install only one TLS provider.
#[test]
fn installed_tls_provider_is_tested_in_a_child_process() {
    let mut tests = Command::new(std::env::current_exe().unwrap());
    assert!(tests.arg("--ignored").status().unwrap().success());
}
