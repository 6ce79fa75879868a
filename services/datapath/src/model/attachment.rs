//! One interface of one sandbox: what was asked for, and what the node had at that moment. Stored as JSON: add fields with a default.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use berth_proto::v1::PolicyPod;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// The node's end of a veth that carries all of a pod's packets begins with this.
pub(crate) const MAIN_PREFIX: &str = "berth";
/// The same of a side link, which carries only node and Service traffic.
pub(crate) const SIDE_PREFIX: &str = "bside";
/// The same of a veth that Terway has made.
pub(crate) const TERWAY_PREFIX: &str = "cali";
/// The pod's end of the side link.
pub(crate) const SIDE_LINK: &str = "node0";
/// Runtimes give this name to the interface of the cluster's network.
const FIRST_INTERFACE: &str = "eth0";
/// First bytes of the MACs of a veth: unicast, locally administered.
const NODE_END: u8 = 0xbe;
const POD_END: u8 = 0xba;
/// The pods' IPv4 gateway. Every node has it on each pod's veth.
pub const GATEWAY_IPV4: Ipv4Addr = Ipv4Addr::new(169, 254, 1, 1);
/// Where NodeLocal DNSCache listens on every node, on ACK and in Kubernetes' manual.
pub const NODE_LOCAL_DNS: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 20, 10));

/// The pod's gateway: the other end of its veth.
pub fn node_hop(like: IpAddr) -> IpAddr {
    match like {
        IpAddr::V4(_) => GATEWAY_IPV4.into(),
        IpAddr::V6(_) => Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1).into(),
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mac(pub [u8; 6]);

/// How a pod's packets leave the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// By a veth and the node's uplink.
    Routed,
    /// By a veth and the overlay.
    Overlay,
    /// By a veth and this ENI.
    Shared(Mac),
    /// By an ipvlan link on this ENI.
    Ipvlan(Mac),
    /// By this ENI, which is inside the pod.
    Exclusive(Mac),
    /// By a VLAN link.
    Trunk {
        /// The ENI that the node has.
        trunk: Mac,
        /// The pod's own ENI.
        member: Mac,
        /// The member's id on the trunk.
        vlan: u16,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner {
    /// `CNI_CONTAINERID`
    pub container_id: String,
    /// `CNI_IFNAME`
    pub interface: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address {
    /// With its subnet's prefix length.
    #[serde(with = "text")]
    pub address: IpNet,
    pub gateway: Option<IpAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    #[serde(with = "text")]
    pub to: IpNet,
    /// 0 = the interface's default.
    pub metric: u32,
    /// The node handles these packets, as with Services.
    pub via_node: bool,
}

/// A port of the node that leads to the pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPort {
    pub transport: Transport,
    /// None = all of the node's. An unspecified address = all of its family.
    pub host_address: Option<IpAddr>,
    pub host_port: u16,
    pub pod_port: u16,
}

/// With its IP protocol number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transport {
    Tcp = 6,
    Udp = 17,
    Sctp = 132,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub owner: Owner,
    /// The CNI network, for GC.
    pub network: String,
    /// "shop/web-0", or the id of a container that is no pod.
    pub pod: String,
    /// Empty = not known.
    #[serde(default)]
    pub pod_uid: String,
    /// The ENI's id, for messages.
    pub eni: String,
    /// `CNI_NETNS`
    pub netns: String,
    /// When the runtime asked, boot-time clock. An older DEL does not end it.
    pub invoked_at_ms: u64,
    pub mode: Mode,
    /// At most one of each family.
    pub addresses: Vec<Address>,
    /// They may move to another node while this sandbox still exists.
    pub is_static: bool,
    /// Only of the families that the pod has.
    pub routes: Vec<Route>,
    /// None = that of the ENI or the uplink.
    pub mtu: Option<u32>,
    /// None = the agent chooses.
    pub uplink: Option<String>,
    /// Packets that leave the pods' subnets get the node's address.
    pub masquerade: bool,
    /// Another plugin makes the owner's interface, and the pod gets its trunk member's VLAN beside that.
    #[serde(default)]
    pub vlan_only: bool,
    /// From the runtime's `portMappings`.
    #[serde(default)]
    pub host_ports: Vec<HostPort>,
    /// Of the pod's end of its veth; none = one that follows from the owner.
    #[serde(default)]
    pub mac: Option<Mac>,
    /// It began as the target of a live migration. The node routes its addresses only when the upkeep hears that they are here.
    #[serde(default)]
    pub is_standby: bool,
    /// The node's end of a veth that Terway has made. The pod knows its MAC, and a link that is up cannot be renamed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted_veth: Option<(String, Mac)>,
    /// Its ENI's security groups do not follow the node's pool, so calls through Services must pass that ENI too.
    #[serde(default)]
    pub has_own_groups: bool,
    /// The pod may forward its own calls to Services for the sake of such groups. False for a virtual machine, and before 0.6.0.
    #[serde(default)]
    pub can_detour: bool,
}

/// A request that the node has accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub request: Request,
    /// The node's link to the other nodes.
    pub uplink: String,
    /// Of the pod's links.
    pub mtu: u32,
    /// Runtimes use paths again.
    pub netns_inode: u64,
    /// The uplink's oldest address of each family.
    pub(crate) node_addresses: Vec<IpAddr>,
    /// How an exclusive ENI was before it went into the pod.
    pub(crate) before: Option<LinkState>,
    /// Since when only that ENI's return is awaited, boot-time clock.
    pub ended_at_ms: Option<u64>,
    /// It was made before the node had a policy state, and is closed until there is one.
    #[serde(default)]
    pub(crate) starts_closed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LinkState {
    pub name: String,
    pub is_up: bool,
    pub mtu: u32,
}

/// Both ends follow from the owner, so a repeated ADD and a DEL find them.
#[derive(Clone, Debug)]
pub(crate) struct Veth {
    pub node_name: String,
    pub node_mac: Mac,
    pub pod_name: String,
    pub pod_mac: Mac,
}

impl Mac {
    /// "00:16:3e:0a:0b:0c", in either case.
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

    /// The same for every pod of a claim. It follows from the name, so it needs no row, and outlives a restore.
    pub fn of_claim(name: &str) -> Self {
        let [a, b, c, d, e, ..] = *blake3::hash(name.as_bytes()).as_bytes();
        Self([POD_END, a, b, c, d, e])
    }

    /// A link's name: the prefix and the last five bytes.
    pub(crate) fn name(self, prefix: &str) -> String {
        let digits = self.0[1..].iter().map(|byte| format!("{byte:02x}"));
        prefix.to_owned() + &digits.collect::<String>()
    }

    /// The MAC of the node's end of the side link with this name.
    pub(crate) fn of_side_link(name: &str) -> Option<Self> {
        let digits = u64::from_str_radix(name.strip_prefix(SIDE_PREFIX)?, 16).ok()?;
        let [.., a, b, c, d, e] = digits.to_be_bytes();
        Some(Self([NODE_END, a, b, c, d, e]))
    }

    /// Whether a link with this MAC and name is Berth's. Nobody else derives the one from the other in this way.
    pub(crate) fn marks(self, name: &str) -> bool {
        self.0[0] == NODE_END
            && [MAIN_PREFIX, SIDE_PREFIX]
                .iter()
                .any(|prefix| self.name(prefix) == name)
    }
}

/// Whether it looks like the node's end of a pod's veth.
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
    /// The ENI that the node's kernel must show before the ADD.
    pub fn eni(self) -> Option<Mac> {
        match self {
            Self::Routed | Self::Overlay => None,
            Self::Shared(eni)
            | Self::Ipvlan(eni)
            | Self::Exclusive(eni)
            | Self::Trunk { trunk: eni, .. } => Some(eni),
        }
    }

    /// The same, if it stays on the node.
    pub(crate) fn eni_on_node(self) -> Option<Mac> {
        self.eni().filter(|_| !matches!(self, Self::Exclusive(_)))
    }

    /// The MAC of a pod's interface that bypasses the node's routing.
    pub fn direct(self) -> Option<Mac> {
        match self {
            Self::Routed | Self::Overlay | Self::Shared(_) => None,
            Self::Ipvlan(mac) | Self::Exclusive(mac) | Self::Trunk { trunk: mac, .. } => Some(mac),
        }
    }
}

