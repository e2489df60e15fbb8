//! Tests that the binary suggests the right command if an argument names the wrong kind of object,
//! such as a job instead of a queue.

use meshwork_test_support::cli::shell_dir::ShellDir;

#[test]
fn command_given_the_wrong_kind_of_name_suggests_the_right_command() {
    let shell = ShellDir::new();
    let _node = shell.node("");
    let id = shell.run(0, "meshwork enqueue welcome --queue mail --unique user-7");
    let (id, retry) = (id.trim(), format!("`meshwork retry {}`", id.trim()));
    shell.run(0, "meshwork schedules add yearly '0 0 1 1 *' report");
    for command in ["pause", "resume", "drain", "actor", "singletons", "schedules resume", "status"]
    {
        shell.assert_prints(1, &format!("meshwork {command} {id}"), &retry);
    }
    assert!(!shell.run(0, "meshwork queues").contains(id));
    for (status, command, tip) in [
        (0, "resume user-7", retry.as_str()),
        (0, "resume yearly", "`yearly` is a schedule"),
        (0, "pause welcome", "`welcome` is a handler with jobs in the queue `mail`"),
        (0, "pause a", "`meshwork drain NODE`"),
        (1, "drain mail", "`meshwork pause QUEUE`"),
        (1, "schedules pause mail", "`meshwork pause QUEUE`"),
        (2, "retry mail", "`meshwork resume QUEUE`"),
        (2, "cancel user-7", "--unique"),
        (2, "jobs dead", "--status"),
        (2, "queues pause mail", "`meshwork pause QUEUE`"),
        (2, "--log-format json nodes a", "`meshwork status NODE`"),
    ] {
        shell.assert_prints(status, &format!("meshwork {command}"), tip);
    }
    for (status, command) in [(1, "drain nobody"), (2, "jobs --limit many")] {
        assert!(!shell.run(status, &format!("meshwork {command}")).contains("tip:"), "{command}");
    }

    // A job id is accepted if a queue really has that name.
    shell.run(0, &format!("meshwork enqueue welcome --queue {id}"));
    shell.assert_prints(0, &format!("meshwork pause {id}"), "is paused");
}
