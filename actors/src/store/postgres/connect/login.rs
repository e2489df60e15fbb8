//! Logs in at one address, and detects the kind of server.

use std::error::Error as _;
use std::io;
use std::pin::pin;

use futures_util::future::{Either, select};
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::error::SqlState;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, Connection, Error, SimpleQueryMessage, Socket};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::super::options::hosts::Host;
use super::super::options::security::{Mode, Security};
use super::super::options::{PASSWORD_VARIABLE, PostgresOptions};
use super::errors::{ConnectFailure, explain_login, is_transient};
use super::{memory, tls};

/// The future that does a connection's I/O. Unencrypted connections have the same type, so that the
/// driver's generic code is compiled only once.
type ConnectionDriver = Connection<Socket, <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream>;

const PROBE: &str = "SELECT pg_catalog.pg_backend_pid(), pg_catalog.pg_is_in_recovery(), \
                     pg_catalog.current_setting('transaction_read_only')";

/// A new connection, whose driver has not been spawned yet.
pub(super) struct NewConnection {
    pub client: Client,
    pub driver: Box<ConnectionDriver>,
    pub tls: MakeRustlsConnect,
    pub is_pooled: bool,
    pub is_standby: bool,
    pub is_read_only: bool,
}

/// Logs in at a socket or a resolved host. Without a `password`, it consults libpq's password file.
pub(super) async fn log_in(
    options: &PostgresOptions,
    host: &Host,
    password: Option<&[u8]>,
) -> Result<NewConnection, ConnectFailure> {
    let security = &options.security;
    let mut config = options.config.clone();
    config.host(&host.name).port(host.port).channel_binding(security.channel_binding);
    if let Some(address) = host.address {
        config.hostaddr(address);
    }
    let password =
        password.map_or_else(|| options.password.look_up(host, &config), |it| Ok(it.to_vec()));
    if let Ok(password) = &password {
        config.password(password);
    }
    let explain = |error: &Error| match (explain_login(error), &password) {
        (text, Err(why)) if text.contains("password missing") => format!(
            "the server asks for a password: give it in the URL, in {PASSWORD_VARIABLE} or in \
             password_file ({why})"
        ),
        (text, _) => text,
    };
    let fail = |error: &Error| ConnectFailure {
        reason: explain(error),
        is_transient: is_transient(error),
    };

    // As in libpq, a Unix socket is never encrypted.
    let mode = if host.is_socket() { Mode::Disable } else { security.mode };
    let (tls, negotiation) = match mode {
        Mode::Disable => {
            (tls::unused().map_err(ConnectFailure::permanent)?, SslNegotiation::Postgres)
        }
        _ => (tls::connector(security).map_err(ConnectFailure::permanent)?, security.negotiation),
    };
    config.ssl_negotiation(negotiation).ssl_mode(match mode {
        Mode::Disable | Mode::Allow => SslMode::Disable,
        Mode::Prefer => SslMode::Prefer,
        Mode::Require | Mode::VerifyCa | Mode::VerifyFull => SslMode::Require,
    });
    let (client, driver) = match config.connect(tls.clone()).await {
        Ok(connected) => connected,
        Err(error) => {
            let first = fail(&error);
            let Some(other) = fallback_ssl_mode(mode, security, &error) else { return Err(first) };
            let connected = config.ssl_mode(other).connect(tls.clone()).await;
            connected.map_err(|error| match fail(&error) {
                second if second.reason == first.reason => first,
                second => ConnectFailure {
                    reason: format!("{}; {}", first.reason, second.reason),
                    ..second
                },
            })?
        }
    };

    let mut driver = Box::new(driver);
    // The driver is polled here instead of spawned, so that giving up on a hung server closes the socket.
    let probed = match select(pin!(probe(&client)), &mut driver).await {
        Either::Left((probed, _)) => probed.map_err(|error| fail(&error)),
        Either::Right((ended, probe)) => {
            // If the server sends an error and closes the connection, the driver finishes before
            // the probe has returned that error.
            let answer = futures_util::FutureExt::now_or_never(probe).and_then(Result::err);
            let error = answer.filter(|error| !error.is_closed()).or(ended.err());
            Err(error
                .map_or(ConnectFailure::transient("the server closed the connection"), |error| {
                    fail(&error)
                }))
        }
    };
    let (is_pooled, is_standby, is_read_only) = probed?;
    Ok(NewConnection { client, driver, tls, is_pooled, is_standby, is_read_only })
}

/// Returns the fallback TLS mode, if `mode` allows a fallback and `error` suggests that it may
/// work.
fn fallback_ssl_mode(mode: Mode, security: &Security, error: &Error) -> Option<SslMode> {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    let is_handshake = cause
        .and_then(io::Error::get_ref)
        .is_some_and(<dyn std::error::Error + Send + Sync>::is::<rustls::Error>);
    // `pg_hba.conf` has no entry for this kind of connection. A wrong password has another code.
    let is_rejected = error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION);
    match mode {
        Mode::Allow if error.as_db_error().is_some() => Some(SslMode::Prefer),
        // A server that fails the check against `sslrootcert` must not get the password in clear text.
        Mode::Prefer if is_rejected || is_handshake && security.roots.is_none() => {
            Some(SslMode::Disable)
        }
        _ => None,
    }
}

/// Returns whether the connection is pooled, the server is a standby, and the session is read-only.
async fn probe(client: &Client) -> Result<(bool, bool, bool), Error> {
    let messages = client.simple_query(PROBE).await?;
    let column = |at: usize| {
        messages.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.try_get(at).ok()?,
            _ => None,
        })
    };
    // A pooler announces a fake process id, because cancel requests must go through the pooler.
    let announced = memory::process_id(&client.cancel_token()).await;
    let is_pooled = column(0).and_then(|id| id.parse().ok()) != announced;
    if is_pooled {
        // Fail now if the pooler is in statement mode, in which it refuses transactions.
        client.batch_execute("BEGIN").await?;
        client.batch_execute("COMMIT").await?;
    }
    Ok((is_pooled, column(1) == Some("t"), column(2) == Some("on")))
}
