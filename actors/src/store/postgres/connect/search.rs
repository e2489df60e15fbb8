//! Tries the hosts and their addresses in order, until it finds a server of the requested kind.

use std::time::Duration;

use actix_rt::time::timeout;
use futures_util::future::BoxFuture;
use tokio::net::lookup_host;

use super::super::options::PostgresOptions;
use super::super::options::hosts::{ConnectOutcome, Host, Target};
use super::errors::ConnectFailure;
use super::login::{NewConnection, log_in};
use crate::store::postgres::bounds::CONNECT_WAIT;

/// Returns a connection to the first suitable server, or the reason why each host failed.
///
/// The future is boxed because it is large, and would otherwise be a part of every caller's future.
pub(super) fn search(
    options: &PostgresOptions,
) -> BoxFuture<'_, Result<NewConnection, ConnectFailure>> {
    Box::pin(async move {
        let password = timeout(options.busy_wait, options.password.current()).await;
        let password = password.map_err(|_| {
            let limit = options.busy_wait;
            ConnectFailure::transient(format!(
                "the password callback did not finish within {limit:?}"
            ))
        })?;
        let password = password.map_err(ConnectFailure::permanent)?;
        let mut search = HostSearch {
            options,
            password,
            fallback: None,
            failures: Vec::new(),
            is_transient: true,
        };
        for host in options.hosts.ordered(options.hosts.all.clone()) {
            let attempt = options.hosts.attempt(&host);
            match search.host(&host).await {
                Ok(login) => {
                    attempt.end(ConnectOutcome::Connected);
                    return Ok(login);
                }
                Err(outcome) => attempt.end(outcome),
            }
        }
        search.fallback.ok_or_else(|| ConnectFailure {
            reason: search.failures.join("; "),
            is_transient: search.is_transient,
        })
    })
}

struct HostSearch<'a> {
    options: &'a PostgresOptions,
    password: Option<Vec<u8>>,
    /// The fallback connection, used if no server of the preferred kind is found.
    fallback: Option<NewConnection>,
    failures: Vec<String>,
    /// `true` as long as no server has rejected the login.
    is_transient: bool,
}

impl HostSearch<'_> {
    /// Tries each address of `host`.
    async fn host(&mut self, host: &Host) -> Result<NewConnection, ConnectOutcome> {
        let hosts = &self.options.hosts;
        let limit = self.limit(1);
        let addresses = match timeout(limit, resolve(host)).await {
            Ok(Ok(addresses)) => hosts.ordered(addresses),
            Ok(Err(error)) => {
                return Err(self.fail(host, &format!("cannot resolve the host name: {error}")));
            }
            Err(_) => {
                self.fail(host, &format!("the host name was not resolved within {limit:?}"));
                return Err(ConnectOutcome::Hung);
            }
        };
        let limit = self.limit(addresses.len());
        let mut worst = ConnectOutcome::Failed;
        for address in &addresses {
            let attempt = hosts.attempt(address);
            let login = log_in(self.options, address, self.password.as_deref());
            let outcome = match timeout(limit, login).await {
                Ok(Ok(login)) => match mismatch(hosts.target, &login) {
                    None => {
                        attempt.end(ConnectOutcome::Connected);
                        return Ok(login);
                    }
                    Some(reason) => {
                        if matches!(hosts.target, Target::Any | Target::PreferStandby) {
                            self.fallback.get_or_insert(login);
                        }
                        self.fail(host, reason)
                    }
                },
                Ok(Err(ConnectFailure { reason, is_transient })) => {
                    self.is_transient &= is_transient;
                    self.fail(host, &reason)
                }
                Err(_) => {
                    self.fail(host, &format!("no response within {limit:?} (connect_timeout)"));
                    ConnectOutcome::Hung
                }
            };
            attempt.end(outcome);
            worst = worst.max(outcome);
        }
        Err(worst)
    }

    /// Returns the time limit for logging in at one of a host's `addresses`.
    ///
    /// The default is short so that a hung server is skipped quickly. With no other server to try, a
    /// slow login is better than none.
    fn limit(&self, addresses: usize) -> Duration {
        let PostgresOptions { config, hosts, busy_wait, .. } = self.options;
        let limit = config.get_connect_timeout().copied().unwrap_or(CONNECT_WAIT);
        let is_only_choice = hosts.all.len() == 1 && addresses == 1;
        if is_only_choice && !hosts.has_timeout { limit.max(*busy_wait) } else { limit }
    }

    fn fail(&mut self, host: &Host, reason: &str) -> ConnectOutcome {
        let is_only_host = self.options.hosts.all.len() == 1;
        let failure = if is_only_host { reason.to_owned() } else { format!("{host}: {reason}") };
        if !self.failures.contains(&failure) {
            self.failures.push(failure);
        }
        ConnectOutcome::Failed
    }
}

/// Returns one copy of `host` for each of its addresses.
async fn resolve(host: &Host) -> std::io::Result<Vec<Host>> {
    if host.is_socket() || host.address.is_some() {
        return Ok(vec![host.clone()]);
    }
    let found = lookup_host((host.name.as_str(), host.port)).await?;
    Ok(found.map(|found| Host { address: Some(found.ip()), ..host.clone() }).collect())
}

/// Returns why a server is not of the kind that `target` requires or prefers.
fn mismatch(target: Target, login: &NewConnection) -> Option<&'static str> {
    match target {
        Target::Any | Target::ReadWrite | Target::Primary if login.is_standby => {
            Some("the server is a standby, and `target_session_attrs` asks for the primary")
        }
        Target::Any | Target::ReadWrite if login.is_read_only => {
            Some("the server is read-only, and `target_session_attrs` asks for read-write")
        }
        Target::ReadOnly if !login.is_read_only => {
            Some("the server accepts writes, and `target_session_attrs` asks for read-only")
        }
        Target::Standby | Target::PreferStandby if !login.is_standby => {
            Some("the server is a primary, and `target_session_attrs` asks for a standby")
        }
        _ => None,
    }
}
