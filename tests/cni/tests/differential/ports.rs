//! Keeps source ports apart. A random port could meet a socket or an old conntrack entry in one cluster alone.
//!
//! | ports | used by |
//! | --- | --- |
//! | 2,000 to 3,999 | the markers |
//! | 5,000 to 11,999 | kube-proxy's masquerading |
//! | 12,000 to 29,999 | the lanes |
//! | 32,768 to 51,968 | unbound clients: each call of a batch has a port of its own |
//! | 52,000 to 60,999 | all other sockets |

use std::fs;

use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;

use crate::sequence::{BATCH, CALLS_PER_ROUND, ROUNDS};

/// The port before those of this sequence's calls.
pub fn ephemeral_base(seed: u64) -> u16 {
    32_768 + (seed % BATCH) as u16 * (ROUNDS * CALLS_PER_ROUND) as u16
}

/// In the calling thread's namespace, the kernel can choose only this port during `call`.
pub fn with_ephemeral_port<T>(port: u16, call: impl FnOnce() -> T) -> T {
    set_range(port, port);
    let result = call();
    use_other_ports();
    result
}

/// Keeps the sockets of the calling thread's namespace off the clients' ports.
pub fn use_other_ports() {
    set_range(52_000, 60_999);
}

/// The same for a node. With a narrower range, V2 would leave the tunnel to the kernel's driver.
pub fn reserve_client_ports() {
    fs::write("/proc/sys/net/ipv4/ip_local_reserved_ports", "32768-51999")
        .expect("root may set it");
}

fn set_range(first: u16, last: u16) {
    fs::write(
        "/proc/sys/net/ipv4/ip_local_port_range",
        format!("{first} {last}"),
    )
    .expect("root may set it");
}

/// Adds kube-proxy's rule with a range of ports. Among chains of one priority the newest runs first, so call it right after
/// kube-proxy has made its own.
pub fn confine_masquerading(node: &Namespace) {
    let rules = "table inet ports { chain source { type nat hook postrouting priority 100; meta l4proto { tcp, udp } \
        meta mark & 0x4000 != 0 meta mark set meta mark ^ 0x4000 masquerade to :5000-11999 fully-random; }; }";
    node.inside(|| run("nft", &[rules]));
}
