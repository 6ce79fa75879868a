//! Detects interface settings that other software has made and that fast-path packets would bypass,
//! such as a qdisc or a tc filter. This module does no I/O.

use crate::kernel::Link;
use crate::kernel::tc::QdiscKind;
use crate::{Limit, Mac, Traffic};

/// The usual maximum MTU of a veth. The driver reports a lower maximum while the veth's other end
/// has an XDP program. Berth uses this to detect such a program.
const VETH_MAX_MTU: u32 = 65_535;

/// The purpose of an interface in the fast path. If an interface has two roles, the one declared
/// later applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The uplink of a node whose pods use shared ENIs. It carries no fast-path packets.
    ///
    /// The eBPF programs are attached to it anyway, because NodePort connections arrive here. The
    /// programs keep NAT from giving such a connection a port that a fast-path connection already
    /// uses.
    Watched,
    /// An uplink that carries pod traffic only inside VXLAN packets.
    Underlay,
    /// An uplink or ENI that carries pod traffic without encapsulation.
    Outside,
    /// The overlay's VXLAN device.
    Device,
    /// The host-side end of a pod's veth pair.
    Pod,
}

/// The state of one interface, as far as it matters to the fast path.
#[derive(Debug, Default)]
pub struct Observed {
    pub link: Link,
    pub qdiscs: Vec<QdiscKind>,
    pub has_hooks: bool,
    /// True if other software has attached a tc filter or tcx program on ingress. The next field is
    /// the same for egress.
    pub has_ingress_filter: bool,
    pub has_egress_filter: bool,
    /// True if an egress filter of other software runs before Berth's eBPF program. That filter
    /// would see Berth's packet mark, and could keep packets from reaching Berth's program.
    pub is_preceded: bool,
    pub missing_offload: Option<&'static str>,
    /// The size of the largest packet that the node forwards through this interface, for IPv4 and
    /// for IPv6. A value of 0 means that forwarding is off.
    pub mtus: [u32; 2],
}

impl Observed {
    pub fn has_qdisc(&self, kind: &QdiscKind) -> bool {
        self.qdiscs.contains(kind)
    }

    /// Returns the name of a qdisc that may delay or drop packets, which fast packets would bypass.
    pub fn shaper(&self) -> Option<&str> {
        self.qdiscs.iter().find_map(|kind| match kind {
            QdiscKind::Clsact | QdiscKind::Queueless => None,
            QdiscKind::Ingress => Some("ingress"),
            QdiscKind::RateLimit(name) | QdiscKind::Other(name) => Some(name.as_str()),
        })
    }

    pub fn is_ethernet(&self) -> bool {
        self.link.mac != Mac::default()
    }

    /// Returns true if the eBPF programs are attached to the interface. A pod's veth must also be
    /// free of qdiscs that shape its traffic.
    ///
    /// A pod that is new or has a bandwidth limit is meant to use ordinary routing. So a veth that
    /// is not ready is not reported as a problem.
    pub fn is_ready(&self, role: Role) -> bool {
        self.has_hooks && (role != Role::Pod || self.shaper().is_none())
    }

    pub fn limit(&self, role: Role) -> Option<Limit> {
        let users = Traffic::Link(self.link.index);
        let to_obey = |traffic, setting: Option<String>| {
            Some(Limit::for_setting(
                traffic,
                &format!("{} {}", self.link.name, setting?),
            ))
        };
        match role {
            Role::Watched => None,
            Role::Underlay => to_obey(Traffic::Tunnel, self.obstacle_at_hooks()),
            Role::Outside => to_obey(users, self.obstacle_at_hooks()),
            Role::Device => to_obey(users, self.obstacle_at_hooks())
                .or_else(|| to_obey(Traffic::Tunnel, self.obstacle_in_vxlan_driver())),
            Role::Pod if !self.is_ready(role) => None,
            Role::Pod => to_obey(
                users,
                self.obstacle_at_hooks()
                    .or_else(|| self.obstacle_in_veth_driver()),
            ),
        }
    }

    /// Looks for an interface setting that keeps the tc programs from working correctly, and
    /// returns a description of it.
    ///
    /// Some other settings matter only when the fast path skips the interface's driver. The
    /// settings checked here matter for every fast-path packet.
    fn obstacle_at_hooks(&self) -> Option<String> {
        let setting = if !self.is_ethernet() {
            "is no Ethernet interface"
        } else if self.link.controller.is_some() {
            "belongs to a VRF, bridge or bond"
        } else if self.has_ingress_filter || self.is_preceded {
            "has another program's tc filter or tcx program"
        } else if !self.has_hooks && self.has_qdisc(&QdiscKind::Ingress) {
            "has the qdisc `ingress`, whose place Berth needs before Linux 6.6"
        } else {
            return None;
        };
        Some(setting.into())
    }

    fn obstacle_in_vxlan_driver(&self) -> Option<String> {
        let setting = if self.link.has_xdp {
            "has an XDP program"
        } else if self.link.has_header_options {
            "has its own settings for the outer headers (see `ip -details link`)"
        } else if !self.link.is_up {
            "is down"
        } else {
            return self.obstacle_on_egress();
        };
        Some(setting.into())
    }

    fn obstacle_in_veth_driver(&self) -> Option<String> {
        if self.link.max_mtu < VETH_MAX_MTU {
            return Some("has an XDP program on the pod's end".into());
        }
        self.obstacle_on_egress()
    }

    fn obstacle_on_egress(&self) -> Option<String> {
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
