//! Finds, creates, moves and deletes network interfaces.

use std::net::IpAddr;
use std::os::fd::AsRawFd;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::link::{
    InfoData, InfoIpVlan, InfoKind, InfoVeth, InfoVlan, InfoVxlan, IpVlanMode,
    LinkAttribute as Attribute, LinkFlags, LinkInfo, LinkMessage, LinkXdp, State, VxlanDf,
    XdpAttached,
};
use rustix::io::Errno;

use super::{Kernel, Message, Namespace};
use crate::model::attachment::{Mac, TERWAY_PREFIX, Veth};
use crate::model::error::{During, Error};
use crate::model::kernel_feature::KernelFeature;

/// The name of the overlay's VXLAN device.
pub const DEVICE: &str = "vxlan.berth";
/// The interface on which kube-proxy puts all Service addresses in IPVS mode.
pub const IPVS_LINK: &str = "kube-ipvs0";
/// The minimum MTU for IPv6 (RFC 8200 §5). If an interface's MTU is lower, the kernel disables IPv6
/// on it and removes its IPv6 settings.
pub const IPV6_MTU_MIN: u32 = 1280;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Link {
    pub index: u32,
    pub name: String,
    pub alias: String,
    pub mac: Mac,
    pub mtu: u32,
    pub is_up: bool,
    /// True if the kernel has detected the interface's carrier, so that it can send packets.
    pub is_active: bool,
    /// True if the interface does not use ARP, as is typical for a VPN. Such an interface ignores a
    /// route's gateway.
    pub lacks_arp: bool,
    pub is_loopback: bool,
    /// True for any virtual interface other than a veth, such as a VLAN or ipvlan. Such an
    /// interface may share the MAC address of its parent, so this flag keeps it from being mistaken
    /// for an ENI.
    pub is_stacked: bool,
    pub is_bridge: bool,
    /// True for a network card, a bond or a VLAN.
    pub is_physical: bool,
    /// The largest MTU that the driver supports, or 0 if it reports no limit.
    pub max_mtu: u32,
    /// The index of the bridge or bond that this interface is a port of.
    pub controller: Option<u32>,
    pub vxlan: Option<Vxlan>,
    /// True if this is a VXLAN device with options that change its outer headers, such as a TTL or
    /// TOS. Berth sets no such options on its own device.
    pub has_header_options: bool,
    pub has_xdp: bool,
    /// True if the interface's GSO size or segment limit is lower than the kernel's default.
    pub has_gso_limit: bool,
}

/// The properties of a VXLAN device that cannot be changed after it has been created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vxlan {
    pub vni: u32,
    pub port: u16,
    /// The source address of the outer packets.
    pub local: IpAddr,
}

/// The type of a virtual interface that is created on top of an ENI.
#[derive(Clone, Copy, Debug)]
pub enum Stacked {
    Ipvlan,
    /// A VLAN interface with this ID. It inherits the MAC address of the trunk ENI, because that is
    /// the only source MAC that the VPC is known to accept.
    Vlan(u16),
}

impl Link {
    fn from_message(message: Message) -> Option<Self> {
        let Message::NewLink(message) = message else {
            return None;
        };
        let mut link = Self {
            index: message.header.index,
            is_up: message.header.flags.contains(LinkFlags::Up),
            lacks_arp: message.header.flags.contains(LinkFlags::Noarp),
            is_loopback: message.header.flags.contains(LinkFlags::Loopback),
            is_physical: true,
            ..Self::default()
        };
        let is_stacked =
            |info: &LinkInfo| matches!(info, LinkInfo::Kind(kind) if *kind != InfoKind::Veth);
        let is_virtual = |info: &LinkInfo| matches!(info, LinkInfo::Kind(kind) if ![InfoKind::Bond, InfoKind::Vlan].contains(kind));
        let mut state = State::Unknown;
        for attribute in message.attributes {
            match attribute {
                Attribute::OperState(found) => state = found,
                Attribute::IfName(name) => link.name = name,
                Attribute::IfAlias(alias) => link.alias = alias,
                Attribute::Mtu(mtu) => link.mtu = mtu,
                Attribute::Address(bytes) => link.mac = Mac(bytes.try_into().unwrap_or_default()),
                Attribute::MaxMtu(mtu) => link.max_mtu = mtu,
                Attribute::Controller(index) => link.controller = Some(index),
                Attribute::GsoMaxSegs(..65_535)
                | Attribute::GsoMaxSize(..65_536)
                | Attribute::GsoIpv4MaxSize(..65_536) => link.has_gso_limit = true,
                Attribute::Xdp(xdp) => {
                    link.has_xdp = !xdp.contains(&LinkXdp::Attached(XdpAttached::None))
                }
                Attribute::LinkInfo(infos) => {
                    link.has_header_options = infos.iter().any(has_header_options);
                    link.is_stacked = infos.iter().any(is_stacked);
                    link.is_physical = !infos.iter().any(is_virtual);
                    link.is_bridge = infos.contains(&LinkInfo::Kind(InfoKind::Bridge));
                    link.vxlan = infos.iter().find_map(Vxlan::from_info);
                }
                _ => {}
            }
        }
        // Treat the state "unknown" as active, because some drivers never report a state. A veth
        // does report one, so for a veth "unknown" means that it is not ready yet.
        let is_veth = !link.is_physical && !link.is_stacked;
        link.is_active = state == State::Up || state == State::Unknown && !is_veth;
        Some(link)
    }

