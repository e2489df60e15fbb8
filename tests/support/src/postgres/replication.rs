//! Makes standbys of a server, and fails over to them.

use std::fs;
use std::io::Write;
use std::process::Command;

use super::programs::{as_user, new_folder, run, user};
use super::server::Server;
use crate::ports;
use crate::wait::until;

impl Server {
    /// Starts an asynchronous standby of this server, and waits until it is streaming.
    pub fn standby(&self) -> Self {
        let (folder, port) = (new_folder(), ports::reserved().port());
        self.back_up(&folder.join("data"), port);
        let standby = Self::launch(folder, port, None);
        self.await_standby(&standby, "state = 'streaming'");
        standby
    }

    /// Starts a standby for which every commit on this server waits.
    pub fn synchronous_standby(&self) -> Self {
        let standby = self.standby();
        self.wait_for(Some(&standby));
        standby
    }

    /// Makes commits wait for a running `standby` of this server. If `standby` is `None`, commits
    /// wait for no standby.
    pub fn wait_for(&self, standby: Option<&Self>) {
        let name = standby.map_or_default(|standby| name(standby.port()));
        self.set(&[("synchronous_commit", "on"), ("synchronous_standby_names", &name)]);
        if let Some(standby) = standby {
            self.await_standby(standby, "sync_state = 'sync'");
        }
    }

    /// Waits until `standby` has replayed everything that this server has committed.
    pub fn await_replay(&self, standby: &Self) {
        // Force a checkpoint, because an asynchronous commit returns before its WAL record is
        // written.
        self.ask("postgres", "CHECKPOINT");
        let written = self.ask("postgres", "SELECT pg_current_wal_lsn()");
        let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{written}'");
        until("the standby catches up", || standby.ask("postgres", &replayed) == "t");
    }

    /// Makes this standby a primary, whose commits wait for no standby. The old primary is not stopped.
    pub fn promote(&self) {
        assert_eq!(self.ask("postgres", "SELECT pg_promote()"), "t");
    }

    /// Makes this server, running or stopped, an asynchronous standby of `primary` on the same port.
    ///
    /// The server's data is replaced by a new copy, because the old data may have commits that
    /// `primary` never received.
    pub fn follow(&self, primary: &Self) {
        let data = self.folder().join("data");
        if self.sql("postgres", "SELECT 1").status.success() {
            self.stop(true);
        }
        until("the server exits", || !data.join("postmaster.pid").exists());
        fs::remove_dir_all(&data).unwrap();
        primary.back_up(&data, self.port());
        self.restart();
        primary.await_standby(self, "state = 'streaming'");
    }

    /// Copies this server into `data`, as the standby that will listen on `port`.
    fn back_up(&self, data: &std::path::Path, port: u16) {
        // Keep enough WAL for the standby, which has no replication slot and may be stopped for a
        // while.
        self.set(&[("wal_keep_size", "1GB")]);
        let (folder, own_port) = (self.folder().display(), self.port());
        let source =
            format!("host={folder} port={own_port} user=postgres application_name={}", name(port));
        let mut backup = Command::new(Self::program("pg_basebackup"));
        backup.args(["--no-sync", "--checkpoint=fast", "--write-recovery-conf", "--no-manifest"]);
        run(as_user(backup.args(["-d", &source, "-D"]).arg(data), user()));
        let settings = fs::OpenOptions::new().append(true).open(data.join("postgresql.auto.conf"));
        writeln!(settings.unwrap(), "synchronous_standby_names = ''").unwrap();
    }

    fn await_standby(&self, standby: &Self, condition: &str) {
        let name = name(standby.port());
        let sql = format!(
            "SELECT 1 FROM pg_stat_replication WHERE application_name = '{name}' AND {condition}"
        );
        until(&sql, || !self.ask("postgres", &sql).is_empty());
    }
}

/// Returns the name by which a primary knows the standby on `port`.
fn name(port: u16) -> String {
    format!("standby_{port}")
}
