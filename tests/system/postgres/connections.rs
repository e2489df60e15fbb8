//! Tests how connections are made: connection strings, TLS, passwords, several hosts and poolers.
//!
//! Where meshwork is meant to behave like libpq, `psql` runs with the same string and must agree.

use std::fs;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meshwork_actors::store::postgres::{PostgresOptions, ServerFacts, Transactions, migrate};
use meshwork_protocol::id::FencingToken;
use meshwork_protocol::job::Claim;
use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::postgres::{PoolMode, Pooler, Server};
use meshwork_test_support::stores::id;

fn claim() -> Claim {
    Claim { job: id(1), token: FencingToken(1) }
}

/// Creates two certificate authorities, and certificates signed by `ca`. The certificate `old` has
/// no extensions, which makes it X.509 version 1 with OpenSSL before 3.2.
const CERTIFICATES: &str = r#"
    set -e
    key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    root() { openssl req -x509 $key -keyout $1.key -out $1.crt -subj /CN=$2; }
    sign() {
        name=$1 subject=$2; shift 2
        openssl req -new $key -keyout $name.key -subj /CN=$subject |
            openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial -out $name.crt "$@"
    }
    root ca ca; root other other; root own localhost
    echo subjectAltName=DNS:localhost >named; echo basicConstraints=CA:FALSE >unnamed
    sign server 127.0.0.1.example -extfile named; sign common localhost -extfile unnamed
    sign old localhost; sign client certified
    printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\n' >ca.cnf
    : >index; echo 01 >number
    ca='openssl ca -config ca.cnf -cert ca.crt -keyfile ca.key'
    $ca -gencrl -crldays 2 -out empty.crl; $ca -revoke server.crt; $ca -gencrl -crldays 2 -out revoked.crl
    chmod 600 *.key"#;

/// A `pg_hba.conf` in which each role is named after its only permitted login method.
const ACCESS: &str = "
    local all all trust
    hostssl all encrypted 127.0.0.1/32 trust
    hostnossl all plain 127.0.0.1/32 trust
    hostssl all certified 127.0.0.1/32 cert
    host all scram 127.0.0.1/32 scram-sha-256
";

/// A server with the roles of [`ACCESS`], and a folder that clients use as their home directory.
struct Site {
    dir: ShellDir,
    server: Server,
}

impl Site {
    fn new() -> Self {
        let (dir, server) = (ShellDir::new(), Server::start(false));
        server.set(&[("password_encryption", "scram-sha-256")]);
        for role in ["encrypted", "plain", "certified", "scram"] {
            let create = format!("CREATE ROLE {role} LOGIN SUPERUSER PASSWORD 's3cret'");
            server.ask("postgres", &create);
        }
        fs::write(server.folder().join("data/pg_hba.conf"), ACCESS).unwrap();
        server.reload();
        Self { dir, server }
    }

    fn with_tls() -> Self {
        let site = Self::new();
        site.dir.run(0, CERTIFICATES);
        site.present("server");
        site
    }

    /// Makes the server use one of the [`CERTIFICATES`].
    fn present(&self, name: &str) {
        let data = self.server.folder().join("data");
        let copy = format!(
            "d={}; cp {name}.crt $d/server.crt && cp {name}.key $d/server.key && cp ca.crt $d && \
             chown --reference=$d $d/server.key",
            data.display()
        );
        self.dir.run(0, &copy);
        self.server.set(&[("ssl", "on"), ("ssl_ca_file", "ca.crt")]);
    }

    /// Returns a shell line that gives `program` the connection string of a case.
    ///
    /// A case is `[VARIABLE=VALUE.. ;] STRING`. A string with an @ is `USER@HOST[?PARAMETERS]`.
    fn line(&self, program: &str, case: &str) -> String {
        let port = self.server.port();
        let (variables, text) = case.split_once(" ; ").unwrap_or(("", case));
        let (address, query) = text.split_once('?').unwrap_or((text, ""));
        let text = match text.contains('@') {
            true => format!("postgres://{address}:{port}/postgres?{query}"),
            false => text.to_owned(),
        };
        format!("port={port}; HOME=$PWD {variables} {program} \"{text}\"")
    }

