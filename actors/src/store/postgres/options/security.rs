//! Reads the parameters that control TLS. The files that they name are read for each connection.

use std::path::{Path, PathBuf};

use tokio_postgres::config::{ChannelBinding, SslNegotiation};

use super::keywords::ConnectionParameters;

/// The value of `sslmode`, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in super::super) enum Mode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// The value of `sslrootcert`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) enum Roots {
    System,
    File(PathBuf),
}

/// How connections over TCP are encrypted and authenticated.
#[derive(Clone, Debug)]
pub(in super::super) struct Security {
    pub mode: Mode,
    pub negotiation: SslNegotiation,
    pub channel_binding: ChannelBinding,
    pub roots: Option<Roots>,
    pub revocations: Option<PathBuf>,
    pub certificate: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub sends_certificate: bool,
    pub sends_name: bool,
    pub allows_tls12: bool,
    pub allows_tls13: bool,
    /// The folder `~/.postgresql`, which holds the default certificate, key and revocation files.
    folder: Option<PathBuf>,
}

impl Security {
    pub(super) fn new(
        parameters: &ConnectionParameters,
        home: Option<&Path>,
    ) -> Result<Self, String> {
        let roots = parameters.text("sslrootcert").map(|roots| match roots {
            "system" => Roots::System,
            path => Roots::File(path.into()),
        });
        let mode = mode(parameters, roots.as_ref())?;
        let negotiations =
            [("postgres", SslNegotiation::Postgres), ("direct", SslNegotiation::Direct)];
        let negotiation = parameters.choice("sslnegotiation", &negotiations)?.unwrap_or_default();
        if negotiation == SslNegotiation::Direct && mode < Mode::Require {
            let name = parameters.name("sslnegotiation");
            return Err(format!("the value direct of {name} needs sslmode=require or stronger"));
        }
        let bindings = [
            ("disable", ChannelBinding::Disable),
            ("prefer", ChannelBinding::Prefer),
            ("require", ChannelBinding::Require),
        ];
        let channel_binding = parameters.choice("channel_binding", &bindings)?;
        let sends = parameters.choice("sslcertmode", &[("disable", false), ("allow", true)])?;
        let (allows_tls12, allows_tls13) = versions(parameters)?;
        Ok(Self {
            mode,
            negotiation,
            channel_binding: channel_binding.unwrap_or(ChannelBinding::Prefer),
            roots,
            revocations: parameters.path("sslcrl"),
            certificate: parameters.path("sslcert"),
            key: parameters.path("sslkey"),
            sends_certificate: sends.unwrap_or(true),
            sends_name: parameters.choice("sslsni", &[("0", false), ("1", true)])?.unwrap_or(true),
            allows_tls12,
            allows_tls13,
            folder: home.map(|home| home.join(".postgresql")),
        })
    }

    /// Returns the path of a file in `~/.postgresql`, if that file exists.
    pub(in super::super) fn default_file(&self, name: &str) -> Option<PathBuf> {
        Some(self.folder.as_ref()?.join(name)).filter(|path| path.exists())
    }
}

fn mode(parameters: &ConnectionParameters, roots: Option<&Roots>) -> Result<Mode, String> {
    let modes = [
        ("disable", Mode::Disable),
        ("allow", Mode::Allow),
        ("prefer", Mode::Prefer),
        ("require", Mode::Require),
        ("verify-ca", Mode::VerifyCa),
        ("verify-full", Mode::VerifyFull),
    ];
    let mut mode = parameters.choice("sslmode", &modes)?;
    if parameters.choice("requiressl", &[("0", false), ("1", true)])? == Some(true) {
        mode = mode.max(Some(Mode::Require));
    }
    match (roots, mode) {
        (Some(Roots::System), None | Some(Mode::VerifyFull)) => Ok(Mode::VerifyFull),
        // Anybody can get a certificate from a public authority, so the server's host name must be
        // checked.
        (Some(Roots::System), Some(_)) => Err(format!(
            "the value system of {} needs sslmode=verify-full",
            parameters.name("sslrootcert")
        )),
        _ => Ok(mode.unwrap_or(Mode::Prefer)),
    }
}

/// Returns whether TLS 1.2 and TLS 1.3 are allowed. Older versions are never used.
fn versions(parameters: &ConnectionParameters) -> Result<(bool, bool), String> {
    let minors = [("TLSv1", 0), ("TLSv1.1", 1), ("TLSv1.2", 2), ("TLSv1.3", 3)];
    let min = parameters.choice("ssl_min_protocol_version", &minors)?.unwrap_or(2);
    let max = parameters.choice("ssl_max_protocol_version", &minors)?.unwrap_or(3);
    if max < min.max(2) {
        let expected = "TLSv1.2 or later, and no less than ssl_min_protocol_version";
        return Err(parameters.invalid("ssl_max_protocol_version", expected));
    }
    Ok((min <= 2, max == 3))
}
