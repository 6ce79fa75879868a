//! Finds, makes, moves and deletes links.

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

/// The node's VXLAN device.
pub const DEVICE: &str = "vxlan.berth";
/// In its mode `ipvs`, kube-proxy puts all Services' addresses on this link.
pub const IPVS_LINK: &str = "kube-ipvs0";
/// Below it the kernel removes IPv6 from a link, with its settings (RFC 8200 §5).
pub const IPV6_MTU_MIN: u32 = 1280;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Link {
    pub index: u32,
    pub name: String,
    pub alias: String,
    pub mac: Mac,
    pub mtu: u32,
    pub is_up: bool,
    /// The kernel has noticed its carrier, and lets it send.
    pub is_active: bool,
    /// As a VPN's link: it ignores a route's gateway.
    pub lacks_arp: bool,
    pub is_loopback: bool,
    /// It may have the MAC of a link below it, so it is no ENI.
    pub is_stacked: bool,
    pub is_bridge: bool,
    /// A network card, or a bond or VLAN of such.
    pub is_physical: bool,
    /// 0 = the driver names no limit.
    pub max_mtu: u32,
    /// The bridge or bond of which it is a port.
    pub controller: Option<u32>,
    pub vxlan: Option<Vxlan>,
    /// A VXLAN device that writes other headers than one that Berth has just made.
    pub has_header_options: bool,
    pub has_xdp: bool,
    /// It takes smaller merged packets than the kernel's default.
    pub has_gso_limit: bool,
}

/// What cannot be changed of a VXLAN device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vxlan {
    pub vni: u32,
    pub port: u16,
    /// The source of its packets.
    pub local: IpAddr,
}

/// A link on top of an ENI.
#[derive(Clone, Copy, Debug)]
pub enum Stacked {
    Ipvlan,
    /// It has the trunk's MAC, the only source that the VPC is known to accept.
    Vlan(u16),
}

impl Link {
    fn of(message: Message) -> Option<Self> {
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
                    link.vxlan = infos.iter().find_map(Vxlan::of);
                }
                _ => {}
            }
        }
        // Some drivers never report a state. A veth does, but a new one may not have yet.
        let is_veth = !link.is_physical && !link.is_stacked;
        link.is_active = state == State::Up || state == State::Unknown && !is_veth;
        Some(link)
    }

    /// Such links may have a copy of the node's address.
    pub fn is_berths(&self) -> bool {
        self.mac.marks(&self.name) || self.name == DEVICE
    }

    /// Terway gives its veths no alias.
    pub fn is_adopted(&self) -> bool {
        self.name.starts_with(TERWAY_PREFIX) && !self.alias.is_empty()
    }

    pub fn is_eni(&self, mac: Mac) -> bool {
        self.mac == mac && !self.is_stacked
    }
}

impl Vxlan {
    fn of(info: &LinkInfo) -> Option<Self> {
        let LinkInfo::Data(InfoData::Vxlan(infos)) = info else {
            return None;
        };
        let (mut vni, mut port, mut local) = (0, 0, None);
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

fn within(namespace: &Namespace) -> Attribute {
    Attribute::NetNsFd(namespace.file.as_raw_fd())
}

impl Kernel {
    pub fn links(&mut self) -> Result<Vec<Link>, Error> {
        self.dump(Message::GetLink(LinkMessage::default()), Link::of)
    }

    pub fn link(&mut self, name: &str) -> Result<Option<Link>, Error> {
        self.find(message(0, vec![Attribute::IfName(name.to_owned())]))
    }

    pub fn link_at(&mut self, index: u32) -> Result<Option<Link>, Error> {
        self.find(message(index, Vec::new()))
    }

    fn find(&mut self, wanted: LinkMessage) -> Result<Option<Link>, Error> {
        match self
            .ask(Message::GetLink(wanted), 0)
            .during("look up a network interface")
        {
            Err(error) if error.is(Errno::NODEV) => Ok(None),
            found => Ok(found?.into_iter().find_map(Link::of)),
        }
    }

    /// The pod's end is made inside the pod: to move a link takes the kernel tens of milliseconds.
    pub fn add_veth(
        &mut self,
        veth: &Veth,
        (mtu, group): (u32, u32),
        pod: &Namespace,
    ) -> Result<(), Error> {
        let end = |name: &str, mac: Mac, more| {
            let (name, mac) = (
                Attribute::IfName(name.to_owned()),
                Attribute::Address(mac.0.to_vec()),
            );
            // By default the kernel makes a queue for each processor, and then waits while it takes all but one away.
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
        let peer = InfoVeth::Peer(end(&veth.pod_name, veth.pod_mac, within(pod)));
        let mut pair = end(
            &veth.node_name,
            veth.node_mac,
            kind(InfoKind::Veth, InfoData::Veth(peer)),
        );
        pair.attributes.push(Attribute::Group(group));
        self.create(pair, &veth.node_name)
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
            within(pod),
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
        self.create(message(0, attributes), name)
    }

    pub fn add_vxlan(
        &mut self,
        name: &str,
        (mac, group): (Mac, u32),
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
        self.create(message(0, attributes), name)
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
        self.ask(change, 0).map(drop)
    }

    fn create(&mut self, link: LinkMessage, name: &str) -> Result<(), Error> {
        let made = self.ask(Message::NewLink(link), NLM_F_CREATE | NLM_F_EXCL);
        made.map(drop)
            .during(format_args!("create interface {name}"))
    }

    /// It arrives down, without addresses, under this name.
    pub fn move_link(&mut self, link: &Link, to: &Namespace, name: &str) -> Result<(), Error> {
        self.set_link(
            link.index,
            vec![within(to), Attribute::IfName(name.to_owned())],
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
        self.ask(Message::SetLink(change), 0)
            .map(drop)
            .during(format_args!(
                "set the interface with index {index} up or down"
            ))
    }

    pub fn delete_link(&mut self, link: &Link) -> Result<(), Error> {
        let deleted = self.ask(Message::DelLink(message(link.index, Vec::new())), 0);
        match deleted.during(format_args!("delete interface {}", link.name)) {
            Err(error) if !error.is(Errno::NODEV) => Err(error),
            _ => Ok(()),
        }
    }
}
