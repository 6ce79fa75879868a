//! Lists the optional kernel features that Berth needs to set up pods and nftables tables. Each
//! feature is listed with its kernel option and module, so that an error can tell the user what to
//! install.

/// An optional part of Linux, which some kernels do not include.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KernelFeature {
    Veth,
    Vxlan,
    Vlan,
    Ipvlan,
    RoutingRules,
    Nftables,
    Conntrack,
    ConnectionMarks,
    NatChains,
    Nat,
    Masquerade,
    Counters,
    RandomNumbers,
    Ipv4RouteLookups,
    Ipv6RouteLookups,
    ArpTables,
}

impl KernelFeature {
    /// Returns the feature's description, its kernel option, and the name of its kernel module. The
    /// module name is `None` if the feature cannot be built as a module.
    fn names(self) -> (&'static str, &'static str, Option<&'static str>) {
        match self {
            Self::Veth => ("veth interfaces", "CONFIG_VETH", Some("veth")),
            Self::Vxlan => ("VXLAN", "CONFIG_VXLAN", Some("vxlan")),
            Self::Vlan => ("VLAN interfaces", "CONFIG_VLAN_8021Q", Some("8021q")),
            Self::Ipvlan => ("ipvlan", "CONFIG_IPVLAN", Some("ipvlan")),
            Self::RoutingRules => (
                "routing rules",
                "CONFIG_IP_MULTIPLE_TABLES, CONFIG_IPV6_MULTIPLE_TABLES",
                None,
            ),
            Self::Nftables => ("nftables", "CONFIG_NF_TABLES_INET", Some("nf_tables")),
            Self::Conntrack => (
                "connection tracking in nftables",
                "CONFIG_NFT_CT",
                Some("nft_ct"),
            ),
            Self::ConnectionMarks => ("connection marks", "CONFIG_NF_CONNTRACK_MARK", None),
            Self::NatChains => ("NAT chains", "CONFIG_NFT_NAT", Some("nft_chain_nat")),
            Self::Nat => ("NAT rules", "CONFIG_NFT_NAT", Some("nft_nat")),
            Self::Masquerade => ("masquerading", "CONFIG_NFT_MASQ", Some("nft_masq")),
            Self::Counters => (
                "nftables counters",
                "CONFIG_NFT_COUNTER",
                Some("nft_counter"),
            ),
            Self::RandomNumbers => (
                "random numbers in nftables",
                "CONFIG_NFT_NUMGEN",
                Some("nft_numgen"),
            ),
            Self::Ipv4RouteLookups => (
                "IPv4 route lookups in nftables",
                "CONFIG_NFT_FIB_IPV4",
                Some("nft_fib_ipv4"),
            ),
            Self::Ipv6RouteLookups => (
                "IPv6 route lookups in nftables",
                "CONFIG_NFT_FIB_IPV6",
                Some("nft_fib_ipv6"),
            ),
            Self::ArpTables => ("nftables for ARP", "CONFIG_NF_TABLES_ARP", None),
        }
    }

    /// Returns the Berth setting that avoids the need for this feature, if there is one.
    fn alternative(self) -> Option<&'static str> {
        match self {
            Self::Vxlan => Some(
                "use direct routes (Helm value network.mode=direct) if all nodes are on the same \
                 link (layer 2)",
            ),
            Self::Ipvlan => Some(
                "turn acceleration off with `berthctl pool set POOL --acceleration=false` (on \
                 Kubernetes: the NodePool's spec.acceleration)",
            ),
            _ => None,
        }
    }
}

/// Returns a message that names the `missing` features, and says how to get them.
pub fn explain(missing: &[KernelFeature]) -> String {
    let mut described = Vec::new();
    let mut modules = Vec::new();
    for feature in missing {
        let (description, option, module) = feature.names();
        described.push(format!("{description} ({option})"));
        modules.extend(module);
    }
    let options = if missing.len() == 1 { "it" } else { "them" };
    let other_kernel = format!("use a kernel that was built with {options}");
    // Loading modules cannot help if one of the features is not a module.
    let remedy = match modules[..] {
        _ if modules.len() < missing.len() => other_kernel,
        [module] => format!("run `modprobe {module}` on the node, or {other_kernel}"),
        _ => format!(
            "run `modprobe -a {}` on the node, or {other_kernel}",
            modules.join(" ")
        ),
    };
    let mut message = format!("the node's kernel lacks {}; {remedy}", described.join(", "));
    for alternative in missing.iter().filter_map(|feature| feature.alternative()) {
        message += &format!(", or {alternative}");
    }
    message
}

#[cfg(test)]
mod tests {
    use super::KernelFeature::{Masquerade, Nat, RoutingRules, Veth};
    use super::explain;

    /// Promise: the message names each option, and advises `modprobe` only where that can help.
    #[test]
    fn the_remedy_fits_the_features() {
        assert_eq!(
            explain(&[Veth]),
            "the node's kernel lacks veth interfaces (CONFIG_VETH); run `modprobe veth` on the \
             node, or use a kernel that was built with it"
        );
        assert!(explain(&[Nat, Masquerade]).contains("`modprobe -a nft_nat nft_masq`"));
        assert!(!explain(&[Veth, RoutingRules]).contains("modprobe"));
    }
}
