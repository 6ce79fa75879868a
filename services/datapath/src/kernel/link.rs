//! Finds, makes, moves and deletes links.

use std::os::fd::AsRawFd;

use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::link::{
    InfoData, InfoIpVlan, InfoKind, InfoVeth, InfoVlan, IpVlanMode, LinkAttribute as Attribute,
    LinkFlags, LinkInfo, LinkMessage,
};
use rustix::io::Errno;

use super::{Kernel, Message, Namespace};
use crate::attachment::{Mac, Veth};
use crate::error::{During, Error};

#[derive(Clone, Debug, Default)]
pub struct Link {
    pub index: u32,
    pub name: String,
    pub mac: Mac,
    pub mtu: u32,
    pub is_up: bool,
    /// It may have the MAC of a link below it, so it is no ENI.
    pub is_stacked: bool,
}

/// A link on top of an ENI.
#[derive(Clone, Copy, Debug)]
pub enum Stacked {
    Ipvlan,
    Vlan(u16, Mac),
}

impl Link {
    fn of(message: Message) -> Option<Self> {
        let Message::NewLink(message) = message else {
            return None;
        };
        let mut link = Self {
            index: message.header.index,
            is_up: message.header.flags.contains(LinkFlags::Up),
            ..Self::default()
        };
        let is_stacked =
            |info: &LinkInfo| matches!(info, LinkInfo::Kind(kind) if *kind != InfoKind::Veth);
        for attribute in message.attributes {
            match attribute {
                Attribute::IfName(name) => link.name = name,
                Attribute::Mtu(mtu) => link.mtu = mtu,
                Attribute::Address(bytes) => link.mac = Mac(bytes.try_into().unwrap_or_default()),
                Attribute::LinkInfo(infos) => link.is_stacked = infos.iter().any(is_stacked),
                _ => {}
            }
        }
        Some(link)
    }

    pub fn is_eni(&self, mac: Mac) -> bool {
        self.mac == mac && !self.is_stacked
    }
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
        let all = self.dump(Message::GetLink(LinkMessage::default()))?;
        Ok(all.into_iter().filter_map(Link::of).collect())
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
            .during("look up a link")
        {
            Err(error) if error.is(Errno::NODEV) => Ok(None),
            found => Ok(found?.into_iter().find_map(Link::of)),
        }
    }

    /// The pod's end is made inside the pod: to move a link takes the kernel tens of milliseconds.
    pub fn add_veth(&mut self, veth: &Veth, mtu: u32, pod: &Namespace) -> Result<(), Error> {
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
        let pair = end(
            &veth.node_name,
            veth.node_mac,
            kind(InfoKind::Veth, InfoData::Veth(peer)),
        );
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
            Stacked::Vlan(id, mac) => attributes.extend([
                Attribute::Address(mac.0.to_vec()),
                kind(InfoKind::Vlan, InfoData::Vlan(vec![InfoVlan::Id(id)])),
            ]),
        }
        self.create(message(0, attributes), name)
    }

    fn create(&mut self, link: LinkMessage, name: &str) -> Result<(), Error> {
        let made = self.ask(Message::NewLink(link), NLM_F_CREATE | NLM_F_EXCL);
        made.map(drop).during(format_args!("create link {name}"))
    }

    /// It arrives down, without addresses, under this name.
    pub fn move_link(&mut self, link: &Link, to: &Namespace, name: &str) -> Result<(), Error> {
        let change = message(
            link.index,
            vec![within(to), Attribute::IfName(name.to_owned())],
        );
        self.ask(Message::SetLink(change), 0)
            .map(drop)
            .during(format_args!("move link {}", link.name))
    }

    pub fn rename(&mut self, link: &Link, name: &str, mtu: u32) -> Result<(), Error> {
        let change = message(
            link.index,
            vec![Attribute::IfName(name.to_owned()), Attribute::Mtu(mtu)],
        );
        self.ask(Message::SetLink(change), 0)
            .map(drop)
            .during(format_args!("rename link {} to {name}", link.name))
    }

    pub fn set_up(&mut self, index: u32, is_up: bool) -> Result<(), Error> {
        let mut change = message(index, Vec::new());
        change.header.change_mask = LinkFlags::Up;
        change.header.flags.set(LinkFlags::Up, is_up);
        self.ask(Message::SetLink(change), 0)
            .map(drop)
            .during(format_args!("set link {index} up or down"))
    }

    pub fn delete_link(&mut self, link: &Link) -> Result<(), Error> {
        let deleted = self.ask(Message::DelLink(message(link.index, Vec::new())), 0);
        match deleted.during(format_args!("delete link {}", link.name)) {
            Err(error) if !error.is(Errno::NODEV) => Err(error),
            _ => Ok(()),
        }
    }
}
