//! Enqueues jobs with every option through each front end, and checks that every read interface
//! returns those options.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use meshwork::admin::JobQuery;
use meshwork::prelude::*;
use meshwork::setup::parse_duration;
use meshwork::sql::{PostgresStatement, SqliteStatement};
use meshwork::{Client, JobId};
use meshwork_actors::request::json::{JobJson, read_jobs};
use meshwork_protocol::options::{JobOption, OPTIONS, OptionKind};
use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::stores::SERVER;
use serde_json::{Map, Value, json};

use super::client::{column, text};
use super::shop::{Echo, Shop};

type Options = Map<String, Value>;

/// Returns the options of three jobs, because some options exclude each other. `name` must be
/// unique per front end. Every value is in meshwork's canonical format.
fn examples(name: &str, prerequisite: JobId) -> [Options; 3] {
    let mut examples = [
        json!({
            "id": JobId::new(), "key": "route", "priority": -7, "max_attempts": 9, "pinned": true,
            "delay": "2h", "expires_in": "3d", "timeout": "90s", "backoff": "1500ms", "backoff_max": "5m",
            "unique": "only", "serial": "line", "limit": "partner/acme", "after": [prerequisite],
            "traceparent": "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", "tracestate": "a=b",
        }),
        json!({
            "at": "2130-01-01T06:00:00.250Z", "expires_at": "2131-01-01T06:00:00.000Z",
            "at_most_once": true, "max_attempts": 1, "metadata": { "locale": "de" },
            "limit_costs": { "llm/tökens": 3000, "partner/acme": 1 },
        }),
        json!({ "debounce": "edits", "debounce_for": "1h", "debounce_max": "2d", "max_attempts": 2 }),
    ];
    for (nth, example) in examples.iter_mut().enumerate() {
        (example["tenant"], example["queue"]) = (format!("{name}-{nth}").into(), "mail".into());
    }
    examples.map(|example| example.as_object().unwrap().clone())
}

/// Returns the entries of `OPTIONS` that `options` sets, each with its value.
fn rows(options: &Options) -> impl Iterator<Item = (&'static JobOption, &Value)> {
    OPTIONS.iter().filter_map(|option| Some((option, options.get(option.name)?)))
}

#[test]
fn test_examples_and_the_openapi_file_list_exactly_the_defined_job_options() {
    let table: BTreeSet<_> = OPTIONS.iter().map(|option| option.name.to_owned()).collect();
    let examples = examples("any", JobId::new()).into_iter().flatten();
    assert_eq!(BTreeSet::from_iter(examples.map(|(name, _)| name)), table);
    let file: Value =
        serde_json::from_str(include_str!("../../../src/web/api/openapi.json")).unwrap();
    let described = file["components"]["schemas"]["EnqueueOptions"]["properties"].as_object();
    assert_eq!(BTreeSet::from_iter(described.unwrap().keys().cloned()), table);
}

fn duration(value: &Value) -> Duration {
    parse_duration(&text(value)).unwrap()
}

fn time(value: &Value) -> SystemTime {
    JobJson::parse(json!({ "at": value }).to_string().as_bytes()).unwrap().options.at.unwrap()
}

fn built(options: &Options) -> Enqueue<Echo> {
    rows(options).fold(Enqueue::new(&Echo(json!(7))), |job, (option, value)| match option.name {
        "id" => job.id(text(value).parse().unwrap()),
        "key" => job.key(text(value)),
        "tenant" => job.tenant(text(value)),
        "queue" => job.queue(text(value)),
        "priority" => job.priority(value.to_string().parse().unwrap()),
        "delay" => job.run_after(duration(value)),
        "at" => job.run_at(time(value)),
        "expires_in" => job.expires_in(duration(value)),
        "expires_at" => job.expires_at(time(value)),
        "max_attempts" => job.max_attempts(value.to_string().parse().unwrap()),
        "timeout" => job.timeout(duration(value)),
        "backoff" => job.backoff(duration(value), duration(&options["backoff_max"])),
        "at_most_once" => job.at_most_once(),
        "metadata" => job.metadata("locale", text(&value["locale"])),
        "pinned" => job.pinned(),
        "unique" => job.unique(text(value)),
        "serial" => job.serial(text(value)),
        "limit" => job.limit(text(value)),
        "limit_costs" => job.limit("partner/acme").limit_cost("llm/tökens", 3_000),
        "debounce" => job.debounce(text(value), duration(&options["debounce_for"])),
        "debounce_max" => job.debounce_max(duration(value)),
        "after" => job.after(text(&value[0]).parse::<JobId>().unwrap()),
        "traceparent" => job.trace_context(text(value), text(&options["tracestate"])),
        // These options were already passed as the second argument of a method above.
        "backoff_max" | "debounce_for" | "tracestate" => job,
        name => panic!("`Enqueue` needs a method for the option `{name}`"),
    })
}

