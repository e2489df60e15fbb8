//! Lists the connection parameters, and fills in omitted ones from the environment.
//!
//! Invariant: a libpq parameter that affects security is either honoured, or refused with an error
//! that names it.

use std::path::PathBuf;

/// Each supported parameter, with the environment variable that supplies its default.
const SUPPORTED: &[(&str, Option<&str>)] = &[
    ("host", Some("PGHOST")),
    ("hostaddr", Some("PGHOSTADDR")),
    ("port", Some("PGPORT")),
    ("dbname", Some("PGDATABASE")),
    ("user", Some("PGUSER")),
    ("password", Some("PGPASSWORD")),
    ("passfile", Some("PGPASSFILE")),
    ("options", Some("PGOPTIONS")),
    ("application_name", Some("PGAPPNAME")),
    ("fallback_application_name", None),
    ("connect_timeout", Some("PGCONNECT_TIMEOUT")),
    ("tcp_user_timeout", None),
    ("keepalives", None),
    ("keepalives_idle", None),
    ("keepalives_interval", None),
    ("keepalives_count", None),
    // The driver's name for `keepalives_count`.
    ("keepalives_retries", None),
    ("target_session_attrs", Some("PGTARGETSESSIONATTRS")),
    ("load_balance_hosts", Some("PGLOADBALANCEHOSTS")),
    ("channel_binding", Some("PGCHANNELBINDING")),
    ("sslmode", Some("PGSSLMODE")),
    ("requiressl", Some("PGREQUIRESSL")),
    ("sslnegotiation", Some("PGSSLNEGOTIATION")),
    ("sslrootcert", Some("PGSSLROOTCERT")),
    ("sslcrl", Some("PGSSLCRL")),
    ("sslcert", Some("PGSSLCERT")),
    ("sslkey", Some("PGSSLKEY")),
    ("sslcertmode", Some("PGSSLCERTMODE")),
    ("sslsni", Some("PGSSLSNI")),
    ("ssl_min_protocol_version", Some("PGSSLMINPROTOCOLVERSION")),
    ("ssl_max_protocol_version", Some("PGSSLMAXPROTOCOLVERSION")),
    // These have no effect. Text is always UTF-8, and neither TLS compression, GSSAPI nor a newer
    // protocol is ever used.
    ("client_encoding", None),
    ("sslcompression", None),
    ("krbsrvname", None),
    ("gsslib", None),
    ("gssdelegation", None),
    ("max_protocol_version", None),
    // libpq does not have these.
    ("schema", None),
    ("password_file", None),
];

/// An unsupported parameter. It is refused unless its value is listed in `harmless`.
struct Unsupported {
    key: &'static str,
    variable: Option<&'static str>,
    harmless: &'static [&'static str],
    remedy: &'static str,
}

const fn refused(
    key: &'static str,
    variable: Option<&'static str>,
    harmless: &'static [&'static str],
    remedy: &'static str,
) -> Unsupported {
    Unsupported { key, variable, harmless, remedy }
}

const USE_TOKEN: &str = "supply a password or token with `password_file`";

const UNSUPPORTED: &[Unsupported] = &[
    refused("service", Some("PGSERVICE"), &[], "put the service's parameters in the URL"),
    refused("require_auth", Some("PGREQUIREAUTH"), &[], "channel_binding=require enforces SCRAM"),
    refused("requirepeer", Some("PGREQUIREPEER"), &[], "restrict access to the socket's folder"),
    refused("gssencmode", Some("PGGSSENCMODE"), &["disable", "prefer"], "encrypt with `sslmode`"),
    refused("sslcrldir", Some("PGSSLCRLDIR"), &[], "put the lists in one file and set `sslcrl`"),
    refused("sslpassword", None, &[], "decrypt the file that `sslkey` names"),
    refused("sslkeylogfile", None, &[], "remove it"),
    refused("replication", None, &["0", "false", "off", "no"], "remove it"),
    refused("min_protocol_version", Some("PGMINPROTOCOLVERSION"), &["3.0"], "allow version 3.0"),
    refused("scram_client_key", None, &[], USE_TOKEN),
    refused("scram_server_key", None, &[], USE_TOKEN),
    refused("oauth_issuer", None, &[], USE_TOKEN),
    refused("oauth_client_id", None, &[], USE_TOKEN),
    refused("oauth_client_secret", None, &[], USE_TOKEN),
    refused("oauth_scope", None, &[], USE_TOKEN),
];

