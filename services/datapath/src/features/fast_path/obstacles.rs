//! What other programs have set on a link, and which fast packets would miss it. Pure.

use crate::kernel::Link;
use crate::kernel::tc::CLSACT;
use crate::{Limit, Mac, Traffic};

/// These neither delay nor drop a packet.
const PLAIN_QDISCS: [&str; 3] = ["noqueue", "noop", CLSACT];
/// The driver lowers it while the other end has an XDP program.
const VETH_MAX_MTU: u32 = 65_535;

/// A link that has two roles takes the greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The uplink beside shared ENIs. It carries no fast packets, but its calls of node ports must keep off their ports.
    Watched,
    /// An uplink that carries pods' packets only in VXLAN.
    Underlay,
    /// An uplink or ENI that carries them as they are.
    Outside,
    /// The VXLAN device.
    Device,
    /// The node's end of a pod's veth.
    Pod,
}

#[derive(Debug, Default)]
pub struct Observed {
    pub link: Link,
    pub qdiscs: Vec<String>,
    pub has_hooks: bool,
    /// Other programs' tc filters and tcx programs.
    pub has_ingress_filter: bool,
    pub has_egress_filter: bool,
    /// One of those on egress runs before Berth's. It would see Berth's mark, and could hide packets from it.
    pub is_preceded: bool,
    pub missing_offload: Option<&'static str>,
    /// The largest packets that the node forwards here, for IPv4 and IPv6. 0 = none.
    pub mtus: [u32; 2],
}

impl Observed {
    pub fn has_qdisc(&self, kind: &str) -> bool {
        self.qdiscs.iter().any(|own| own == kind)
    }

    pub fn shaper(&self) -> Option<&str> {
        self.qdiscs
            .iter()
            .map(String::as_str)
            .find(|kind| !PLAIN_QDISCS.contains(kind))
    }

    pub fn is_ethernet(&self) -> bool {
        self.link.mac != Mac::default()
    }

    /// A new or shaped pod is ordinary by design, which needs no report.
    pub fn is_ready(&self, role: Role) -> bool {
        self.has_hooks && (role != Role::Pod || self.shaper().is_none())
    }

    pub fn limit(&self, role: Role) -> Option<Limit> {
        let users = Traffic::Link(self.link.index);
        let to_obey = |traffic, setting: Option<String>| {
            Some(Limit::to_obey(
                traffic,
                &format!("{} {}", self.link.name, setting?),
            ))
        };
        match role {
            Role::Watched => None,
            Role::Underlay => to_obey(Traffic::Tunnel, self.at_hooks()),
            Role::Outside => to_obey(users, self.at_hooks()),
            Role::Device => to_obey(users, self.at_hooks())
                .or_else(|| to_obey(Traffic::Tunnel, self.in_vxlan_driver())),
            Role::Pod if !self.is_ready(role) => None,
            Role::Pod => to_obey(users, self.at_hooks().or_else(|| self.in_veth_driver())),
        }
    }

    /// What even a packet misses that does cross the link.
    fn at_hooks(&self) -> Option<String> {
        let setting = if !self.is_ethernet() {
            "is no Ethernet interface"
        } else if self.link.controller.is_some() {
            "belongs to a VRF, bridge or bond"
        } else if self.has_ingress_filter || self.is_preceded {
            "has another program's tc filter or tcx program"
        } else if !self.has_hooks && self.has_qdisc("ingress") {
            "has the qdisc `ingress`, whose place Berth needs before Linux 6.6"
        } else {
            return None;
        };
        Some(setting.into())
    }

    fn in_vxlan_driver(&self) -> Option<String> {
        let setting = if self.link.has_xdp {
            "has an XDP program"
        } else if self.link.has_header_options {
            "has its own settings for the outer headers (see `ip -details link`)"
        } else if !self.link.is_up {
            "is down"
        } else {
            return self.on_egress();
        };
        Some(setting.into())
    }

    fn in_veth_driver(&self) -> Option<String> {
        if self.link.max_mtu < VETH_MAX_MTU {
            return Some("has an XDP program on the pod's end".into());
        }
        self.on_egress()
    }

    fn on_egress(&self) -> Option<String> {
        if let Some(kind) = self.shaper() {
            Some(format!("has the qdisc `{kind}`"))
        } else if self.has_egress_filter {
            Some("has another program's tc filter or tcx program on egress".into())
        } else if self.link.has_gso_limit {
            Some("has a lowered gso_max_size or gso_max_segs".into())
        } else {
            self.missing_offload
                .map(|name| format!("has the offload {name} switched off"))
        }
    }
}