fn object(options: &Options) -> String {
    let mut job = Value::from(options.clone());
    (job["handler"], job["arguments"]) = ("echo".into(), 7.into());
    job.to_string()
}

fn flags(options: &Options) -> String {
    let flag = |(option, value): (&JobOption, &Value)| {
        let name = option.name.replace('_', "-");
        match option.kind {
            OptionKind::Switch => format!(" --{name}"),
            OptionKind::Map | OptionKind::Costs => format!(" --{name} '{value}'"),
            OptionKind::Jobs => format!(" --{name} {}", value[0]),
            _ => format!(" --{name} {value}"),
        }
    };
    rows(options).map(flag).collect()
}

/// Returns a value as a PostgreSQL literal, of the type that its parameter and its column have.
fn literal(option: &JobOption, value: &Value) -> String {
    match option.kind {
        OptionKind::Duration if option.sql.ends_with("_ms") => {
            duration(value).as_millis().to_string()
        }
        OptionKind::Duration => format!("'{} ms'", duration(value).as_millis()),
        OptionKind::Integer { .. } | OptionKind::Switch => value.to_string(),
        OptionKind::Jobs => format!("'{{{}}}'", text(&value[0])),
        OptionKind::Map | OptionKind::Costs => format!("'{value}'"),
        OptionKind::Id | OptionKind::Name | OptionKind::Text | OptionKind::Time => {
            format!("'{}'", text(value))
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum FrontEnd {
    Mesh,
    Client,
    Json,
    Flags,
    JsonFile,
    CsvFile,
    Schedule,
    Http,
    Statement,
    SqlJson,
    /// The parameters of `meshwork.enqueue`, which only PostgreSQL has.
    SqlParameters,
}

const COMMON_FRONT_ENDS: [FrontEnd; 10] = [
    FrontEnd::Mesh,
    FrontEnd::Client,
    FrontEnd::Json,
    FrontEnd::Flags,
    FrontEnd::JsonFile,
    FrontEnd::CsvFile,
    FrontEnd::Schedule,
    FrontEnd::Http,
    FrontEnd::Statement,
    FrontEnd::SqlJson,
];

enum Database {
    Sqlite(rusqlite::Connection),
    Postgres(&'static str),
}

struct Site {
    shop: Shop,
    client: Client,
    dir: ShellDir,
    /// The value of `--db`.
    db: String,
    database: Database,
}

impl Site {
    async fn check(
        dir: ShellDir,
        db: String,
        database: impl FnOnce() -> Database,
        ways: &[FrontEnd],
    ) {
        let store: Store = db.parse().unwrap();
        let shop = Shop::start(Some(store.clone()), |access| access).await;
        let client = Client::connect(store).await.unwrap();
        let site = Self { shop, client, dir, db, database: database() };
        let first = Enqueue::new(&Echo(json!(0))).run_after(Duration::from_secs(3_600));
        let first = site.client.enqueue(first).await.unwrap().id();
        for &way in ways {
            for mut options in examples(&format!("{way:?}"), first) {
                for option in OPTIONS {
                    let is_offered = match way {
                        FrontEnd::CsvFile => !option.identifies_job,
                        FrontEnd::Schedule => option.suits_schedule,
                        _ => true,
                    };
                    options.retain(|name, _| is_offered || name != option.name);
                }
                site.send(way, &options).await;
                site.compare(way, options).await;
            }
        }
        site.check_refused_costs().await;
    }

    /// Asserts that the front ends that can reply refuse a cost above its key's burst.
    async fn check_refused_costs(&self) {
        self.run("limits set 'llm/*' --rate 2999/1m");
        let message = "is 3000, but its limit has a burst of 2999; raise the burst";
        let options = json!({ "limit_costs": { "llm/a": 3000 } });
        let options = options.as_object().unwrap();
        let job = || Enqueue::new(&Echo(json!(7))).limit_cost("llm/a", 3_000);
        let command = format!("meshwork enqueue echo 7{} --db '{}' 2>&1", flags(options), self.db);
        let mut errors = vec![
            self.shop.mesh.enqueue(job()).await.unwrap_err().to_string(),
            self.shop.mesh.call(job()).await.unwrap_err().to_string(),
            self.client.enqueue(job()).await.unwrap_err().to_string(),
            self.shop.api.expect(400, "POST /jobs", &object(options)).await.to_string(),
            self.dir.run(1, &command),
        ];
        if let Database::Postgres(name) = &self.database {
            let attempt = format!(
                "CREATE FUNCTION refusal() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
                    RETURN meshwork.enqueue_json('{}'::text);
                EXCEPTION WHEN invalid_parameter_value THEN RETURN SQLERRM; END $$",
                object(options)
            );
            SERVER.ask(name, &attempt);
            errors.push(SERVER.ask(name, "SELECT refusal()"));
        }
        assert!(errors.iter().all(|error| error.contains(message)), "{errors:#?}");
    }

    fn run(&self, words: &str) -> String {
        self.dir.run(0, &format!("meshwork {words} --db '{}'", self.db))
    }

    async fn send(&self, way: FrontEnd, options: &Options) {
        let (mesh, job) = (&self.shop.mesh, object(options));
        let write = |name, text| std::fs::write(self.dir.0.path().join(name), text).unwrap();
        match (way, &self.database) {
            (FrontEnd::Mesh, _) => drop(mesh.enqueue(built(options)).await.unwrap()),
            (FrontEnd::Client, _) => drop(self.client.enqueue(built(options)).await.unwrap()),
            (FrontEnd::Json, _) => {
                let job = read_jobs(job.as_bytes()).unwrap().remove(0);
                self.client.enqueue_untyped(job).await.unwrap();
            }
            (FrontEnd::Flags, _) => drop(self.run(&format!("enqueue echo 7{}", flags(options)))),
            (FrontEnd::JsonFile, _) => {
                write("jobs.json", job.as_str());
                self.run("enqueue --from jobs.json");
            }
            (FrontEnd::CsvFile, _) => {
                write("jobs.csv", "name,city\nAda,London\n");
                self.run(&format!("enqueue echo --from jobs.csv{}", flags(options)));
            }
            (FrontEnd::Schedule, _) => {
                self.run(&format!("schedules add rare '0 0 29 2 *' echo 7{}", flags(options)));
                mesh.trigger_schedule("rare").await.unwrap();
                assert_eq!(mesh.remove_schedule("rare").await, Ok(true));
            }
            (FrontEnd::Http, _) => drop(self.shop.api.expect(201, "POST /jobs", &job).await),
            (FrontEnd::Statement, Database::Sqlite(file)) => {
                let statement = SqliteStatement::new(built(options)).unwrap();
                file.execute(statement.sql(), [statement.parameter()]).unwrap();
            }
            (FrontEnd::Statement, Database::Postgres(name)) => {
                let statement = PostgresStatement::new(built(options)).unwrap();
                let parameter = format!("'{}'", statement.parameter());
                SERVER.ask(name, &statement.sql().replace("$1", &parameter));
            }
            (FrontEnd::SqlJson | FrontEnd::SqlParameters, Database::Sqlite(file)) => {
                file.execute("INSERT INTO meshwork_inbox (job) VALUES (?1)", [job]).unwrap();
            }
            (FrontEnd::SqlJson, Database::Postgres(name)) => {
                SERVER.ask(name, &format!("SELECT meshwork.enqueue_json('{job}'::text)"));
            }
            (FrontEnd::SqlParameters, Database::Postgres(name)) => {
                let named: String = rows(options)
                    .map(|(option, value)| {
                        format!(", {} => {}", option.sql, literal(option, value))
                    })
                    .collect();
                SERVER.ask(name, &format!("SELECT meshwork.enqueue('echo', '7'::text{named})"));
            }
        }
    }

    /// Finds the job by the tenant in `expected`, and asserts that every read interface returns
    /// these options.
    async fn compare(&self, way: FrontEnd, mut expected: Options) {
        let (mesh, api, tenant) = (&self.shop.mesh, &self.shop.api, text(&expected["tenant"]));
        let mut query = JobQuery::default();
        query.tenant = Some(tenant.parse().unwrap());
        let mut found = None;
        meshwork_test_support::wait::eventually(&tenant, async || {
            found = mesh.search(&query, None, 1).await.unwrap().jobs.pop();
            found.is_some()
        })
        .await;
        let found = found.unwrap();
        let id = found.id;
        expected.entry("id").or_insert(json!(id));
        if let (FrontEnd::Schedule, Some(tick)) = (way, json!(found.options).get("at")) {
            expected.insert("at".into(), tick.clone());
        }
        let after = expected.get("after").cloned().unwrap_or(json!([]));

        let cli = |words: String| serde_json::from_str::<Value>(&self.run(&words)).unwrap();
        let shown = cli(format!("jobs {id} --json"));
        let detail = api.ok(&format!("GET /jobs/{id}")).await;
        let mut in_detail = detail["options"].as_object().unwrap().clone();
        // Ignore this route's legacy JSON fields, and the unset options that it shows as null or
        // false.
        in_detail.retain(|name, value| {
            OPTIONS.iter().any(|it| it.name == name) && !value.is_null() && *value != false
        });
        let listed = api.whole(&format!("GET /jobs?tenant={tenant}")).await;
        let mut by_client = Vec::new();
        while by_client.is_empty() {
            by_client = self.client.search(&query, None, 1).await.unwrap().jobs;
        }
        let line = cli(format!("jobs --tenant {tenant} --json"));
        for job in [&line, &shown, &listed["jobs"][0]] {
            assert_eq!(job["queue"], "mail", "{job}");
            // A schedule's job has no delay, so it may no longer be `scheduled`.
            assert!(matches!(way, FrontEnd::Schedule) || job["status"] == "scheduled", "{job}");
        }
        for (way_out, options) in [
            ("Mesh::search", json!(found.options)),
            ("Mesh::job_details", json!(mesh.job_details(id).await.unwrap().unwrap().options)),
            ("Client::search", json!(by_client[0].options)),
            (
                "Client::job_details",
                json!(self.client.job_details(id).await.unwrap().unwrap().options),
            ),
            ("jobs", line["options"].clone()),
            ("jobs ID", shown["options"].clone()),
            ("GET /jobs", listed["jobs"][0]["options"].clone()),
            ("GET /jobs/ID", in_detail.into()),
        ] {
            assert_eq!(options, json!(expected), "{way_out} of {tenant}");
        }
        assert_eq!(column(&detail["prerequisites"], "id"), after, "{tenant}");
        assert_eq!(column(shown.get("after").unwrap_or(&json!([])), "id"), after, "{tenant}");

        self.compare_view(&expected);

        let for_people = self.run(&format!("jobs {id}"));
        for (option, value) in rows(&expected) {
            let value = value.get(0).unwrap_or(value);
            let value = value.as_str().map_or_else(|| value.to_string(), Into::into);
            assert!(for_people.contains(&value), "no {} in {for_people}", option.name);
        }
    }

    fn compare_view(&self, expected: &Options) {
        let equals = |(option, value): (&JobOption, _)| {
            format!("{} = {}", option.sql, literal(option, value))
        };
        match &self.database {
            Database::Postgres(name) => {
                let all: Vec<String> = rows(expected).map(equals).collect();
                let query = format!("SELECT {} FROM meshwork.job WHERE {}", all.join(", "), all[0]);
                assert_eq!(SERVER.ask(name, &query), vec!["t"; all.len()].join("|"), "{query}");
            }
            // SQLite's view has only some of the options, because adding a column would need a
            // schema version that older nodes cannot use.
            Database::Sqlite(file) => {
                let columns = ["id", "key", "tenant", "priority", "max_attempts", "pinned"];
                let all = rows(expected).filter(|(it, _)| columns.contains(&it.sql)).map(equals);
                let query =
                    format!("SELECT count(*) FROM job WHERE {}", Vec::from_iter(all).join(" AND "));
                assert_eq!(file.query_row(&query, [], |row| row.get(0)), Ok(1), "{query}");
            }
        }
    }
}

#[test_macros::actix]
async fn every_option_round_trips_on_sqlite() {
    let dir = ShellDir::new();
    let path = dir.0.path().join("jobs.db");
    let database = || Database::Sqlite(rusqlite::Connection::open(&path).unwrap());
    Site::check(dir, path.display().to_string(), database, &COMMON_FRONT_ENDS).await;
}

#[test_macros::actix]
async fn every_option_round_trips_on_postgres() {
    SERVER.create("options", None);
    let ways = [&COMMON_FRONT_ENDS[..], &[FrontEnd::SqlParameters]].concat();
    Site::check(ShellDir::new(), SERVER.url("options"), || Database::Postgres("options"), &ways)
        .await;
}

#[test_macros::actix]
async fn a_job_with_unreadable_options_stays_in_the_listing() {
    let dir = ShellDir::new();
    let database = "unreadable_options";
    SERVER.create(database, None);
    for db in [SERVER.url(database), "jobs.db".into()] {
        let run = |words: &str| dir.run(0, &format!("meshwork {words} --db '{db}'"));
        run("migrate");
        let ids = [run("enqueue a 1"), run("enqueue a 2")];
        let damage = "jobs SET origin = '' WHERE arguments = '1'";
        if db == "jobs.db" {
            let file = rusqlite::Connection::open(dir.0.path().join(&db)).unwrap();
            assert_eq!(file.execute(&format!("UPDATE {damage}"), []), Ok(1));
        } else {
            SERVER.ask(database, &format!("UPDATE meshwork.{damage}"));
        }
        let listed = run("jobs --json");
        assert!(ids.iter().all(|id| listed.contains(id.trim())), "{listed}");
    }
}
