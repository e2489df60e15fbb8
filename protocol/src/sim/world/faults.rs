//! Injects faults into hosts and links, and clears them.

use std::time::Duration;

use super::World;
use crate::sim::host::HostIx;
use crate::sim::machines::Input;
use crate::sim::network::Faults;

impl World {
    /// Pauses a process. Its kernel still buffers incoming traffic.
    pub fn pause(&mut self, host: HostIx) {
        self.hosts[host].paused = true;
        self.hosts[host].disturbed = true;
    }

    /// Resumes a paused process, which immediately handles its buffered inputs and expired timers.
    pub fn resume(&mut self, host: HostIx) {
        self.hosts[host].paused = false;
        let mut backlog = std::mem::take(&mut self.hosts[host].backlog);
        backlog.retain(|input| !matches!(input, Input::Timeout));
        let timers_at = self.rng.usize(0..=backlog.len());
        backlog.insert(timers_at, Input::Timeout);
        for input in backlog {
            self.step(host, input);
        }
    }

    /// Delays a process's incoming messages by `lag`, as if its receiving thread were starved of
    /// CPU time. Timers are not delayed. Returns the previous lag.
    pub fn set_lag(&mut self, host: HostIx, lag: Duration) -> Duration {
        self.hosts[host].disturbed = true;
        std::mem::replace(&mut self.hosts[host].lag, lag)
    }

    /// Cuts every link between two groups, both ways.
    pub fn partition(&mut self, left: &[HostIx], right: &[HostIx]) {
        for &a in left {
            for &b in right {
                self.cut(a, b);
                self.cut(b, a);
            }
        }
    }

    /// Partitions `hosts` from all other hosts, in both directions.
    pub fn partition_from_rest(&mut self, hosts: &[HostIx]) {
        self.network.partition(hosts.iter().copied());
        self.hosts.iter_mut().for_each(|host| host.disturbed = true);
    }

    /// Cuts one link one way.
    pub fn cut(&mut self, from: HostIx, to: HostIx) {
        self.network.block(from, to);
        self.hosts[from].disturbed = true;
        self.hosts[to].disturbed = true;
    }

    /// Allows healthy members to be declared dead, for runs whose faults make that unavoidable.
    pub fn allow_false_deaths(&mut self) {
        self.false_deaths_allowed = true;
    }

    /// Returns `true` if healthy members may be declared dead in this run.
    pub fn false_deaths_allowed(&self) -> bool {
        self.false_deaths_allowed
    }

    /// Clears all network faults and lags, and resumes paused processes. The nodes must then
    /// recover on their own.
    pub fn clear_faults(&mut self) {
        self.network.faults = Faults::none();
        self.network.unblock_all();
        for host in 0..self.hosts.len() {
            self.hosts[host].lag = Duration::ZERO;
            if self.hosts[host].paused {
                self.resume(host);
            }
        }
    }
}
