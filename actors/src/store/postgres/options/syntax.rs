//! Splits a connection string, either a URL or `key=value` pairs, into its parameters.
//!
//! Invariant: neither an error nor the public URL contains a part of the password, even if the
//! password is not escaped correctly.

use std::path::Path;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::keywords::is_keyword;

const FORMS: &str = "expected postgres://user:password@host:port/database, or pairs such as \
                     host=/run/postgresql dbname=app";

/// The characters that are percent-encoded in the value of a URL parameter.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'/').remove(b',');

/// The parts of a connection string.
pub(super) struct Parsed {
    /// An equivalent URL without the password.
    pub(super) public: String,
    /// The parameters other than the password. If a key is repeated, the last value wins.
    pub(super) pairs: Vec<(String, String)>,
    pub(super) password: Option<Vec<u8>>,
}

/// Returns whether `text` is a PostgreSQL connection string, as opposed to the path of a file.
///
/// Text such as `dbname=app` could be either. The text counts as a path if a file with that name
/// exists. Text without spaces also counts as a path if it names a folder or ends in the extension
/// of a SQLite file.
pub fn is_connection_string(text: &str) -> bool {
    if without_scheme(text).is_some() {
        return true;
    }
    let Some((key, rest)) = text.split_once('=') else { return false };
    let is_like_file = !rest.contains(char::is_whitespace)
        && (rest.contains('/') && !rest.starts_with('/')
            || [".db", ".sqlite", ".sqlite3"].iter().any(|end| rest.ends_with(end)));
    is_keyword(key.trim()) && !is_like_file && !Path::new(text).exists()
}

pub(super) fn parse(text: &str) -> Result<Parsed, String> {
    let parsed = match without_scheme(text) {
        Some(rest) => url(&text[..text.len() - rest.len()], rest)?,
        None if text.split_once('=').is_some_and(|(key, _)| is_keyword(key.trim())) => pairs(text)?,
        None => return Err(format!("the URL does not begin with postgres://; {FORMS}")),
    };
    // Reject a misplaced `password=`, which would be displayed as part of the database name or
    // another value.
    let public = percent_decode_str(&parsed.public).decode_utf8_lossy().to_lowercase();
    // `sslpassword=` also contains that text, but is refused later with an error of its own.
    let has_key_password =
        parsed.pairs.iter().rfind(|it| it.0 == "sslpassword").is_some_and(|it| !it.1.is_empty());
    if public.contains("password=") && !has_key_password {
        return Err("a password parameter must be written as ?password= or &password= in a URL, \
                    and after a space in key=value pairs"
            .into());
    }
    Ok(parsed)
}

/// Returns `url` with the parameter `key` set to `value`. Removes the parameter if `value` is
/// `None`.
pub(super) fn with_parameter(url: &str, key: &str, value: Option<&str>) -> String {
    let (address, query) = url.split_once('?').unwrap_or((url, ""));
    let added = value.map(|value| format!("{key}={}", utf8_percent_encode(value, ESCAPED)));
    let kept = query.split('&').filter(|it| !it.is_empty() && it.split('=').next() != Some(key));
    let query: Vec<&str> = kept.chain(added.as_deref()).collect();
    if query.is_empty() { address.to_owned() } else { format!("{address}?{}", query.join("&")) }
}

fn without_scheme(text: &str) -> Option<&str> {
    text.strip_prefix("postgres://").or(text.strip_prefix("postgresql://"))
}

