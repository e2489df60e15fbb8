//! Tests the commands on all jobs of a tenant.

use meshwork_test_support::cli::shell_dir::ShellDir;

#[test]
fn erase_deletes_only_the_named_tenant_and_needs_no_node() {
    let dir = ShellDir::new();
    dir.run(0, "meshwork migrate && meshwork enqueue mail --tenant acme");
    dir.run(0, "meshwork enqueue mail --tenant zeta");
    dir.run(0, "meshwork schedules add yearly '0 0 1 1 *' mail --tenant acme");
    dir.assert_prints(0, "meshwork erase --tenant acme", "jobs: 1, actors: 0, schedules: 1");
    dir.assert_prints(0, "meshwork jobs --top-level", "zeta");
    dir.run(1, "meshwork jobs | grep acme");
    dir.assert_prints(1, "meshwork erase --tenant default", "cannot be erased");
}

#[test]
fn commands_select_the_jobs_of_a_tenant_by_the_same_filter() {
    let dir = ShellDir::new();
    dir.run(0, "meshwork migrate && meshwork enqueue mail --tenant acme");
    dir.run(
        0,
        "meshwork enqueue mail --tenant acme --delay 1h && meshwork enqueue mail --tenant zeta",
    );
    dir.assert_prints(0, "meshwork jobs --tenant acme --top-level --newest-first", "scheduled");
    dir.run(2, "meshwork cancel --tenant acme");
    dir.assert_prints(0, "meshwork cancel --all --tenant acme --older-than 1h", "cancelled: 0");
    dir.assert_prints(0, "meshwork cancel --all --tenant acme --since 1h", "cancelled: 2");
    dir.assert_prints(0, "meshwork retry --dead --tenant acme --since 1h", "queued: 0");
    dir.assert_prints(0, "meshwork jobs --status due", "zeta");
}
