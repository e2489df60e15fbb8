//! Tests the setting and the flag that encrypt payloads.

use meshwork_test_support::cli::import::id;
use meshwork_test_support::cli::shell_dir::ShellDir;

#[test]
fn node_and_commands_share_the_payload_key() {
    let (dir, job) = (ShellDir::new(), id(1));
    dir.run(0, "meshwork keygen --out payload.key");
    dir.run(0, r#"echo 'payload_key_file = "payload.key"' > node.toml"#);
    let _node = dir.node("--config node.toml --run echo=cat");
    let (flag, variable) =
        ("--payload-key-file payload.key", "MESHWORK_PAYLOAD_KEY_FILE=payload.key");
    dir.run(0, &format!(r#"meshwork enqueue echo '"zqxmark"' --id {job} {flag}"#));
    dir.run(0, &format!(r#"meshwork schedules add yearly '0 0 1 1 *' echo '"zqxmark"' {flag}"#));
    dir.until(&format!("{variable} meshwork jobs {job} --json | grep '\"result\":[^,]*zqxmark'"));

    dir.run(1, "grep zqxmark meshwork.db meshwork.db-wal");
    dir.run(1, &format!("meshwork jobs {job} | grep zqxmark"));
    dir.assert_prints(1, "meshwork jobs --arguments zqxmark", "cannot search in arguments");

    dir.run(0, "meshwork keygen >> payload.key");
    dir.assert_prints(0, "meshwork reload a", "payload_key_file");
}

#[test]
fn jobs_that_a_command_enqueues_are_encrypted_with_the_key_of_its_node() {
    let dir = ShellDir::new();
    dir.run(0, "meshwork keygen --out payload.key");
    dir.run(0, r#"echo 'meshwork enqueue later 1234567890123 && touch done' > job.sh"#);
    let _node = dir.node("--payload-key-file payload.key --run 'first=sh job.sh > /dev/null'");
    dir.run(0, "MESHWORK_PAYLOAD_KEY_FILE= meshwork enqueue first");
    dir.until("test -e done");
    dir.run(1, "grep 1234567890123 meshwork.db meshwork.db-wal");
}

#[test]
fn unusable_payload_key_file_is_named_in_the_error() {
    let dir = ShellDir::new();
    dir.run(0, "meshwork migrate && meshwork keygen > open && chmod 644 open");
    for (status, command) in [(1, "node"), (2, "enqueue echo")] {
        let line = format!("meshwork {command} --payload-key-file");
        dir.assert_prints(
            status,
            &format!("{line} gone"),
            "--payload-key-file: gone: there is no such",
        );
        dir.assert_prints(status, &format!("{line} open"), "--payload-key-file: open: other users");
    }
    let line = "MESHWORK_PAYLOAD_KEY_FILE=gone meshwork enqueue echo";
    dir.assert_prints(2, line, "MESHWORK_PAYLOAD_KEY_FILE: gone: there is no such");
}