fn url(scheme: &str, rest: &str) -> Result<Parsed, String> {
    const MISPLACED_AT: &str =
        "a ? in the password must be written as %3F, and an @ in a parameter as %40";

    // A URL that comes from a secret file often ends in a line break.
    let rest = rest.trim_end_matches(['\r', '\n']);
    let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
    if address.matches('@').count() > 1 {
        return Err("an @ in the user name or password must be written as %40".into());
    }
    let (login, location) = address.split_once('@').unwrap_or(("", address));
    if query.contains('@') && !location.contains('/') {
        return Err(MISPLACED_AT.into());
    }
    let (user, password) = login.split_once(':').map_or((login, None), |(u, p)| (u, Some(p)));
    // Like libpq, ignore an empty password here, so that the other sources of the password apply.
    let mut password =
        password.filter(|it| !it.is_empty()).map(|it| percent_decode_str(it).collect());
    let (authority, database) = location.split_once('/').unwrap_or((location, ""));
    let (mut hosts, mut ports) = hosts_and_ports(authority)?;

    let mut pairs = Vec::new();
    for (key, value) in [("user", user), ("dbname", database)] {
        if !value.is_empty() {
            pairs.push((key.to_owned(), decode(value, key)?));
        }
    }
    let (mut more_hosts, mut more_ports, mut addresses) = (Vec::new(), Vec::new(), Vec::new());
    let mut follows_password = false;
    for parameter in query.split('&').filter(|it| !it.is_empty()) {
        let (key, value) = parameter.split_once('=').unzip();
        let key = decode(key.unwrap_or(parameter), "a parameter")?;
        match (libpq_name(&key), value) {
            ("password", Some(value)) if value.contains('@') => return Err(MISPLACED_AT.into()),
            ("password", Some(value)) => {
                password = Some(percent_decode_str(value).collect());
                follows_password = true;
            }
            // Repeating one of these parameters appends to its list instead of replacing it.
            ("host", Some(value)) => more_hosts.push(decode(value, "host")?),
            ("port", Some(value)) => more_ports.push(decode(value, "port")?),
            ("hostaddr", Some(value)) => addresses.push(decode(value, "hostaddr")?),
            // Ignore this sqlx parameter, so that an application can use the same URL for its own
            // pool.
            ("statement-cache-capacity", Some(value)) if value.parse::<usize>().is_ok() => {}
            // JDBC's spelling, which libpq accepts in URLs.
            ("ssl", Some("true")) => pairs.push(("sslmode".into(), "require".into())),
            (key, Some(value)) if is_keyword(key) => pairs.push((key.into(), decode(value, key)?)),
            _ if query.contains('@') => return Err(MISPLACED_AT.into()),
            _ if follows_password => {
                return Err(
                    "a parameter is invalid, or an & in the password is not written as %26".into(),
                );
            }
            (key, _) if is_keyword(key) => return Err(format!("option `{key}` has no value")),
            (key, _) => return Err(unknown(key)),
        }
    }
    // An address such as `:5433` has a port but no host, so the `host` parameters are the whole list.
    let is_host_replaced = !more_hosts.is_empty() && hosts == [""];
    if is_host_replaced {
        hosts.clear();
    }
    if (more_hosts.is_empty() || is_host_replaced) && !more_ports.is_empty() {
        ports.clear();
    }
    hosts.append(&mut more_hosts);
    ports.append(&mut more_ports);
    for (key, list) in [("host", hosts), ("port", ports), ("hostaddr", addresses)] {
        let list = list.join(",");
        if !list.is_empty() {
            pairs.push((key.to_owned(), list));
        }
    }
    let at = if address.contains('@') { "@" } else { "" };
    let public = with_parameter(&format!("{scheme}{user}{at}{location}?{query}"), "password", None);
    Ok(Parsed { public, pairs, password })
}

/// Translates sqlx's spelling of a parameter, so that an application can use one URL for both sqlx
/// and meshwork.
fn libpq_name(key: &str) -> &str {
    match key {
        "ssl-mode" => "sslmode",
        "ssl-root-cert" | "ssl-ca" => "sslrootcert",
        "ssl-cert" => "sslcert",
        "ssl-key" => "sslkey",
        _ => key,
    }
}

/// Splits `a:1,[::1]:2,b` into its hosts and its ports. An omitted port is empty.
fn hosts_and_ports(authority: &str) -> Result<(Vec<String>, Vec<String>), String> {
    let (mut hosts, mut ports) = (Vec::new(), Vec::new());
    for entry in authority.split(',').filter(|_| !authority.is_empty()) {
        let (host, port) = match entry.strip_prefix('[').map(|rest| rest.split_once(']')) {
            None => entry.split_once(':').unwrap_or((entry, "")),
            Some(Some((host, ""))) => (host, ""),
            Some(Some((host, port))) if port.starts_with(':') => (host, &port[1..]),
            Some(_) => return Err(format!("invalid value for option `host`; {FORMS}")),
        };
        // Validate the port even if a parameter overrides it. If the URL lacks its @, this text may
        // be the password.
        let port = decode(port, "port")?;
        if !port.is_empty() && port.parse::<u16>().is_err() {
            return Err(format!("invalid value for option `port`; {FORMS}"));
        }
        hosts.push(decode(host, "host")?);
        ports.push(port);
    }
    Ok((hosts, ports))
}

fn decode(text: &str, what: &str) -> Result<String, String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| format!("{what} is not valid UTF-8"))
}

/// Returns the error for an unknown key. A malformed key is not quoted, because it may contain a
/// secret.
fn unknown(key: &str) -> String {
    if key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        format!("unknown option `{key}`")
    } else {
        format!("a parameter is malformed; {FORMS}")
    }
}

fn pairs(text: &str) -> Result<Parsed, String> {
    const UNQUOTED: &str = "a parameter is invalid, or a value with spaces is not in single quotes";

    let mut parsed = Parsed { public: "postgres://".into(), pairs: Vec::new(), password: None };
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (key, after) = rest.split_once('=').ok_or(UNQUOTED)?;
        let key = key.trim_end();
        if !is_keyword(key) {
            return Err(if parsed.password.is_some() { UNQUOTED.into() } else { unknown(key) });
        }
        let (value, after) = value(after.trim_start())?;
        if key == "password" {
            parsed.password = Some(value.into_bytes());
        } else {
            parsed.public = with_parameter(&parsed.public, key, Some(&value));
            parsed.pairs.push((key.to_owned(), value));
        }
        rest = after.trim_start();
    }
    Ok(parsed)
}

/// Reads one value, which may be in single quotes, and returns it with the text that follows it.
fn value(text: &str) -> Result<(String, &str), String> {
    let quoted = text.strip_prefix('\'');
    let mut chars = quoted.unwrap_or(text).chars();
    let mut value = String::new();
    loop {
        match chars.next() {
            Some('\\') => value.extend(chars.next()),
            Some('\'') if quoted.is_some() => break,
            Some(c) if quoted.is_some() || !c.is_whitespace() => value.push(c),
            None if quoted.is_some() => return Err("a quoted value has no closing quote".into()),
            _ => break,
        }
    }
    Ok((value, chars.as_str()))
}
