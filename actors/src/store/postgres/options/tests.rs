//! Tests how connection strings, the environment and password files are read.

use std::fs;

use super::hosts::{ConnectOutcome, Host, Target};
use super::security::Mode;
use super::{PostgresOptions, is_connection_string};

fn parse_in(variables: &[(&str, &str)], text: &str) -> Result<PostgresOptions, String> {
    let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
    PostgresOptions::parse(text, &variable, None)
}

fn parse(text: &str) -> PostgresOptions {
    parse_in(&[], text).unwrap()
}

#[test]
fn every_connection_string_form_displays_without_password() {
    for (text, shown) in [
        ("postgres://ann:s3cret@db:6432/app", "postgres://ann@db:6432/app"),
        ("postgresql://ann:s3cre%74@db", "postgres://ann@db:5432/ann"),
        ("postgres://ann:s3cret@a,[::1]:7000/app", "postgres://ann@a:5432,[::1]:7000/app"),
        ("postgres://ann:s3cret@a,b/app?port=7000", "postgres://ann@a:7000,b:7000/app"),
        ("postgres://db:1/app?port=2&password=s3cret", "postgres://db:2/app"),
        ("postgres://db/app?user=ann@corp&password=s3cret", "postgres://ann@corp@db:5432/app"),
        ("postgres://:s3cret@/app?host=a&host=b&port=1&port=2", "postgres://a:1,b:2/app"),
        ("postgres://:s3cret@:5433/app?host=/my/pg", "postgres:///app?host=/my/pg&port=5433"),
        ("postgres://:s3cret@:5433/app?host=a&port=1", "postgres://a:1/app"),
        ("postgres://:s3cret@%2Frun%2Fpg/app", "postgres:///app?host=/run/pg&port=5432"),
        ("postgres://:s3cret@/app?hostaddr=10.0.0.1", "postgres://10.0.0.1:5432/app"),
        ("postgres://:s3cret@db/app?schema=two", "postgres://db:5432/app?schema=two"),
        ("host=a,b port=1,2 password = s3cret dbname=app", "postgres://a:1,b:2/app"),
        (r"host=a host=b password='s3cret' dbname='o\'k &?'", "postgres://b:5432/o'k &?"),
    ] {
        if cfg!(windows) && shown.contains("host=/") {
            assert!(parse_in(&[], text).unwrap_err().contains("on Windows"), "{text}");
            continue;
        }
        let options = parse(text);
        assert_eq!(options.to_string(), shown);
        assert_eq!(options.password().as_deref(), Some("s3cret"), "{text}");
        assert!(!format!("{options:?} {}", options.url()).contains("s3cre"), "{text}");
        assert_eq!(parse(options.url()).to_string(), shown, "the public URL is equivalent");
    }
}

#[test]
fn sqlx_url_parses_like_its_libpq_equivalent() {
    let pairs = |end: &str| super::syntax::parse(&format!("postgres://db/app{end}")).unwrap().pairs;
    for (sqlx, libpq) in [
        ("?ssl-mode=verify-full&ssl-ca=a", "?sslmode=verify-full&sslrootcert=a"),
        ("?ssl-root-cert=a&ssl-cert=b&ssl-key=c", "?sslrootcert=a&sslcert=b&sslkey=c"),
        ("?statement-cache-capacity=0", ""),
        ("\n", ""),
        ("?sslmode=require\r\n", "?sslmode=require"),
    ] {
        assert_eq!(pairs(sqlx), pairs(libpq), "{sqlx:?}");
    }
}

#[test]
fn an_error_names_the_parameter_and_never_the_password() {
    for (text, words) in [
        ("mysql://ann:s3cret@db/app", "does not begin with postgres://"),
        ("postgres://ann:s3cret@db/app?port=x", "invalid value for option `port`"),
        ("postgres://ann:s3cret/app?port=1", "invalid value for option `port`"),
        ("postgres://a,b,c/app?port=1,2", "one for each host"),
        ("postgres://ann:s3cret@db/app?colour=red", "unknown option `colour`"),
        ("postgres://ann:s3@cret@db/app", "%40"),
        ("postgres://ann:1/s3?cret=x@db/app", "%3F"),
        ("postgres://db/app?password=s3&cret=x", "%26"),
        ("postgres://db/app?sslmode=", "`sslmode`"),
        ("postgres://db/app?sslmode=require&sslrootcert=system", "needs sslmode=verify-full"),
        ("postgres://db/app?sslnegotiation=direct", "needs sslmode=require"),
        ("postgres://db/app?ssl_max_protocol_version=TLSv1.1", "`ssl_max_protocol_version`"),
        ("postgres://db/app?sslpassword=s3cret", "`sslpassword` is not supported"),
        ("postgres://db/app?gssencmode=require", "`gssencmode` is not supported"),
        ("postgres://db/app?require_auth=md5", "`require_auth` is not supported"),
        ("postgres://db/app?sslcertmode=require", "`sslcertmode`"),
        ("postgres://:s3cret@db/app?password_file=f", "not both"),
        ("host=db password=s3 cret", "single quotes"),
        ("host=db password=s3 cret=x", "single quotes"),
        ("host=db password='s3cret", "closing quote"),
        ("host=db;password=s3cret", "after a space"),
    ] {
        let error = parse_in(&[], text).unwrap_err();
        assert!(error.contains(words) && !error.contains("cret"), "{text}: {error}");
    }
}

