//! Describes an attachment, which is one network interface of one pod sandbox. An attachment
//! consists of the request for the interface, and of the node's state at the time when the request
//! was accepted.
//!
//! Attachments are stored as JSON, so a new field must have a default.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use berth_proto::v1::PolicyPod;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// The name prefix of the host-side end of a veth that carries all of a pod's traffic.
pub(crate) const MAIN_PREFIX: &str = "berth";
/// The name prefix of the host-side end of a side link.
///
/// A pod with a direct interface to the VPC also gets a veth to the node, called the side link. It
/// carries only traffic for the node and for Services.
pub(crate) const SIDE_PREFIX: &str = "bside";
/// The name prefix of the host-side end of a veth that Terway created.
pub(crate) const TERWAY_PREFIX: &str = "cali";
/// The name, inside the pod, of the extra veth that carries traffic for the node and for Services.
pub(crate) const SIDE_LINK: &str = "node0";
/// The name that container runtimes give to a pod's interface in the cluster's main network.
const FIRST_INTERFACE: &str = "eth0";
/// The first byte of the MAC address of a veth's host-side end. It marks the address as unicast and
/// locally administered.
const NODE_END: u8 = 0xbe;
/// The first byte of the MAC address of a veth's pod-side end. It marks the address as unicast and
/// locally administered.
const POD_END: u8 = 0xba;
/// The IPv4 gateway address of the pods. Every node assigns it to the host-side end of each pod's
/// veth.
pub const GATEWAY_IPV4: Ipv4Addr = Ipv4Addr::new(169, 254, 1, 1);
/// The address on which NodeLocal DNSCache listens on every node. Both Alibaba Cloud's ACK and the
/// Kubernetes documentation use this address.
pub const NODE_LOCAL_DNS: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 20, 10));

/// Returns the pod's gateway address in the same IP family as `like`. The gateway is the host-side
/// end of the pod's veth.
pub fn gateway_for(like: IpAddr) -> IpAddr {
    match like {
        IpAddr::V4(_) => GATEWAY_IPV4.into(),
        IpAddr::V6(_) => Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1).into(),
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mac(pub [u8; 6]);

/// The network mode of a pod, which determines how its packets leave the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// Packets pass through a veth and then the node's uplink.
    Routed,
    /// Packets pass through a veth and then the overlay network.
    Overlay,
    /// Packets pass through a veth and then the ENI with this MAC address, which several pods
    /// share.
    Shared(Mac),
    /// Packets pass through an ipvlan interface on the ENI with this MAC address.
    Ipvlan(Mac),
    /// Packets pass through the ENI with this MAC address, which is moved into the pod's network
    /// namespace.
    Exclusive(Mac),
    /// Packets pass through a VLAN interface on a trunk ENI.
    Trunk {
        /// The MAC address of the trunk ENI, which is attached to the node.
        trunk: Mac,
        /// The MAC address of the pod's own member ENI.
        member: Mac,
        /// The VLAN ID of the member ENI on the trunk.
        vlan: u16,
    },
}

/// Identifies an attachment by its container ID and interface name, as CNI does.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner {
    /// The sandbox's container ID, from `CNI_CONTAINERID`.
    pub container_id: String,
    /// The name of the interface inside the pod, from `CNI_IFNAME`.
    pub interface: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address {
    /// The pod's address, with the prefix length of its subnet.
    #[serde(with = "text")]
    pub address: IpNet,
    pub gateway: Option<IpAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    #[serde(with = "text")]
    pub to: IpNet,
    /// The route's metric, or 0 to use the interface's default metric.
    pub metric: u32,
    /// True if these packets must go through the node, as is needed for Services.
    pub via_node: bool,
}

/// A host port: a port on the node that is forwarded to the pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    pub transport: Transport,
    /// The node address on which the port is open. `None` means all addresses, and an unspecified
    /// address means all addresses of that IP family.
    pub host_address: Option<IpAddr>,
    pub host_port: u16,
    pub pod_port: u16,
}