    /// Returns true if Berth created this interface. Such an interface may have a copy of the
    /// node's address.
    pub fn is_berths(&self) -> bool {
        self.mac.matches_veth_name(&self.name) || self.name == DEVICE
    }

    /// Returns true if this is a veth that Berth has taken over from Terway, the previous CNI
    /// plugin. Berth sets an alias on such a veth, whereas Terway never sets one.
    pub fn is_adopted(&self) -> bool {
        self.name.starts_with(TERWAY_PREFIX) && !self.alias.is_empty()
    }

    pub fn is_eni(&self, mac: Mac) -> bool {
        self.mac == mac && !self.is_stacked
    }
}

impl Vxlan {
    fn from_info(info: &LinkInfo) -> Option<Self> {
        let LinkInfo::Data(InfoData::Vxlan(infos)) = info else {
            return None;
        };
        let mut vni = 0;
        let mut port = 0;
        let mut local = None;
        for info in infos {
            match *info {
                InfoVxlan::Id(id) => vni = id,
                InfoVxlan::Port(number) => port = number,
                InfoVxlan::Local(address) => local = Some(address.into()),
                InfoVxlan::Local6(address) => local = Some(address.into()),
                _ => {}
            }
        }
        local.map(|local| Self { vni, port, local })
    }
}

fn has_header_options(info: &LinkInfo) -> bool {
    let LinkInfo::Data(InfoData::Vxlan(infos)) = info else {
        return false;
    };
    infos.iter().any(|info| {
        use InfoVxlan::*;
        matches!(
            info,
            Ttl(1..)
                | TtlInherit(1..)
                | Tos(1..)
                | Df(VxlanDf::Set | VxlanDf::Inherit)
                | InfoVxlan::Link(1..)
                | PortRange((_, 1..))
                | Gbp
        )
    })
}

fn message(index: u32, attributes: Vec<Attribute>) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.header.index = index;
    message.attributes = attributes;
    message
}

fn kind(kind: InfoKind, data: InfoData) -> Attribute {
    Attribute::LinkInfo(vec![LinkInfo::Kind(kind), LinkInfo::Data(data)])
}

fn namespace_attribute(namespace: &Namespace) -> Attribute {
    Attribute::NetNsFd(namespace.file.as_raw_fd())
}

impl Kernel {
    pub fn links(&mut self) -> Result<Vec<Link>, Error> {
        self.dump(Message::GetLink(LinkMessage::default()), Link::from_message)
    }

    pub fn link(&mut self, name: &str) -> Result<Option<Link>, Error> {
        self.find(message(0, vec![Attribute::IfName(name.to_owned())]))
    }

    pub fn link_at(&mut self, index: u32) -> Result<Option<Link>, Error> {
        self.find(message(index, Vec::new()))
    }

    fn find(&mut self, wanted: LinkMessage) -> Result<Option<Link>, Error> {
        match self
            .send_request(Message::GetLink(wanted), 0)
            .during("look up a network interface")
        {
            Err(error) if error.is(Errno::NODEV) => Ok(None),
            found => Ok(found?.into_iter().find_map(Link::from_message)),
        }
    }

    /// Creates a veth pair. The pod's end is created directly in the pod's network namespace,
    /// because moving an interface there takes the kernel tens of milliseconds.
    pub fn add_veth(
        &mut self,
        veth: &Veth,
        mtu: u32,
        group: u32,
        pod: &Namespace,
    ) -> Result<(), Error> {
        let end = |name: &str, mac: Mac, more| {
            let name = Attribute::IfName(name.to_owned());
            let mac = Attribute::Address(mac.0.to_vec());
            // Request a single queue explicitly. By default the kernel creates one queue per CPU,
            // and then blocks while it removes all but one.
            message(
                0,
                vec![
                    name,
                    mac,
                    Attribute::Mtu(mtu),
                    Attribute::NumTxQueues(1),
                    Attribute::NumRxQueues(1),
                    more,
                ],
            )
        };
        let peer = InfoVeth::Peer(end(&veth.pod_name, veth.pod_mac, namespace_attribute(pod)));
        let mut pair = end(
            &veth.node_name,
            veth.node_mac,
            kind(InfoKind::Veth, InfoData::Veth(peer)),
        );
        pair.attributes.push(Attribute::Group(group));
        self.create(pair, &veth.node_name, KernelFeature::Veth)
    }

