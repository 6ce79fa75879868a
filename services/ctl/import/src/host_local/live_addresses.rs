//! Finds the IP addresses in the network namespaces of all processes on this machine. This detects
//! running pods regardless of which container runtime started them.
//!
//! A pod in a sandbox such as gVisor, or in a virtual machine, may keep its address outside its
//! network namespace. So this module also finds the IDs of the containers that have a process.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The number of hex digits in a container ID of containerd, CRI-O or Docker.
const CONTAINER_ID_DIGITS: usize = 64;

/// Returns the addresses in all network namespaces that this process can inspect. Without root
/// privileges, that may be few or none.
pub(super) fn addresses() -> BTreeSet<IpAddr> {
    let mut namespaces = HashSet::new();
    let mut found = BTreeSet::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let path = process.path();
        let Ok(namespace) = fs::read_link(path.join("ns/net")) else {
            continue;
        };
        if namespaces.contains(&namespace) {
            continue;
        }
        // The files disappear if the process exits in the meantime. Another process of the same
        // namespace is then read instead. `if_inet6` is also missing if IPv6 is switched off.
        let table = fs::read_to_string(path.join("net/if_inet6")).unwrap_or_default();
        let Ok(trie) = fs::read_to_string(path.join("net/fib_trie")) else {
            continue;
        };
        namespaces.insert(namespace);
        found.extend(ipv4(&trie).map(IpAddr::V4));
        found.extend(ipv6(&table).map(IpAddr::V6));
    }
    found
}

/// Returns the container IDs in the command lines and cgroups of all processes. Container runtimes
/// pass a sandbox's ID to its shim, and name its cgroup after the ID.
pub(super) fn container_ids() -> HashSet<String> {
    let mut ids = HashSet::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        for name in ["cmdline", "cgroup"] {
            let bytes = fs::read(process.path().join(name)).unwrap_or_default();
            let words = bytes.split(|byte| !byte.is_ascii_hexdigit());
            let found = words.filter(|word| word.len() == CONTAINER_ID_DIGITS);
            ids.extend(found.map(|id| String::from_utf8_lossy(id).into_owned()));
        }
    }
    ids
}

/// Extracts the local addresses from `/proc/PID/net/fib_trie`. Each appears on a line that is
/// followed by `/32 host LOCAL`.
fn ipv4(trie: &str) -> impl Iterator<Item = Ipv4Addr> {
    let lines = trie.lines().zip(trie.lines().skip(1));
    let own = lines.filter(|(_, below)| below.trim() == "/32 host LOCAL");
    own.filter_map(|(line, _)| line.trim().strip_prefix("|-- ")?.parse().ok())
}

/// Extracts the addresses from `/proc/PID/net/if_inet6`. Each line starts with an address written
/// as 32 hex digits.
fn ipv6(table: &str) -> impl Iterator<Item = Ipv6Addr> {
    let digits = table.lines().filter_map(|line| line.get(..32));
    digits.filter_map(|digits| u128::from_str_radix(digits, 16).ok().map(Ipv6Addr::from))
}

#[cfg(test)]
mod tests {
    use super::{addresses, ipv4, ipv6};
    use std::net::{IpAddr, Ipv4Addr};

    /// Promise: an interface's own addresses are found, and not its networks or broadcasts.
    #[test]
    fn own_addresses_are_found() {
        let trie = "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 10.0.3.0\n        /24 link UNICAST\n     |-- 10.0.3.7\n        /32 host LOCAL\n     |-- 10.0.3.255\n        /32 link BROADCAST\n";
        assert_eq!(ipv4(trie).collect::<Vec<_>>(), [Ipv4Addr::new(10, 0, 3, 7)]);
        let table = "fd000003000000000000000000000007 02 40 00 80     eth0\n";
        let found: Vec<String> = ipv6(table).map(|address| address.to_string()).collect();
        assert_eq!(found, ["fd00:3::7"]);
        assert!(addresses().contains(&IpAddr::V4(Ipv4Addr::LOCALHOST)));
    }
}