    /// Checks that meshwork connects. If `error` is set, checks instead that meshwork fails with a
    /// message that contains `error`.
    #[track_caller]
    fn meshwork(&self, case: &str, error: Option<&str>) {
        let line = self.line("meshwork migrate --db", case);
        let said = self.dir.run(0, &format!("{line}; echo status $?"));
        assert_eq!(said.contains("status 0"), error.is_none(), "{line}: {said}");
        assert!(said.contains(error.unwrap_or("schema version")), "{line}: {said}");
        assert!(!said.contains("s3cret"), "{line}: {said}");
    }

    /// Like [`meshwork`](Self::meshwork), and also checks that `psql` agrees.
    #[track_caller]
    fn both(&self, case: &str, error: Option<&str>) {
        let psql = format!("{} -Xwc 'SELECT 1' -d", Server::program("psql").display());
        self.dir.run(if error.is_some() { 2 } else { 0 }, &self.line(&psql, case));
        self.meshwork(case, error);
    }

    /// Checks a case that depends on files in the home folder. libpq uses `HOME` since version 15.
    #[track_caller]
    fn at_home(&self, case: &str, error: Option<&str>) {
        if self.major() >= 15 { self.both(case, error) } else { self.meshwork(case, error) }
    }

    fn major(&self) -> u32 {
        self.server.ask("postgres", "SHOW server_version_num").parse::<u32>().unwrap() / 10_000
    }
}

#[test]
fn each_sslmode_encrypts_and_verifies_as_in_libpq() {
    let site = Site::with_tls();
    for (case, error) in [
        ("plain@127.0.0.1?sslmode=disable", None),
        ("encrypted@127.0.0.1?sslmode=disable", Some("pg_hba.conf")),
        ("plain@127.0.0.1?sslmode=allow", None),
        ("encrypted@127.0.0.1?sslmode=allow", None),
        ("plain@127.0.0.1", None),
        ("encrypted@127.0.0.1", None),
        ("plain@127.0.0.1?sslmode=require", Some("pg_hba.conf")),
        ("encrypted@127.0.0.1?sslmode=require&sslrootcert=ca.crt", None),
        ("encrypted@127.0.0.1?sslmode=require&sslrootcert=other.crt", Some("sslrootcert")),
        ("encrypted@127.0.0.1?sslmode=verify-ca", Some("sslrootcert")),
        ("encrypted@127.0.0.1?sslmode=verify-ca&sslrootcert=ca.crt", None),
        ("encrypted@127.0.0.1?sslmode=verify-ca&sslrootcert=other.crt", Some("certificate")),
        ("encrypted@127.0.0.1?sslmode=verify-full&sslrootcert=ca.crt", Some("not valid for name")),
        ("encrypted@localhost?sslmode=verify-full&sslrootcert=ca.crt", None),
        ("encrypted@localhost?sslmode=verify-full&sslrootcert=ca.crt&hostaddr=127.0.0.1", None),
        ("encrypted@localhost?sslmode=verify-full&sslrootcert=ca.crt&sslcrl=empty.crl", None),
        (
            "encrypted@localhost?sslmode=verify-ca&sslrootcert=ca.crt&sslcrl=revoked.crl",
            Some("evoked"),
        ),
        (
            "PGSSLMODE=verify-full PGSSLROOTCERT=other.crt ; encrypted@localhost",
            Some("certificate"),
        ),
        ("certified@127.0.0.1?sslmode=require", Some("client certificate")),
        ("certified@127.0.0.1?sslcert=client.crt&sslkey=client.key", None),
        ("certified@127.0.0.1?sslcert=client.crt&sslkey=missing.key", Some("sslkey missing.key")),
        ("scram:s3cret@127.0.0.1?channel_binding=require", None),
        ("encrypted@127.0.0.1?channel_binding=require", Some("channel_binding")),
    ] {
        site.both(case, error);
    }
    // Skip `psql` for these cases, because `sslrootcert=system` needs version 16.
    site.meshwork("SSL_CERT_FILE=ca.crt ; encrypted@localhost?sslrootcert=system", None);
    site.meshwork("SSL_CERT_FILE=ca.crt ; encrypted@127.0.0.1?sslrootcert=system", Some("name"));
    site.meshwork("SSL_CERT_FILE=ca.crt ; encrypted@localhost?sslmode=verify-full", None);
    // Here meshwork differs from libpq, which would continue without encryption.
    site.meshwork("plain@127.0.0.1?sslrootcert=other.crt", Some("certificate"));
    let direct = "encrypted@127.0.0.1?sslmode=require&sslnegotiation=direct";
    site.meshwork(direct, (site.major() < 17).then_some("TLS handshake"));

    let copy = "mkdir .postgresql && cp other.crt .postgresql/root.crt && \
                cp client.crt .postgresql/postgresql.crt && cp client.key .postgresql/postgresql.key";
    site.dir.run(0, copy);
    site.at_home("encrypted@localhost?sslmode=require", Some("certificate"));
    site.dir.run(0, "cp ca.crt .postgresql/root.crt");
    site.at_home("certified@localhost?sslmode=verify-full", None);
    site.dir.run(0, "rm .postgresql/postgresql.key");
    site.meshwork("encrypted@localhost?sslmode=verify-full", None);
}

