//! Where the links of a network namespace lead.

use std::os::fd::AsRawFd;

use netlink_packet_route::link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage};
use netlink_packet_route::nsid::{NsidAttribute, NsidMessage};

use super::{Kernel, Message, Namespace};
use crate::model::error::{During, Error};

/// Tells a node's containers from those of a node or runtime that is nested in the same kernel.
#[derive(Clone, Debug, Default)]
pub struct Wiring {
    /// A link's peer or parent is in the node's namespace.
    pub leads_to_node: bool,
    /// One is in a third namespace. A physical device leads to neither.
    pub leads_elsewhere: bool,
    /// The hardware addresses of all links, one after the other.
    pub macs: Vec<u8>,
    /// The indexes of the peers and parents that are in the node's namespace.
    pub node_links: Vec<u32>,
    /// The names of all links.
    pub names: Vec<String>,
    /// The bridges whose ports lead only to guests or nested containers, as with Docker in Docker.
    pub inner_bridges: Vec<String>,
}

impl Wiring {
    /// Of the calling thread's namespace.
    pub fn read(node: &Namespace) -> Result<Self, Error> {
        let mut kernel = Kernel::open()?;
        // First, because the kernel numbers the other namespaces while it lists the links.
        let links = kernel.dump(
            Message::GetLink(LinkMessage::default()),
            |message| match message {
                Message::NewLink(link) => Some(link),
                _ => None,
            },
        )?;
        let mut question = NsidMessage::default();
        question.attributes = vec![NsidAttribute::Fd(node.file.as_raw_fd().cast_unsigned())];
        let answer = kernel
            .ask(Message::GetNsId(question), 0)
            .during("identify the node's network namespace")?;
        let is_node = |id| matches!(answer.last(), Some(Message::NewNsId(one)) if one.attributes.contains(&NsidAttribute::Id(id)));
        let mut wiring = Self::default();
        let is_to_node =
            |one: &LinkAttribute| matches!(one, LinkAttribute::LinkNetNsId(id) if is_node(*id));
        let mut outer_bridges = Vec::new();
        for link in &links {
            let leads_to_node = link.attributes.iter().any(is_to_node);
            let leads_out = leads_to_node
                || !matches!(
                    kind(link),
                    Some(InfoKind::Veth | InfoKind::Tun | InfoKind::Dummy)
                );
            wiring.leads_to_node |= leads_to_node;
            for attribute in &link.attributes {
                match attribute {
                    LinkAttribute::Link(index) if leads_to_node => wiring.node_links.push(*index),
                    LinkAttribute::LinkNetNsId(_) if !leads_to_node => {
                        wiring.leads_elsewhere = true
                    }
                    LinkAttribute::Controller(index) if leads_out => outer_bridges.push(*index),
                    LinkAttribute::Address(mac) => wiring.macs.extend(mac),
                    _ => {}
                }
            }
        }
        wiring.names = links.iter().filter_map(name).collect();
        wiring.inner_bridges = links
            .iter()
            .filter(|link| kind(link) == Some(&InfoKind::Bridge))
            .filter(|link| !outer_bridges.contains(&link.header.index))
            .filter_map(name)
            .collect();
        Ok(wiring)
    }
}

fn name(link: &LinkMessage) -> Option<String> {
    link.attributes.iter().find_map(|one| match one {
        LinkAttribute::IfName(name) => Some(name.clone()),
        _ => None,
    })
}

/// None for a physical device.
fn kind(link: &LinkMessage) -> Option<&InfoKind> {
    let infos = link.attributes.iter().find_map(|one| match one {
        LinkAttribute::LinkInfo(infos) => Some(infos),
        _ => None,
    })?;
    infos.iter().find_map(|info| match info {
        LinkInfo::Kind(kind) => Some(kind),
        _ => None,
    })
}