#[test]
fn environment_fills_in_only_omitted_parameters() {
    let variables = [
        ("PGHOST", "far"),
        ("PGPORT", "7000"),
        ("PGUSER", "bob"),
        ("PGDATABASE", "shop"),
        ("PGSSLMODE", "verify-full"),
    ];
    for (text, shown, mode) in [
        ("postgres://", "postgres://bob@far:7000/shop", Mode::VerifyFull),
        ("postgres://db/app?ssl=true", "postgres://bob@db:7000/app", Mode::Require),
        ("postgres://ann@db:1?sslmode=allow", "postgres://ann@db:1/shop", Mode::Allow),
    ] {
        let options = parse_in(&variables, text).unwrap();
        assert_eq!((options.to_string().as_str(), options.security.mode), (shown, mode));
    }
    for name in ["PGSERVICE", "PGREQUIREAUTH", "PGREQUIREPEER", "PGSSLCRLDIR", "PGGSSENCMODE"] {
        let error = parse_in(&[(name, "require")], "postgres://db").unwrap_err();
        assert!(error.contains(&format!("variable {name} is not supported")), "{error}");
    }
}

#[test]
fn a_schema_is_validated_and_kept_in_the_url() {
    let options = parse("postgres://db/app?schema=one&sslmode=disable").with_schema("_2").unwrap();
    assert_eq!(options.url(), "postgres://db/app?sslmode=disable&schema=_2");
    assert_eq!(parse(options.url()).schema(), "_2");
    let usual = options.clone().with_schema("meshwork").unwrap();
    assert_eq!(usual.url(), "postgres://db/app?sslmode=disable");
    assert!(options.clone().with_schema(&"a".repeat(40)).is_ok());
    for wrong in ["", "Big", "1st", "pg_x", "a-b", "a\"", "é", &"a".repeat(41)] {
        assert!(options.clone().with_schema(wrong).is_err(), "{wrong}");
    }
    assert!(parse_in(&[], "host=db schema=Big").is_err());
}

#[test]
fn a_reserved_word_is_refused_as_a_schema() {
    for word in ["all", "user", "left", "with"] {
        let error = parse_in(&[], &format!("postgres://db/app?schema={word}")).unwrap_err();
        assert!(error.contains(&format!("`{word}`, which is a reserved word")), "{error}");
    }
    assert_eq!(parse("postgres://db/app?schema=user_jobs").schema(), "user_jobs");
}

#[test]
fn empty_password_in_a_url_is_treated_as_no_password() {
    let options = parse_in(&[("PGPASSWORD", "s3cret")], "postgres://app:@db/app").unwrap();
    assert_eq!(options.password().as_deref(), Some("s3cret"));
    assert!(parse("postgres://app:@db/app?password_file=f").password.file.is_some());
}

#[test]
fn file_names_are_not_mistaken_for_connection_strings() {
    for text in ["postgres://", "dbname=app", "host=/run/postgresql", "host = a user=b"] {
        assert!(is_connection_string(text), "{text}");
    }
    for text in ["jobs.db", "a=b", "host=a.db", "user=7/jobs", "./dbname=app", "my host=a"] {
        assert!(!is_connection_string(text), "{text}");
    }
}

#[test]
fn working_hosts_are_tried_before_failed_and_hung_hosts() {
    let options = parse("postgres://a,b,c,d/app");
    let (hosts, shared) = (&options.hosts, options.clone().hosts);
    let order =
        || -> String { shared.ordered(shared.all.clone()).into_iter().map(|it| it.name).collect() };
    assert_eq!((order().as_str(), hosts.target), ("abcd", Target::ReadWrite));
    drop(hosts.attempt(&hosts.all[0]));
    assert_eq!(order(), "bcda", "an abandoned attempt counts as hung");
    hosts.attempt(&hosts.all[1]).end(ConnectOutcome::Failed);
    assert_eq!(order(), "cdba", "a host that answers comes before one that hangs");
    hosts.attempt(&hosts.all[3]).end(ConnectOutcome::Connected);
    assert_eq!(order(), "dcba");
    hosts.attempt(&hosts.all[0]).end(ConnectOutcome::Connected);
    assert_eq!(order(), "adcb");
}

#[test]
fn the_first_matching_line_of_a_private_passfile_is_used() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("pgpass");
    let lines = "#db:*:*:*:comment\ndb:1:app:bob:other\ndb:1:*:ann:a\\:b\\\\c:rest\r\n\
                 \\:\\:1:*:*:*:six\nlocalhost:*:*:*:socket\n\\*:*:*:*:star\n*:2:app:ann:any";
    fs::write(&file, lines).unwrap();
    let escaped = file.display().to_string().replace('\\', r"\\");
    let options = parse(&format!("user=ann dbname=app passfile='{escaped}'"));
    let look_up = |name: &str, port| {
        let host = Host { name: name.into(), address: None, port };
        options.password.look_up(&host, &options.config).map(|it| String::from_utf8(it).unwrap())
    };
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        assert!(look_up("db", 1).unwrap_err().contains("chmod"));
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    }
    for (name, port, password) in
        [("db", 1, "a:b\\c"), ("::1", 1, "six"), ("/tmp", 1, "socket"), ("db", 2, "any")]
    {
        assert_eq!(look_up(name, port).as_deref(), Ok(password));
    }
    assert!(look_up("db", 3).unwrap_err().contains("no line"));
}
