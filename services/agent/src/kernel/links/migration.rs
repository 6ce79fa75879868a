//! Handles the pod interfaces of a VM's live migration. The target pod gets its interface
//! immediately, but its routes only once the servers place the address on this node.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::thread;

use berth_datapath::{HeldAttachments, Mode, Node, Owner, gateway_for};
use berth_proto::v1::{AllocateResponse, Refusal, RefusalCode};
use tracing::info;

use super::options::AddDetails;
use crate::kernel::neighbour;
use crate::refusal::refusal;
use parking_lot::Mutex;

/// Detects when a pod with a static address becomes active on this node, as at the end of a live
/// migration. To do that, it remembers which of those pods were allowed to send at the last
/// periodic repair.
#[derive(Default)]
pub struct Arrivals {
    rounds: Mutex<Rounds>,
}

#[derive(Default)]
struct Rounds {
    sending: BTreeSet<Owner>,
    silent: BTreeSet<Owner>,
}

/// Returns an error if the pod is the target of a live migration, but this node could not switch
/// its routes when the VM arrives.
///
/// A secondary network that another plugin sets up is always accepted. On such a network, the VM
/// announces its new location itself.
pub fn obstacle(
    follows_routes: bool,
    asked: &AddDetails,
    given: &AllocateResponse,
) -> Option<Box<Refusal>> {
    if !given.standby {
        return None;
    }
    let why = if asked.options.vlan_only && asked.key.owner().is_primary() {
        "another CNI plugin manages the pod network's routes; restart the virtual machine on the other node instead"
    } else if !asked.options.vlan_only && !follows_routes {
        "this node's agent receives no route updates from the servers; start the agents with --pod-cidr"
    } else {
        return None;
    };
    let message = format!(
        "the static address of claim {} cannot move with a live migration, because {why}",
        given.claim
    );
    Some(refusal(RefusalCode::Invalid, message))
}

impl Arrivals {
    /// Announces the addresses of pods that have just become active on this node. Such a pod is the
    /// target of a live migration that has finished, or the source of one that has failed.
    pub fn announce(&self, node: &Node, held: Option<&HeldAttachments>) {
        let Some(held) = held else { return };
        let mut rounds = self.rounds.lock();
        let last = std::mem::take(&mut *rounds);
        for attachment in node
            .attachments()
            .filter(|attachment| attachment.request.is_static)
        {
            let request = &attachment.request;
            let owner = attachment.request.owner.clone();
            if held.get(&owner) != Some(&true) {
                rounds.silent.insert(owner);
                continue;
            }
            if last.silent.contains(&owner) || request.is_standby && !last.sending.contains(&owner)
            {
                // The VM still has the MAC of its gateway on the other node in its cache. Announce
                // the gateway's MAC on this node.
                if let Some((veth, _)) = request.node_link() {
                    send(veth, request.ips().map(gateway_for).collect());
                }
                if request.mode == Mode::Routed {
                    send(attachment.uplink.clone(), request.ips().collect());
                }
            }
            rounds.sending.insert(owner);
        }
    }
}

/// Sends gratuitous ARP or neighbour advertisements on a separate thread, because the repeats take
/// a while and the caller holds the node's lock.
fn send(link: String, addresses: Vec<IpAddr>) {
    thread::spawn(move || {
        if let Err(reason) = neighbour::announce_now(&link, &addresses) {
            info!(link, %reason, "cannot announce the migrated virtual machine's address; other hosts will learn its new location within a minute");
        }
    });
}
