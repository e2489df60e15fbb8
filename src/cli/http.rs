//! The flags of the live page, which a node and the demo share.

use std::path::PathBuf;

use clap::Args;
use meshwork::web::{Access, Listener, WebError};

#[derive(Args, Clone, Debug)]
pub(crate) struct HttpArgs {
    /// Serve the live page, /metrics, /healthz and /readyz here; port 0 is any free one
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) http: Option<String>,

    /// Only who has the token in this file may look; needed for any address but loopback
    #[arg(long, value_name = "FILE", requires = "http")]
    http_token_file: Option<PathBuf>,

    /// A name by which the page is reached, beside localhost and IP addresses; may be repeated
    #[arg(long, value_name = "NAME", requires = "http", value_parser = parse_host)]
    http_host: Vec<String>,
}

fn parse_host(text: &str) -> Result<String, String> {
    let host = text.parse::<actix_web::http::uri::Authority>();
    host.map(|it| it.host().into()).map_err(|_| "it is a name alone, such as mesh.example".into())
}

impl HttpArgs {
    /// Binds the address of `--http`, or a free port of loopback. An error names the flag.
    pub(crate) fn bind(&self) -> Result<(Access, Listener), String> {
        let access = match &self.http_token_file {
            Some(path) => {
                Access::token_file(path).map_err(|e| format!("--http-token-file: {e}"))?
            }
            None => Access::local(),
        };
        let access = self.http_host.iter().fold(access, |access, name| access.host(name));
        match Listener::bind(self.http.as_deref().unwrap_or("127.0.0.1:0"), &access) {
            Ok(listener) => Ok((access, listener)),
            Err(error @ WebError::NotLoopback(_)) => Err(format!(
                "--http: {error}: make one by `meshwork keygen --out FILE`, and give --http-token-file FILE"
            )),
            Err(error) => Err(format!("--http: {error}")),
        }
    }
}
