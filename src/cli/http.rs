//! Defines the `--http` flags that `meshwork node` and the demo share, and binds the listener for the web
//! page.

use std::path::PathBuf;

use clap::Args;

use crate::web::{Access, Listener, WebError};

#[derive(Args, Clone, Debug)]
pub(crate) struct HttpArgs {
    /// Serve the live web page, /api/v1, /metrics, /healthz and /readyz on this address; port 0 picks a free port
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) http: Option<String>,

    /// Require HTTP clients to present the token in this file; mandatory unless --http is a loopback
    /// address
    #[arg(long, value_name = "FILE", requires = "http")]
    http_token_file: Option<PathBuf>,

    /// Also accept the token in this file, for viewing and /metrics only
    #[arg(long, value_name = "FILE", requires = "http_token_file")]
    http_read_token_file: Option<PathBuf>,

    /// Hide the JSON fields with these names, at any depth, in the arguments and results sent over HTTP
    #[arg(
        long,
        value_name = "FIELD,..",
        requires = "http",
        value_delimiter = ',',
        value_parser = parse_field
    )]
    http_redact: Vec<String>,

    /// Hide all arguments and results in what is sent over HTTP
    #[arg(long, requires = "http")]
    http_redact_all: bool,

    /// Accept requests for this host name, in addition to localhost and IP addresses; may be repeated
    #[arg(long, value_name = "NAME", requires = "http", value_parser = parse_host)]
    http_host: Vec<String>,
}

fn parse_host(text: &str) -> Result<String, String> {
    let host = text.parse::<actix_web::http::uri::Authority>();
    host.map(|it| it.host().into())
        .map_err(|_| "expected a host name without a scheme or path, such as mesh.example".into())
}

/// Parses a field name of `--http-redact`. Rejects wildcards, which would silently hide nothing.
fn parse_field(text: &str) -> Result<String, String> {
    let name = text.trim();
    if name.is_empty() || name.contains('*') {
        return Err("expected a field's name, such as password; to hide everything, use \
                    --http-redact-all"
            .into());
    }
    Ok(name.into())
}

impl HttpArgs {
    /// Warns if a scraper of `/metrics` would need the token that can also enqueue jobs.
    pub(crate) fn warn_of_single_token(&self) {
        if self.http_token_file.is_some() && self.http_read_token_file.is_none() {
            tracing::warn!(
                runbook = "docs/runbook/nodes.md#single-token",
                "the only HTTP token can run and delete jobs; give Prometheus and other viewers a \
                 read-only token with --http-read-token-file",
            );
        }
    }

    /// Binds the address of `--http`, or by default a free loopback port. An error names the flag
    /// that caused it.
    pub(crate) fn bind(&self) -> Result<(Access, Listener), String> {
        let access = match &self.http_token_file {
            Some(path) => {
                Access::token_file(path).map_err(|e| format!("--http-token-file: {e}"))?
            }
            None => Access::local(),
        };
        let access = match &self.http_read_token_file {
            Some(path) => {
                access.read_token_file(path).map_err(|e| format!("--http-read-token-file: {e}"))?
            }
            None => access,
        };
        let access = access.redact_fields(&self.http_redact);
        let access = if self.http_redact_all { access.redact_all() } else { access };
        let access = self.http_host.iter().fold(access, |access, name| access.host(name));
        match Listener::bind(self.http.as_deref().unwrap_or("127.0.0.1:0"), &access) {
            Ok(listener) => Ok((access, listener)),
            Err(error @ WebError::NotLoopback(_)) => Err(format!(
                "--http: {error}; create a token with `meshwork keygen --out FILE` and pass --http-token-file FILE"
            )),
            Err(error) => Err(format!("--http: {error}")),
        }
    }
}