#[test]
fn certificates_created_as_in_the_postgres_manual_are_accepted() {
    let site = Site::with_tls();
    site.present("old");
    for version in ["TLSv1.2", "TLSv1.3"] {
        let only = format!("ssl_min_protocol_version={version}&ssl_max_protocol_version={version}");
        site.both(&format!("scram:s3cret@127.0.0.1?channel_binding=require&{only}"), None);
    }
    site.both("encrypted@localhost?sslmode=verify-ca&sslrootcert=other.crt", Some("certificate"));
    for (name, root) in [("own", "own.crt"), ("common", "ca.crt")] {
        site.present(name);
        let verified = format!("sslmode=verify-full&sslrootcert={root}");
        site.both(&format!("encrypted@localhost?{verified}"), None);
        site.both(&format!("encrypted@127.0.0.1?{verified}"), Some("certificate"));
        site.both("encrypted@localhost?sslmode=require&sslrootcert=other.crt", Some("certificate"));
    }
}

#[test]
fn key_value_strings_env_variables_and_pgpass_work_as_in_libpq() {
    let site = Site::new();
    let socket = site.server.folder().display();
    for (case, error) in [
        ("host=127.0.0.1 port=$port user=scram password='s3cret' dbname = postgres", None),
        ("PGHOST=127.0.0.1 PGPORT=$port PGUSER=scram PGPASSWORD=s3cret ; dbname=postgres", None),
        ("PGUSER=plain ; postgres://127.0.0.1/postgres?port=$port", None),
        (&format!("host={socket} port=$port user=postgres sslmode=verify-full"), None),
        ("PGSSLMODE=require ; scram:s3cret@127.0.0.1", Some("PGSSLMODE")),
        ("PGGSSENCMODE=require ; plain@127.0.0.1", Some("PGGSSENCMODE")),
        ("PGSERVICE=app ; plain@127.0.0.1", Some("PGSERVICE")),
        ("scram:not-s3cret@127.0.0.1", Some("password authentication failed for user \"scram\"")),
        ("scram@127.0.0.1", Some("asks for a password")),
    ] {
        site.both(case, error);
    }
    site.dir.run(0, "echo '127.0.0.1:*:postgres:scram:s3cret' >.pgpass && chmod 644 .pgpass");
    site.at_home("scram@127.0.0.1", Some("chmod"));
    site.dir.run(0, "chmod 600 .pgpass");
    site.at_home("scram@127.0.0.1", None);
    site.dir.run(0, "mv .pgpass moved && echo s3cret >password");
    site.both("scram@127.0.0.1?passfile=moved", None);
    site.meshwork("scram@127.0.0.1?password_file=password", None);
    site.meshwork("MESHWORK_PASSWORD_FILE=password ; scram@127.0.0.1", None);

    let pairs = format!("host=127.0.0.1 port={} user=scram dbname=postgres", site.server.port());
    let _node = site.dir.node(&format!("--db '{pairs}' --password-file password"));
    assert_eq!(site.server.ask("postgres", "SELECT count(*) > 0 FROM meshwork.nodes"), "t");
}

