//! What kube-proxy puts on a node, for many Services at once. Its iptables rules and ipsets are written as nftables rules.
//! [`KubeProxy`] is the real one.

mod objects;
mod process;

pub use process::KubeProxy;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use berth_testkit::shell::run;

use super::addresses;
use super::node::Node;
use super::overlay::sysctl;
use super::packets::PORT;

const MARK: &str = "meta mark set meta mark | 0x4000";

/// kube-proxy's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ProxyMode {
    /// Its modes `iptables` and `nftables`, which use the same hooks and the same mark.
    Nat,
    /// The kernel needs the modules `ip_vs_rr` and `dummy`.
    Ipvs,
}

/// A cluster IP or a node port, with one backend on [`PORT`].
pub struct Frontend {
    /// What callers dial.
    pub address: SocketAddr,
    /// Of the same family.
    pub backend: IpAddr,
    /// As a node port is, and a cluster IP with `masqueradeAll`.
    pub is_masqueraded: bool,
}

impl Node {
    /// Once for each node.
    pub fn install_kube_proxy(&self, mode: ProxyMode, frontends: &[Frontend]) {
        match mode {
            ProxyMode::Nat => sysctl(&self.namespace, "ipv4/conf/all/route_localnet=1"),
            ProxyMode::Ipvs => self.install_ipvs(frontends),
        }
        let rules = String::from_iter(frontends.iter().map(|frontend| frontend.rules(mode)));
        let backends = BTreeSet::from_iter(frontends.iter().map(|frontend| frontend.backend));
        let hairpins = String::from_iter(backends.iter().filter(|_| mode == ProxyMode::Ipvs).map(
            |&pod| {
                format!(
                    "{0} saddr {pod} {0} daddr {pod} tcp dport {PORT} masquerade; ",
                    family(pod)
                )
            },
        ));
        self.nft(&format!(
            "add table inet services; delete table inet services; table inet services {{ \
             chain services {{ {rules} }}; \
             chain passing {{ type nat hook prerouting priority -100; jump services; }}; \
             chain own {{ type nat hook output priority -100; jump services; }}; \
             chain stray {{ type filter hook forward priority 0; ct state invalid drop; }}; \
             chain source {{ type nat hook postrouting priority 100; {hairpins} \
             meta mark & 0x4000 != 0 meta mark set meta mark ^ 0x4000 masquerade fully-random; }}; }}"
        ));
    }

    /// With `strictARP`.
    fn install_ipvs(&self, frontends: &[Frontend]) {
        sysctl(
            &self.namespace,
            "ipv4/vs/conntrack=1 ipv4/vs/conn_reuse_mode=0 ipv4/vs/expire_nodest_conn=1 ipv4/vs/expire_quiescent_template=1 \
             ipv4/ip_forward=1 ipv4/conf/all/arp_ignore=1 ipv4/conf/all/arp_announce=2",
        );
        let own = addresses(&self.namespace);
        let all = BTreeSet::from_iter(frontends.iter().map(|frontend| frontend.address.ip()));
        let bound = all.iter().filter(|ip| !own.contains(ip));
        let bound = String::from_iter(bound.map(|ip| format!("address add {ip} dev kube-ipvs0\n")));
        let servers = String::from_iter(frontends.iter().map(|frontend| {
            let backend = SocketAddr::new(frontend.backend, PORT);
            format!(
                "-A -t {0} -s rr\n-a -t {0} -r {backend} -m\n",
                frontend.address
            )
        }));
        // By their paths, because busybox's shell has an `ip` of its own.
        let script = format!(
            "printf %s 'link add kube-ipvs0 type dummy\n{bound}' | $(which ip) -batch - && printf %s '{servers}' | $(which ipvsadm) --restore"
        );
        self.namespace
            .inside(|| run("busybox", &["sh", "-c", &script]));
    }
}

impl Frontend {
    fn rules(&self, mode: ProxyMode) -> String {
        let (ip, family) = (self.address.ip(), family(self.backend));
        let to = format!("{family} daddr {ip} tcp dport {}", self.address.port());
        let from = match mode {
            _ if self.is_masqueraded => String::new(),
            ProxyMode::Nat => format!("{family} saddr {}", self.backend),
            // The node calls a local address from that same address.
            ProxyMode::Ipvs => format!("{family} saddr {ip}"),
        };
        let action = match mode {
            ProxyMode::Nat => format!("dnat {family} to {}", SocketAddr::new(self.backend, PORT)),
            ProxyMode::Ipvs => "accept".into(),
        };
        format!("{from} {to} {MARK}; {to} {action}; ")
    }
}

fn family(address: IpAddr) -> &'static str {
    if address.is_ipv6() { "ip6" } else { "ip" }
}