/// A transport protocol. The values are the IP protocol numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Transport {
    Tcp = 6,
    Udp = 17,
    Sctp = 132,
}

/// Everything that the node needs in order to set up one interface of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub owner: Owner,
    /// The name of the CNI network. CNI GC uses it to select attachments.
    pub network: String,
    /// The pod as `NAMESPACE/NAME`, such as "shop/web-0". For a container that is not a pod, this
    /// is the container ID.
    pub pod: String,
    /// The pod's UID, or an empty string if it is unknown.
    #[serde(default)]
    pub pod_uid: String,
    /// The ID of the pod's ENI, for use in messages.
    pub eni: String,
    /// The path of the pod's network namespace, from `CNI_NETNS`.
    pub netns: String,
    /// The time at which the runtime sent the ADD, in milliseconds since boot. A DEL that the
    /// runtime sent before this time does not remove this attachment.
    pub invoked_at_ms: u64,
    pub mode: Mode,
    /// The pod's addresses: at most one IPv4 and one IPv6 address.
    pub addresses: Vec<Address>,
    /// True if the addresses are static. They may then move to another node while this sandbox
    /// still exists.
    pub is_static: bool,
    /// The routes to add inside the pod. They cover only the IP families in which the pod has an
    /// address.
    pub routes: Vec<Route>,
    /// The MTU of the pod's interface. If it is `None`, it is derived from the ENI or the uplink.
    pub mtu: Option<u32>,
    /// The name of the node's uplink interface. If it is `None`, the agent chooses one.
    pub uplink: Option<String>,
    /// True if packets to destinations outside the pod subnets are masqueraded to the node's
    /// address.
    pub masquerade: bool,
    /// True if another CNI plugin creates the pod's interface, and Berth only adds a VLAN interface
    /// for the pod's member ENI next to it.
    #[serde(default)]
    pub vlan_only: bool,
    /// The pod's host ports, from the runtime's `portMappings`.
    #[serde(default)]
    pub host_ports: Vec<HostPort>,
    /// The MAC address of the pod's end of its veth. If it is `None`, the address is derived from
    /// the container ID and the interface name.
    #[serde(default)]
    pub mac: Option<Mac>,
    /// True if the pod was created as the target of a live migration. The node routes the pod's
    /// addresses only after the servers report that they have moved to this node.
    #[serde(default)]
    pub is_standby: bool,
    /// Set if the pod's veth was taken over from Terway, the previous CNI plugin. It holds the name
    /// and MAC address of the veth's host-side end.
    ///
    /// Berth changes neither of them. The pod has cached the MAC address, and an interface that is
    /// up cannot be renamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted_veth: Option<(String, Mac)>,
    /// True if the pod's ENI has its own security groups instead of those of the node's pool.
    /// Connections through Services must then pass through that ENI too.
    #[serde(default)]
    pub has_own_groups: bool,
    /// True if the pod's connections to Services can take a detour: the node translates them and
    /// routes them back into the pod, which sends them out through its own ENI. That way the ENI's
    /// security groups apply to them.
    ///
    /// This is false for a virtual machine, and for pods created before release 0.6.0.
    #[serde(default)]
    pub can_detour: bool,
}

/// A pod interface that the node has accepted: the request, plus the values that the node chose for
/// it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub request: Request,
    /// The name of the interface that connects the node to the other nodes.
    pub uplink: String,
    /// The MTU of the pod's interfaces.
    pub mtu: u32,
    /// The inode number of the pod's network namespace. The path alone does not identify the
    /// namespace, because runtimes reuse paths.
    pub netns_inode: u64,
    /// The oldest IPv4 and the oldest IPv6 address of the uplink.
    pub(crate) node_addresses: Vec<IpAddr>,
    /// The state that an exclusive ENI had before it was moved into the pod, so that it can be
    /// restored.
    pub(crate) before: Option<LinkState>,
    /// The time at which the attachment ended, in milliseconds since boot. If it is set, the record
    /// is kept only until the pod's exclusive ENI has returned to the node.
    pub ended_at_ms: Option<u64>,
    /// True if the pod was created before the node had any NetworkPolicy state. All its traffic is
    /// blocked until that state arrives.
    #[serde(default)]
    pub(crate) starts_closed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LinkState {
    pub name: String,
    pub is_up: bool,
    pub mtu: u32,
}