#[test_macros::actix]
async fn the_password_file_and_the_callback_are_read_for_each_connection() {
    let Site { dir, server } = Site::new();
    let url = format!("postgres://scram:unused@127.0.0.1:{}/postgres", server.port());
    let (file, token) = (dir.0.path().join("password"), Arc::new(Mutex::new(None::<String>)));
    let by_file = PostgresOptions::new(&url).unwrap().with_password_file(&file);
    let by_callback = by_file.clone().password_with({
        let token = token.clone();
        move || std::future::ready(token.lock().unwrap().clone().ok_or("no token".into()))
    });
    assert!(ServerFacts::ask(&by_file).await.unwrap_err().contains("cannot read password_file"));
    assert!(ServerFacts::ask(&by_callback).await.unwrap_err().ends_with("no token"));
    for password in ["first", "second"] {
        server.ask("postgres", &format!("ALTER ROLE scram PASSWORD '{password}'"));
        assert!(ServerFacts::ask(&by_file).await.is_err());
        fs::write(&file, format!("{password}\n")).unwrap();
        ServerFacts::ask(&by_file).await.unwrap();
        assert!(ServerFacts::ask(&by_callback).await.is_err());
        *token.lock().unwrap() = Some(password.into());
        ServerFacts::ask(&by_callback).await.unwrap();
    }
}

fn at_ports(ports: &[u16], query: &str) -> PostgresOptions {
    let hosts: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let url = format!("postgres://postgres@{}/postgres?{query}", hosts.join(","));
    PostgresOptions::new(&url).unwrap()
}

#[test_macros::actix]
async fn target_session_attrs_selects_the_server() {
    let primary = Server::start(false);
    let standby = primary.standby();
    let (p, s) = (primary.port(), standby.port());
    // The last value is whether the standby is chosen, or `None` if connecting must fail.
    for (ports, target, expected) in [
        (&[s, p][..], "", Some(false)),
        (&[s, p], "any", Some(false)),
        (&[s, p], "read-write", Some(false)),
        (&[s, p], "primary", Some(false)),
        (&[p, s], "read-only", Some(true)),
        (&[p, s], "standby", Some(true)),
        (&[p, s], "prefer-standby", Some(true)),
        (&[p], "prefer-standby", Some(false)),
        (&[s], "", Some(true)),
        (&[s, s], "any", Some(true)),
        (&[s, s], "", None),
        (&[s], "primary", None),
        (&[p], "standby", None),
    ] {
        let query = if target.is_empty() { "" } else { &format!("target_session_attrs={target}") };
        match ServerFacts::ask(&at_ports(ports, query)).await {
            Ok(facts) => assert_eq!(Some(facts.is_standby), expected, "{ports:?} {target}"),
            Err(error) => {
                assert!(expected.is_none() && error.contains("target_session"), "{error}");
            }
        }
    }
}

#[test_macros::actix]
async fn hung_host_is_skipped_and_later_connections_try_it_last() {
    let server = Server::start(false);
    // The kernel completes the TCP handshake, and nothing ever answers.
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    hung.set_nonblocking(true).unwrap();
    let attempts = || hung.incoming().map_while(Result::ok).count();
    let ports = [hung.local_addr().unwrap().port(), server.port()];

    let options = at_ports(&ports, "connect_timeout=2");
    for expected in [1, 0] {
        ServerFacts::ask(&options.clone()).await.unwrap();
        assert_eq!(attempts(), expected);
    }

    let options = at_ports(&ports, "connect_timeout=600");
    let mut impatient = options.clone();
    impatient.busy_wait = Duration::from_millis(200);
    ServerFacts::ask(&impatient).await.unwrap_err();
    ServerFacts::ask(&options).await.unwrap();
    assert_eq!(attempts(), 1, "an abandoned attempt counts as hung");

    server.stop(false);
    let error = ServerFacts::ask(&at_ports(&ports, "connect_timeout=1")).await.unwrap_err();
    let first = format!("127.0.0.1:{}: no response within 1s (connect_timeout); ", ports[0]);
    assert!(error.starts_with(&format!("{first}127.0.0.1:{}: ", ports[1])), "{error}");
}