fn keywords() -> impl Iterator<Item = (&'static str, Option<&'static str>)> {
    SUPPORTED.iter().copied().chain(UNSUPPORTED.iter().map(|it| (it.key, it.variable)))
}

pub(super) fn is_keyword(key: &str) -> bool {
    keywords().any(|(known, _)| known == key)
}

/// The parameters of a connection string, completed from the environment.
///
/// Errors name a parameter but never repeat its value, which may be a misplaced password.
pub(super) struct ConnectionParameters(Vec<ConnectionParameter>);

struct ConnectionParameter {
    key: &'static str,
    value: String,
    /// The environment variable that the value came from.
    variable: Option<&'static str>,
}

impl ConnectionParameters {
    pub(super) fn new(
        mut pairs: Vec<(String, String)>,
        environment: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let mut all = Vec::new();
        for (key, variable) in keywords() {
            if let Some(at) = pairs.iter().rposition(|(given, _)| given == key) {
                all.push(ConnectionParameter { key, value: pairs.remove(at).1, variable: None });
            } else if let Some(value) = variable.and_then(environment).filter(|it| !it.is_empty()) {
                all.push(ConnectionParameter { key, value, variable });
            }
        }
        let parameters = Self(all);
        for Unsupported { key, harmless, remedy, .. } in UNSUPPORTED {
            if parameters.text(key).is_some_and(|value| !harmless.contains(&value)) {
                let name = parameters.name(key);
                let except = match harmless {
                    [] => String::new(),
                    values => format!(" with a value other than {}", values.join(", ")),
                };
                return Err(format!("{name} is not supported{except}; {remedy}"));
            }
        }
        Ok(parameters)
    }

    fn find(&self, key: &str) -> Option<&ConnectionParameter> {
        self.0.iter().find(|parameter| parameter.key == key)
    }

    /// Returns the name under which the user set a parameter, for use in an error.
    pub(super) fn name(&self, key: &str) -> String {
        match self.find(key).and_then(|parameter| parameter.variable) {
            Some(variable) => format!("environment variable {variable}"),
            None => format!("option `{key}`"),
        }
    }

    pub(super) fn invalid(&self, key: &str, expected: &str) -> String {
        format!("invalid value for {}; expected {expected}", self.name(key))
    }

    /// Returns a value, unless it is empty.
    pub(super) fn text(&self, key: &str) -> Option<&str> {
        self.find(key).map(|parameter| parameter.value.as_str()).filter(|value| !value.is_empty())
    }

    pub(super) fn path(&self, key: &str) -> Option<PathBuf> {
        self.text(key).map(PathBuf::from)
    }

    /// Parses an integer parameter. Returns `None`, which selects the default, if the value is
    /// missing, zero or negative.
    pub(super) fn positive(&self, key: &str) -> Result<Option<u32>, String> {
        let Some(text) = self.text(key) else { return Ok(None) };
        let number: i64 = text.trim().parse().map_err(|_| self.invalid(key, "a whole number"))?;
        Ok((number > 0).then(|| number.try_into().unwrap_or(u32::MAX)))
    }

    /// Returns the meaning of a value that must be one of `choices`.
    pub(super) fn choice<T: Copy>(
        &self,
        key: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, String> {
        let names: Vec<&str> = choices.iter().map(|choice| choice.0).collect();
        Ok(self.position(key, &names)?.map(|at| choices[at].1))
    }

    fn position(&self, key: &str, names: &[&str]) -> Result<Option<usize>, String> {
        let Some(ConnectionParameter { value, .. }) = self.find(key) else { return Ok(None) };
        let at = names.iter().position(|name| name.eq_ignore_ascii_case(value));
        at.map(Some).ok_or_else(|| self.invalid(key, &format!("one of {}", names.join(", "))))
    }
}