/// The names and MAC addresses of both ends of a pod's veth. They are derived from the container ID
/// and the interface name, so that a repeated ADD or a DEL can find the veth.
#[derive(Clone, Debug)]
pub(crate) struct Veth {
    pub node_name: String,
    pub node_mac: Mac,
    pub pod_name: String,
    pub pod_mac: Mac,
}

impl Mac {
    /// Parses a MAC address such as "00:16:3e:0a:0b:0c", in upper or lower case.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = text
            .split([':', '-'])
            .map(|part| u8::from_str_radix(part, 16).ok());
        bytes
            .collect::<Option<Vec<u8>>>()?
            .try_into()
            .ok()
            .map(Self)
    }

    /// Returns the MAC address for the pods that use the address claim called `name`.
    ///
    /// The MAC address is a hash of the name. So it does not have to be stored, and it stays the
    /// same after a restore from backup.
    pub fn for_claim(name: &str) -> Self {
        let [a, b, c, d, e, ..] = *blake3::hash(name.as_bytes()).as_bytes();
        Self([POD_END, a, b, c, d, e])
    }

    /// Builds an interface name from `prefix` and the last five bytes of this MAC address in
    /// hexadecimal.
    pub(crate) fn name(self, prefix: &str) -> String {
        let digits = self.0[1..].iter().map(|byte| format!("{byte:02x}"));
        prefix.to_owned() + &digits.collect::<String>()
    }

    /// Returns true if an interface with this MAC address and `name` was created by Berth. No other
    /// software derives an interface's name from its MAC in this way.
    pub(crate) fn matches_veth_name(self, name: &str) -> bool {
        self.0[0] == NODE_END
            && [MAIN_PREFIX, SIDE_PREFIX]
                .iter()
                .any(|prefix| self.name(prefix) == name)
    }
}

