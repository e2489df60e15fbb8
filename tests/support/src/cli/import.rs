//! Checks the rules of `meshwork enqueue --from` that must hold for every database.

use serde_json::{Value, json};

use super::jobs::{database_at, ids, lines, run, run_ok};

pub fn id(n: u32) -> String {
    format!("019b2a5e-3c1f-7000-8000-{n:012}")
}

/// Returns the job number `n`, which runs after the jobs with the numbers `after`.
pub fn job(n: u32, after: &[u32]) -> Value {
    json!({ "id": id(n), "after": after.iter().copied().map(id).collect::<Vec<_>>() })
}

pub fn to_lines(jobs: &[Value]) -> String {
    jobs.iter().map(|job| format!("{job}\n")).collect()
}

fn with(mut job: Value, key: &str, value: &str) -> Value {
    job[key] = value.into();
    job
}

/// Imports jobs whose prerequisites come before or after them in the file, within one batch and
/// across batches. The flags `db` select a new database.
pub fn import_dependencies(db: &[&str]) {
    let temp = database_at(db);
    let temp = temp.path();
    let tell = |args: &[&str]| run_ok(temp, &[args, db].concat());
    let import = |jobs: &[Value]| {
        std::fs::write(temp.join("jobs"), to_lines(jobs)).unwrap();
        run(temp, &[&["enqueue", "a", "--from", "jobs"], db].concat())
    };
    let after = |n| {
        let job = lines(&tell(&["jobs", &id(n), "--json"])).remove(0);
        assert_eq!(job["state"], "scheduled", "{job}");
        job["after"].as_array().unwrap().iter().map(|it| it["id"].clone()).collect::<Vec<_>>()
    };
    tell(&["enqueue", "a", "--unique", "taken", "--id", &id(0)]);

    for (base, gap, is_reversed) in
        [(10, 0, false), (20, 0, true), (30, 1_001, false), (40, 1_001, true)]
    {
        let n = |n| base + n;
        let file = |key: &str| {
            let mut jobs = vec![
                with(job(n(1), &[]), "serial", &format!("{key}{base}")),
                with(job(n(2), &[]), "unique", "taken"),
            ];
            jobs.extend((0..gap).map(|filler| job(base * 10_000 + filler, &[])));
            jobs.extend([job(n(3), &[n(1), 0]), job(n(4), &[n(3), n(2)]), job(n(5), &[n(2)])]);
            if is_reversed {
                jobs.reverse();
            }
            jobs
        };
        let jobs = file("\0");
        let line = |it| jobs.iter().position(|job| job["id"] == id(n(it))).unwrap() + 1;
        let (stdout, stderr, status) = import(&jobs);
        let counts = format!("stored: {}, duplicates: 1, skipped: 3\n", gap + 1);
        assert_eq!((stdout, status), (counts, Some(1)), "{stderr}");
        for error in [
            format!("line {}: serial: the key contains a NUL character", line(1)),
            format!("line {}: after: job {} is not", line(3), id(n(1))),
            format!("line {}: after: job {} is not", line(4), id(n(3))),
        ] {
            assert!(stderr.contains(&error), "{error}: {stderr}");
        }
        assert_eq!(after(n(5)), [id(0)]);

        let counts = format!("stored: 3, duplicates: {}\n", gap + 2);
        assert_eq!(import(&file("corrected")), (counts, String::new(), Some(0)));
        assert_eq!(after(n(3)), [id(n(1)), id(0)]);
        assert_eq!(after(n(4)), [id(n(3)), id(0)]);
    }

    let (stdout, stderr, _) = import(&[job(1, &[2]), job(2, &[1]), job(3, &[3]), job(4, &[5])]);
    assert_eq!((&*stdout, stderr.lines().count()), ("stored: 0, skipped: 4\n", 4), "{stderr}");
    assert_eq!(ids(temp, &[&["--status", "cancelled"], db].concat()), [""; 0]);
}