    pub fn add_stacked(
        &mut self,
        stacked: Stacked,
        name: &str,
        eni: &Link,
        pod: &Namespace,
    ) -> Result<(), Error> {
        let mut attributes = vec![
            Attribute::IfName(name.to_owned()),
            Attribute::Link(eni.index),
            namespace_attribute(pod),
        ];
        match stacked {
            Stacked::Ipvlan => attributes.push(kind(
                InfoKind::IpVlan,
                InfoData::IpVlan(vec![InfoIpVlan::Mode(IpVlanMode::L2)]),
            )),
            Stacked::Vlan(id) => {
                attributes.push(kind(InfoKind::Vlan, InfoData::Vlan(vec![InfoVlan::Id(id)])));
            }
        }
        let feature = match stacked {
            Stacked::Ipvlan => KernelFeature::Ipvlan,
            Stacked::Vlan(_) => KernelFeature::Vlan,
        };
        self.create(message(0, attributes), name, feature)
    }

    pub fn add_vxlan(
        &mut self,
        name: &str,
        mac: Mac,
        group: u32,
        vxlan: Vxlan,
    ) -> Result<(), Error> {
        let infos = vec![
            InfoVxlan::Id(vxlan.vni),
            InfoVxlan::Port(vxlan.port),
            InfoVxlan::Learning(false),
            match vxlan.local {
                IpAddr::V4(local) => InfoVxlan::Local(local),
                IpAddr::V6(local) => InfoVxlan::Local6(local),
            },
        ];
        let attributes = vec![
            Attribute::IfName(name.to_owned()),
            Attribute::Address(mac.0.to_vec()),
            Attribute::Group(group),
            kind(InfoKind::Vxlan, InfoData::Vxlan(infos)),
        ];
        self.create(message(0, attributes), name, KernelFeature::Vxlan)
    }

    pub fn set_mtu(&mut self, index: u32, mtu: u32) -> Result<(), Error> {
        self.set_link(index, vec![Attribute::Mtu(mtu)])
            .during(format_args!(
                "set the MTU of the interface with index {index} to {mtu}"
            ))
    }

    pub fn set_alias(&mut self, link: &Link, alias: String) -> Result<(), Error> {
        self.set_link(link.index, vec![Attribute::IfAlias(alias)])
            .during(format_args!("set the alias of interface {}", link.name))
    }

    fn set_link(&mut self, index: u32, attributes: Vec<Attribute>) -> std::io::Result<()> {
        let change = Message::SetLink(message(index, attributes));
        self.send_request(change, 0).map(drop)
    }

    fn create(&mut self, link: LinkMessage, name: &str, kind: KernelFeature) -> Result<(), Error> {
        let made = self.send_request(Message::NewLink(link), NLM_F_CREATE | NLM_F_EXCL);
        made.map(drop)
            .during(format_args!("create interface {name}"))
            .map_err(|error| error.needing(kind))
    }

    /// Moves an interface into the namespace `to`, and renames it to `name`. It arrives in the down
    /// state and without addresses.
    pub fn move_link(&mut self, link: &Link, to: &Namespace, name: &str) -> Result<(), Error> {
        self.set_link(
            link.index,
            vec![namespace_attribute(to), Attribute::IfName(name.to_owned())],
        )
        .during(format_args!(
            "move interface {} to another network namespace",
            link.name
        ))
    }

    pub fn rename(&mut self, link: &Link, name: &str, mtu: u32) -> Result<(), Error> {
        self.set_link(
            link.index,
            vec![Attribute::IfName(name.to_owned()), Attribute::Mtu(mtu)],
        )
        .during(format_args!("rename interface {} to {name}", link.name))
    }

    pub fn set_up(&mut self, index: u32, is_up: bool) -> Result<(), Error> {
        let mut change = message(index, Vec::new());
        change.header.change_mask = LinkFlags::Up;
        change.header.flags.set(LinkFlags::Up, is_up);
        self.send_request(Message::SetLink(change), 0)
            .map(drop)
            .during(format_args!(
                "set the interface with index {index} up or down"
            ))
    }

    pub fn delete_link(&mut self, link: &Link) -> Result<(), Error> {
        let deleted = self.send_request(Message::DelLink(message(link.index, Vec::new())), 0);
        match deleted.during(format_args!("delete interface {}", link.name)) {
            Err(error) if !error.is(Errno::NODEV) => Err(error),
            _ => Ok(()),
        }
    }
}
