//! Makes one-time changes to the node's sysctls. These changes apply to the whole node, so they are
//! not listed among the settings that an individual pod needs.

use std::fs;

use tracing::{info, warn};

use crate::kernel::{Item, Kernel, link_sysctl, read_sysctl};
use crate::model::attachment::is_veth_name;

/// The neighbour table limits that Berth sets. The kernel's default of 1,024 entries is too low.
/// All network namespaces share the table, and each pod needs two entries: one in the node's
/// namespace and one in its own.
const NEIGHBOUR_LIMITS: [(&str, &str); 2] = [("gc_thresh2", "8192"), ("gc_thresh3", "16384")];

/// Keeps the node's interfaces accepting IPv6 router advertisements, by changing `accept_ra` from 1
/// to 2. Call this before enabling IPv6 forwarding.
///
/// With forwarding on, an interface ignores advertisements unless `accept_ra` is 2, so the node
/// would lose its routes. The `default` entry is changed too, which covers interfaces that are
/// created later.
pub fn keep_router_advertisements(kernel: &mut Kernel) {
    let links = fs::read_dir("/proc/sys/net/ipv6/conf")
        .into_iter()
        .flatten()
        .flatten();
    for link in links.map(|entry| entry.file_name().to_string_lossy().into_owned()) {
        let accepts = read_sysctl(&format!("ipv6/conf/{link}/accept_ra")).as_deref() == Some("1");
        if accepts
            && link != "all"
            && !is_veth_name(&link)
            && let Err(reason) = kernel.add(&link_sysctl("ipv6/conf", &link, "accept_ra", "2"))
        {
            warn!(%reason, link, "cannot set accept_ra=2, so this interface will ignore IPv6 router advertisements once forwarding is on; \
                run `sysctl -w net/ipv6/conf/{link}/accept_ra=2` on the node");
        }
    }
}

/// Raises the limits of the kernel's neighbour tables, but never lowers them. Only the machine's
/// initial network namespace has these sysctls.
pub fn enlarge_neighbour_tables(kernel: &mut Kernel) {
    for family in ["ipv4", "ipv6"] {
        for (key, value) in NEIGHBOUR_LIMITS {
            let path = format!("{family}/neigh/default/{key}");
            if !is_below(read_sysctl(&path).as_deref(), value) {
                continue;
            }
            let item = Item::Setting { path, value };
            match kernel.add(&item) {
                Ok(()) => info!("set {item}"),
                Err(reason) => {
                    warn!(%reason, "cannot enlarge the kernel's neighbour (ARP) table; pods will lose packets if it fills up. Run `sysctl \
                        -w net.{family}.neigh.default.{key}={value}` on the node")
                }
            }
        }
    }
}

fn is_below(found: Option<&str>, wanted: &str) -> bool {
    let number = |text: &str| text.parse::<u64>().ok();
    found
        .and_then(number)
        .is_some_and(|found| Some(found) < number(wanted))
}

#[cfg(test)]
mod tests {
    /// Promise: the kernel's default is raised, but neither an administrator's larger limit nor a missing one is touched.
    #[test]
    fn limits_only_grow() {
        let raised = [Some("1024"), Some("16384"), Some("100000"), None];
        let raised = raised.map(|found| super::is_below(found, "16384"));
        assert_eq!(raised, [true, false, false, false]);
    }
}