impl Owner {
    /// Whether it has the pod's default route, and a side link where one is needed.
    pub fn is_first(&self) -> bool {
        self.interface == FIRST_INTERFACE
    }

    /// The name of the node's end of its veth, if that carries all its packets.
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
    /// Without their prefix lengths.
    pub fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().map(|one| one.address.addr())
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
        self.mode.direct().unwrap_or_else(|| self.pod_mac())
    }

    fn pod_mac(&self) -> Mac {
        self.mac.unwrap_or_else(|| self.owner.pod_mac())
    }

    pub(crate) fn node_mac(&self) -> Mac {
        self.adopted_veth
            .as_ref()
            .map_or_else(|| self.owner.node_mac(), |(_, mac)| *mac)
    }

    /// The node's end of the pod's veth, if there is one.
    pub fn node_link(&self) -> Option<(String, Mac)> {
        self.veth().map(|veth| (veth.node_name, veth.node_mac))
    }

    /// The name of the node's end of the pod's side link, if there is one.
    pub(crate) fn side_link(&self) -> Option<String> {
        self.mode.direct()?;
        self.veth().map(|veth| veth.node_name)
    }

    /// Where the pod sends packets from this address.
    pub fn next_hop(&self, address: &Address) -> IpAddr {
        let direct = self.mode.direct().and(address.gateway);
        direct.unwrap_or_else(|| node_hop(address.address.addr()))
    }

    pub(crate) fn veth(&self) -> Option<Veth> {
        let (prefix, pod_name) = match self.mode.direct() {
            None => (MAIN_PREFIX, self.owner.interface.as_str()),
            Some(_) if self.owner.is_first() && !self.vlan_only => (SIDE_PREFIX, SIDE_LINK),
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

/// ipnet's own feature would bring serde into the ledger's build.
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