/// Returns true if `name` has the form that Berth uses for the host-side end of a pod's veth.
pub(crate) fn is_veth_name(name: &str) -> bool {
    let mut rests = [MAIN_PREFIX, SIDE_PREFIX].into_iter();
    rests.any(|prefix| {
        name.strip_prefix(prefix)
            .is_some_and(|rest| rest.len() == 10)
    })
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

impl Mode {
    /// Returns the MAC address of the ENI that must be present on the node before the pod can be
    /// added.
    pub fn eni(self) -> Option<Mac> {
        match self {
            Self::Routed | Self::Overlay => None,
            Self::Shared(eni)
            | Self::Ipvlan(eni)
            | Self::Exclusive(eni)
            | Self::Trunk { trunk: eni, .. } => Some(eni),
        }
    }

    /// Returns the MAC address of the pod's ENI, unless that ENI is moved into the pod's network
    /// namespace.
    pub(crate) fn eni_on_node(self) -> Option<Mac> {
        self.eni().filter(|_| !matches!(self, Self::Exclusive(_)))
    }

    /// Returns the MAC address of the pod's interface if its packets bypass the node's routing, and
    /// `None` otherwise.
    pub fn direct_mac(self) -> Option<Mac> {
        match self {
            Self::Routed | Self::Overlay | Self::Shared(_) => None,
            Self::Ipvlan(mac) | Self::Exclusive(mac) | Self::Trunk { trunk: mac, .. } => Some(mac),
        }
    }
}

impl Owner {
    /// Returns true if this is the pod's primary interface, `eth0`. That interface gets the default
    /// route and, if needed, an extra veth to the node.
    pub fn is_primary(&self) -> bool {
        self.interface == FIRST_INTERFACE
    }

    /// Returns the name of the host-side end of the veth, for a pod whose traffic all passes
    /// through that veth.
    pub fn veth_name(&self) -> String {
        self.node_mac().name(MAIN_PREFIX)
    }

    pub(crate) fn node_mac(&self) -> Mac {
        let hash = blake3::hash(format!("{}:{}", self.container_id, self.interface).as_bytes());
        let [a, b, c, d, e, ..] = *hash.as_bytes();
        Mac([NODE_END, a, b, c, d, e])
    }

    fn pod_mac(&self) -> Mac {
        let mut mac = self.node_mac();
        mac.0[0] = POD_END;
        mac
    }
}

impl Request {
    /// Returns the pod's addresses without their prefix lengths.
    pub fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses
            .iter()
            .map(|assigned| assigned.address.addr())
    }

    pub(crate) fn policy_pod(&self) -> Option<PolicyPod> {
        let (namespace, name) = self.pod.split_once('/')?;
        Some(PolicyPod {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            uid: self.pod_uid.clone(),
        })
    }

    pub(crate) fn interface(&self) -> String {
        match self.mode {
            Mode::Trunk { vlan, .. } if self.vlan_only => format!("vlan{vlan}"),
            _ => self.owner.interface.clone(),
        }
    }

    pub fn mac(&self) -> Mac {
        self.mode.direct_mac().unwrap_or_else(|| self.pod_mac())
    }

    fn pod_mac(&self) -> Mac {
        self.mac.unwrap_or_else(|| self.owner.pod_mac())
    }

    pub(crate) fn node_mac(&self) -> Mac {
        self.adopted_veth
            .as_ref()
            .map_or_else(|| self.owner.node_mac(), |(_, mac)| *mac)
    }

    /// Returns the name and MAC address of the host-side end of the pod's veth, if the pod has a
    /// veth.
    pub fn node_link(&self) -> Option<(String, Mac)> {
        self.veth().map(|veth| (veth.node_name, veth.node_mac))
    }

    /// Returns the host-side name of the pod's side link, if it has one. A side link is the extra
    /// veth to the node that a pod gets if its main interface leads directly to the VPC.
    pub(crate) fn side_link(&self) -> Option<String> {
        self.mode.direct_mac()?;
        self.veth().map(|veth| veth.node_name)
    }

    /// Returns the gateway to which the pod sends packets from `address`.
    pub fn next_hop(&self, address: &Address) -> IpAddr {
        let direct = self.mode.direct_mac().and(address.gateway);
        direct.unwrap_or_else(|| gateway_for(address.address.addr()))
    }

    pub(crate) fn veth(&self) -> Option<Veth> {
        let (prefix, pod_name) = match self.mode.direct_mac() {
            None => (MAIN_PREFIX, self.owner.interface.as_str()),
            Some(_) if self.owner.is_primary() && !self.vlan_only => (SIDE_PREFIX, SIDE_LINK),
            Some(_) => return None,
        };
        let node_mac = self.node_mac();
        Some(Veth {
            node_name: self
                .adopted_veth
                .as_ref()
                .map_or_else(|| node_mac.name(prefix), |(name, _)| name.clone()),
            node_mac,
            pod_name: pod_name.to_owned(),
            pod_mac: self.pod_mac(),
        })
    }
}

/// Serialises an `IpNet` as text. We do not use the `serde` feature of `ipnet`, because enabling it
/// would also add serde to the build of the crate that implements Berth's ledger.
mod text {
    use ipnet::IpNet;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(value: &IpNet, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(value)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<IpNet, D::Error> {
        String::deserialize(from)?.parse().map_err(Error::custom)
    }
}
