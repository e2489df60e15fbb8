//! Injects faults into hosts and links, and clears them.

use std::time::Duration;

use super::World;
use crate::sim::host::HostIx;
use crate::sim::machines::Input;
use crate::sim::network::Faults;

impl World {
    /// Stops a process without killing it: its kernel still takes in what comes.
    pub fn pause(&mut self, host: HostIx) {
        self.hosts[host].paused = true;
        self.hosts[host].disturbed = true;
    }

    /// Lets a paused process go on. What waited for it comes in at once, its timers among it.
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

    /// Has a process take in what the network brings so much later than it comes, with its timers on time: as one does
    /// whose receiving thread gets too little of the processor. Returns how late that was before.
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

    /// Cuts these hosts off from all others, both ways.
    pub fn cut_off(&mut self, hosts: &[HostIx]) {
        self.network.set_apart(hosts.iter().copied());
        self.hosts.iter_mut().for_each(|host| host.disturbed = true);
    }

    /// Cuts one link one way.
    pub fn cut(&mut self, from: HostIx, to: HostIx) {
        self.network.block(from, to);
        self.hosts[from].disturbed = true;
        self.hosts[to].disturbed = true;
    }

    /// Lets healthy members be called dead: for runs whose faults leave no other way.
    pub fn allow_false_deaths(&mut self) {
        self.false_deaths_allowed = true;
    }

    /// Whether healthy members may be called dead in this run.
    pub fn false_deaths_allowed(&self) -> bool {
        self.false_deaths_allowed
    }

    /// Ends every fault: links are whole and fast, stopped processes go on. What is left to mend is
    /// left to the nodes.
    pub fn calm(&mut self) {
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
