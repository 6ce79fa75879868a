//! Changes to the node that no plan lists, because they are made once.

use std::fs;

use tracing::{info, warn};

use crate::kernel::{Item, Kernel, set, setting};
use crate::model::attachment::is_veth_name;

/// Each pod needs an entry on the node and one of its own, in a table that all namespaces share. The kernel allows 1,024.
const NEIGHBOUR_LIMITS: [(&str, &str); 2] = [("gc_thresh2", "8192"), ("gc_thresh3", "16384")];

/// Before IPv6 forwarding is turned on: with it, a link ignores router advertisements unless `accept_ra` is 2, and the node loses its
/// routes. "default" covers links that are made later.
pub fn keep_router_advertisements(kernel: &mut Kernel) {
    let links = fs::read_dir("/proc/sys/net/ipv6/conf")
        .into_iter()
        .flatten()
        .flatten();
    for link in links.map(|entry| entry.file_name().to_string_lossy().into_owned()) {
        let accepts = setting(&format!("ipv6/conf/{link}/accept_ra")).as_deref() == Some("1");
        if accepts
            && link != "all"
            && !is_veth_name(&link)
            && let Err(reason) = kernel.add(&set("ipv6/conf", &link, "accept_ra", "2"))
        {
            warn!(%reason, link, "cannot set accept_ra=2, so this interface will ignore IPv6 router advertisements once forwarding is on; \
                run `sysctl -w net/ipv6/conf/{link}/accept_ra=2` on the node");
        }
    }
}

/// It never lowers a limit. Only the machine's first network namespace has these settings.
pub fn enlarge_neighbour_tables(kernel: &mut Kernel) {
    for family in ["ipv4", "ipv6"] {
        for (key, value) in NEIGHBOUR_LIMITS {
            let path = format!("{family}/neigh/default/{key}");
            if !is_below(setting(&path).as_deref(), value) {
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
