//! Determines which other network namespaces the interfaces of a namespace are connected to.

use std::os::fd::AsRawFd;

use netlink_packet_route::link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage};
use netlink_packet_route::nsid::{NsidAttribute, NsidMessage};

use super::{Kernel, Message, Namespace};
use crate::model::error::{During, Error};

/// Describes which other network namespaces a namespace is connected to. Berth uses this to tell
/// the node's own containers apart from those of another node or runtime that runs on the same
/// kernel.
#[derive(Clone, Debug, Default)]
pub struct Wiring {
    /// True if some interface is connected to the node's namespace, which means that its veth peer
    /// or its parent interface is there.
    pub leads_to_node: bool,
    /// True if some interface is connected to a namespace other than this one and the node's. A
    /// physical device sets neither this flag nor `leads_to_node`.
    pub leads_elsewhere: bool,
    /// The MAC addresses of all interfaces, concatenated.
    pub macs: Vec<u8>,
    /// The interfaces on the node that this namespace is connected to (veth peers and parent
    /// interfaces), by their index in the node's namespace.
    pub node_links: Vec<u32>,
    /// The names of all interfaces in the namespace.
    pub names: Vec<String>,
    /// The names of the bridges whose ports lead only to virtual machines or nested containers, as
    /// with Docker in Docker.
    pub inner_bridges: Vec<String>,
}

impl Wiring {
    /// Reads how the calling thread's network namespace is connected. `node` is the node's
    /// namespace.
    pub fn read(node: &Namespace) -> Result<Self, Error> {
        let mut kernel = Kernel::open()?;
        // List the interfaces before asking for the ID of the node's namespace. The kernel assigns
        // an ID to a namespace only when it lists an interface that is connected to it.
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
            .send_request(Message::GetNsId(question), 0)
            .during("identify the node's network namespace")?;
        let is_node = |id| matches!(answer.last(), Some(Message::NewNsId(reply)) if reply.attributes.contains(&NsidAttribute::Id(id)));
        let mut wiring = Self::default();
        let is_to_node = |attribute: &LinkAttribute| matches!(attribute, LinkAttribute::LinkNetNsId(id) if is_node(*id));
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
    link.attributes
        .iter()
        .find_map(|attribute| match attribute {
            LinkAttribute::IfName(name) => Some(name.clone()),
            _ => None,
        })
}

/// Returns the type of a virtual interface, or `None` for a physical device.
fn kind(link: &LinkMessage) -> Option<&InfoKind> {
    let infos = link
        .attributes
        .iter()
        .find_map(|attribute| match attribute {
            LinkAttribute::LinkInfo(infos) => Some(infos),
            _ => None,
        })?;
    infos.iter().find_map(|info| match info {
        LinkInfo::Kind(kind) => Some(kind),
        _ => None,
    })
}
