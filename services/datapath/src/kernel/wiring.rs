//! Where the links of a network namespace lead.

use std::os::fd::AsRawFd;

use netlink_packet_route::link::{LinkAttribute, LinkMessage};
use netlink_packet_route::nsid::{NsidAttribute, NsidMessage};

use super::{Kernel, Message, Namespace};
use crate::error::{During, Error};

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
}

impl Wiring {
    /// Of the calling thread's namespace.
    pub fn read(node: &Namespace) -> Result<Self, Error> {
        let mut kernel = Kernel::open()?;
        // First, because the kernel numbers the other namespaces while it lists the links.
        let links = kernel.dump(
            Message::GetLink(LinkMessage::default()),
            |message| match message {
                Message::NewLink(link) => Some(link.attributes),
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
        for attribute in links
            .iter()
            .filter(|link| link.iter().any(is_to_node))
            .flatten()
        {
            if let LinkAttribute::Link(index) = attribute {
                wiring.node_links.push(*index);
            }
        }
        for attribute in links.into_iter().flatten() {
            match attribute {
                LinkAttribute::LinkNetNsId(id) if is_node(id) => wiring.leads_to_node = true,
                LinkAttribute::LinkNetNsId(_) => wiring.leads_elsewhere = true,
                LinkAttribute::Address(mac) => wiring.macs.extend(mac),
                _ => {}
            }
        }
        Ok(wiring)
    }
}