/// Returns the answer to `sql` in a transaction of the pool.
async fn in_transaction(pool: &Transactions, sql: &str) -> String {
    let transaction = pool.begin(claim()).await.unwrap();
    let answer = transaction.query_typed_one(sql, &[]).await.unwrap().get(0);
    transaction.rollback().await;
    answer
}

#[test_macros::actix]
async fn pooled_connections_follow_switchovers_in_both_directions() {
    const PORT: &str = "SELECT current_setting('port')";
    let first = Server::start(false);
    migrate(&at_ports(&[first.port()], "")).await.unwrap();
    let second = first.synchronous_standby();
    let pool = Transactions::new(&at_ports(&[second.port(), first.port()], "")).unwrap();
    let process = "SELECT pg_backend_pid()::text";
    assert_eq!(in_transaction(&pool, process).await, in_transaction(&pool, process).await);
    assert_eq!(in_transaction(&pool, PORT).await, first.port().to_string());

    // The old primary stays up, so the pool's connection to it stays open.
    first.set(&[("default_transaction_read_only", "on")]);
    let error = pool.begin(claim()).await.err().unwrap();
    assert!(error.contains("is read-only") && error.contains("is a standby"), "{error}");
    second.promote();
    assert_eq!(in_transaction(&pool, PORT).await, second.port().to_string());

    first.follow(&second);
    second.ask("postgres", "CREATE TABLE later AS SELECT 'replicated' AS word");
    second.await_replay(&first);
    second.stop(true);
    first.promote();
    assert_eq!(in_transaction(&pool, "SELECT word FROM later").await, "replicated");
}

#[test_macros::actix]
async fn pooler_is_detected_and_errors_name_the_pooler_setting_to_change() {
    let (server, other) = (Server::start(false), Server::start(true));
    let ask = async |url: String| ServerFacts::ask(&PostgresOptions::new(&url).unwrap()).await;
    assert!(!ask(server.tcp_url("postgres")).await.unwrap().is_pooled);
    // With one server connection, the next client would see any state that a login left on it.
    for (mode, size) in [(PoolMode::Session, 9), (PoolMode::Transaction, 1)] {
        let pooler = Pooler::start_with(&server, mode, &format!("default_pool_size = {size}"));
        let facts = ask(pooler.url("postgres")).await.unwrap();
        assert!(facts.is_pooled && !facts.is_durable, "{mode:?}");
        let left = "SELECT (SELECT count(*) FROM pg_prepared_statements) + count(*) FROM pg_settings \
                    WHERE source = 'session' AND name NOT IN ('application_name', 'client_encoding')";
        assert_eq!(pooler.ask("postgres", left), "0");

        // Newer versions of PgBouncer accept `options`, but only for settings that they track.
        let error = ask(pooler.url("postgres?options=-c%20jit%3Doff")).await.unwrap_err();
        assert!(error.contains("ignore_startup_parameters"), "{error}");

        pooler.point_at(&other);
        assert!(ask(pooler.url("postgres")).await.unwrap().is_durable, "{mode:?}");
    }
    let pooler = Pooler::start(&server, PoolMode::Statement);
    let error = ask(pooler.url("postgres")).await.unwrap_err();
    assert!(error.contains("pool_mode"), "{error}");
}

#[test_macros::actix]
async fn tls_connection_is_not_mistaken_for_a_pooled_connection() {
    let site = Site::with_tls();
    let url = format!("postgres://encrypted@127.0.0.1:{}/postgres", site.server.port());
    let options = PostgresOptions::new(&format!("{url}?sslmode=require")).unwrap();
    assert!(!ServerFacts::ask(&options).await.unwrap().is_pooled);
}
