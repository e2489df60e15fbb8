//! Changes the priority, queue and start time of waiting jobs with the binary.

use serde_json::json;

use super::jobs::{ID, OTHER, database_at, lines, run, run_ok};

/// Updates jobs by id and by filter. The flags `db` select a new database.
pub fn update_jobs(db: &[&str]) {
    let temp = database_at(db);
    let run = |words: &str| run(temp.path(), &[&Vec::from_iter(words.split(' ')), db].concat());
    let run_ok =
        |words: &str| run_ok(temp.path(), &[&Vec::from_iter(words.split(' ')), db].concat());
    let values = |id: &str| {
        let job = lines(&run_ok(&format!("jobs {id} --json"))).remove(0);
        json!([job["priority"], job["options"]["queue"], job["options"]["at"], job["status"]])
    };
    run_ok(&format!("enqueue resize --id {ID} --tenant acme --queue mail"));
    run_ok(&format!("enqueue resize --id {OTHER} --queue mail --expires-in 1h"));

    assert_eq!(run_ok(&format!("update {ID} --set-priority -3")), "updated: 1\n");
    let by_tenant = "update --all --tenant acme --queue mail --set-queue bulk --json";
    assert_eq!(lines(&run_ok(by_tenant)), [json!({ "updated": 1, "left": 0 })]);
    assert_eq!(values(ID), json!([-3, "bulk", null, "due"]));

    let refusal = format!(
        "{OTHER} cannot be updated: it would expire before that start time; choose an earlier \
         one, or cancel the job and enqueue another\n"
    );
    let postponed = run("update --all --set-at 2099-01-01T06:00:00Z");
    assert_eq!(postponed, ("updated: 1\n".into(), refusal.clone(), Some(1)));
    assert_eq!(values(ID), json!([-3, "bulk", "2099-01-01T06:00:00.000Z", "scheduled"]));
    let unknown = OTHER.replace('2', "3");
    let (stdout, stderr, status) =
        run(&format!("update {ID} {OTHER} {unknown} --set-delay 2h --json"));
    assert_eq!(lines(&stdout), [json!({ "updated": 1, "ids": [ID] })]);
    assert_eq!((stderr, status), (format!("{refusal}{unknown} was not found\n"), Some(1)));

    for (words, named) in [
        (format!("update {ID}"), "--set-priority"),
        (format!("update {ID} --queue bulk --set-priority 1"), "--queue"),
        (format!("update {ID} --all --set-priority 1"), "--all"),
        ("update --tenant acme --set-priority 1".into(), "<IDS>"),
        ("update --all --set-delay 1h --set-at 2099-01-01T06:00Z".into(), "--set-at"),
        ("update --all --set-at tomorrow".into(), "expected a timestamp"),
    ] {
        let (_, stderr, status) = run(&words);
        assert!(status == Some(2) && stderr.contains(named), "{words}: {stderr}");
    }
    assert_eq!(values(OTHER), json!([0, "mail", null, "due"]));
}
