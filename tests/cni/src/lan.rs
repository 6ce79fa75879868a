//! One Ethernet link, and hosts on it, each in a network namespace of its own. Two networks are on it: the servers', and the pods'.

use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;

/// A switch.
#[derive(Debug)]
pub struct Lan {
    switch: Namespace,
}

/// Where a host is in the servers' network: "10.78.0.1" of number 1.
pub fn address(number: u8) -> String {
    format!("10.78.0.{number}")
}

/// Nothing goes between this host and that one any more, in either direction. What the host's pods say on the link is not touched.
pub fn cut(host: &Namespace, number: u8) {
    drop_between(host, &address(number), ["", ""]);
}

/// The same of these ports of that one only.
pub fn cut_ports(host: &Namespace, number: u8, ports: &[String]) {
    let ports = ports.join(", ");
    let sides = ["sport", "dport"].map(|side| format!("tcp {side} {{ {ports} }}"));
    drop_between(host, &address(number), [&sides[0], &sides[1]]);
}

fn drop_between(host: &Namespace, other: &str, [from, to]: [&str; 2]) {
    let script = format!(
        "add table inet cut; \
         add chain inet cut input {{ type filter hook input priority 0; }}; \
         add chain inet cut output {{ type filter hook output priority 0; }}; \
         add rule inet cut input ip saddr {other} {from} drop; \
         add rule inet cut output ip daddr {other} {to} drop"
    );
    run("ip", &["netns", "exec", host.name(), "nft", &script]);
}

/// It is whole again.
pub fn mend(host: &Namespace) {
    let script = "delete table inet cut";
    run("ip", &["netns", "exec", host.name(), "nft", script]);
}

// === impl Lan ===

impl Lan {
    /// With nobody on it.
    #[allow(clippy::new_without_default)] // it asks root's rights of the system
    pub fn new() -> Self {
        let switch = Namespace::new("switch");
        switch.ip(&["link", "add", "link0", "type", "bridge"]);
        switch.ip(&["link", "set", "link0", "up"]);
        Self { switch }
    }

    /// A host with the interface "eth0". Numbers are from 1 to 54.
    pub fn host(&self, label: &str, number: u8) -> Namespace {
        let host = self.plug(label, number);
        configure(&host, "eth0", number);
        host
    }

    /// A node with the bridge "berth0", on which its pods are with the rest of the link.
    pub fn node(&self, label: &str, number: u8) -> Namespace {
        let node = self.plug(label, number);
        node.ip(&["link", "add", "berth0", "type", "bridge"]);
        node.ip(&["link", "set", "eth0", "master", "berth0", "up"]);
        configure(&node, "berth0", number);
        node
    }

    pub(crate) fn switch(&self) -> &Namespace {
        &self.switch
    }

    pub(crate) fn plug(&self, label: &str, number: u8) -> Namespace {
        let (host, port) = (Namespace::new(label), format!("port{number}"));
        let (switch, name) = (&self.switch, host.name());
        switch.ip(&[
            "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", name,
        ]);
        switch.ip(&["link", "set", &port, "master", "link0", "up"]);
        host
    }
}

fn configure(host: &Namespace, interface: &str, number: u8) {
    let own = |network: &str| format!("{network}{number}");
    let (servers, pods, pods6) = (
        own("10.78.0.") + "/24",
        // Behind those that pods get first.
        format!("198.51.100.{}/24", 200 + number),
        format!("fd00:51::ff{number}/64"),
    );
    host.ip(&["addr", "add", &servers, "dev", interface]);
    host.ip(&["addr", "add", &pods, "dev", interface]);
    host.ip(&["addr", "add", &pods6, "dev", interface, "nodad"]);
    host.ip(&["link", "set", interface, "up"]);
}
