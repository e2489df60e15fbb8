//! Network namespaces that stand in for separate machines.

use std::process::Command;

/// Network namespaces joined by a bridge. They are deleted on drop.
pub struct Network(Vec<String>);

impl Network {
    /// Creates one namespace per name, with addresses from `10.77.0.1` up. Returns `None` if the
    /// user lacks permission.
    pub fn new(names: &[&str]) -> Option<Self> {
        let prefix = format!("mw{}{}", std::process::id(), names[0]);
        let hub = format!("{prefix}-hub");
        let mut network = Self(Vec::new());
        network.add(&hub).then_some(())?;
        ip(&["-n", &hub, "link", "add", "bridge", "type", "bridge"]);
        ip(&["-n", &hub, "link", "set", "bridge", "up"]);
        for (name, n) in names.iter().zip(1..) {
            let (host, port) = (format!("{prefix}-{name}"), format!("port{n}"));
            network.add(&host).then_some(())?;
            let (address, peer) =
                (format!("10.77.0.{n}/24"), ["peer", "name", &port, "netns", &hub]);
            ip(&[&["-n", &host, "link", "add", "wire", "type", "veth"], &peer[..]].concat());
            ip(&["-n", &hub, "link", "set", &port, "master", "bridge", "up"]);
            ip(&["-n", &host, "address", "add", &address, "dev", "wire"]);
            for device in ["lo", "wire"] {
                ip(&["-n", &host, "link", "set", device, "up"]);
            }
        }
        Some(network)
    }

    fn add(&mut self, name: &str) -> bool {
        let added = Command::new("ip").args(["netns", "add", name]).output();
        let is_added = added.is_ok_and(|added| added.status.success());
        if is_added {
            self.0.push(name.into());
        }
        is_added
    }

    /// Returns the namespace of host `n`.
    pub fn host(&self, n: usize) -> &str {
        &self.0[n]
    }

    /// Keeps a host from reaching the other isolated hosts.
    pub fn isolate(&self, n: usize) {
        let port = format!("port{n}");
        ip(&["-n", &self.0[0], "link", "set", &port, "type", "bridge_slave", "isolated", "on"]);
    }

    /// Sets the link of host `n` to `up` or `down`.
    pub fn link(&self, n: usize, state: &str) {
        ip(&["-n", &self.0[0], "link", "set", &format!("port{n}"), state]);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for name in &self.0 {
            let _ = Command::new("ip").args(["netns", "del", name]).output();
        }
    }
}

fn ip(args: &[&str]) {
    let output = Command::new("ip").args(args).output().unwrap();
    assert!(output.status.success(), "ip {args:?}: {}", String::from_utf8_lossy(&output.stderr));
}
