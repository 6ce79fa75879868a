//! Builds the list of running pods that a node reports to a restored cluster. This module does no
//! I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;

use berth_datapath::{PodLink, Request};
use berth_proto::v1::{AttachmentKey, LiveSandbox, PodIdentity};

use crate::pods::attachments::Attachments;
use crate::pods::record::{Allocation, Key};

/// The generation number to report for a sandbox that still has its interface, although the servers
/// had stopped listing its allocation. See recovery.proto.
const OLDEST: u64 = 1;
/// The generation to report if the agent served the ADD by itself, or has lost the sandbox's
/// record.
const NEWEST: u64 = u64::MAX;

/// What the agent found by inspecting the node, in addition to its own records.
#[derive(Debug, Default)]
pub struct Survey {
    /// The recorded attachments whose sandboxes no longer exist.
    pub gone: BTreeSet<Key>,
    /// The attachments of pods that are the target of a live migration, while the VM is still on
    /// its old node.
    pub standbys: BTreeSet<Key>,
    /// The pod veths that Berth created, as found in the kernel.
    pub links: Vec<PodLink>,
    /// The addresses in the node's containers that have no recorded allocation. `None` if the agent
    /// cannot see the namespaces.
    pub addresses: Option<BTreeSet<IpAddr>>,
}

impl Survey {
    /// Builds the list of running sandboxes from the agent's records and from this survey.
    /// Addresses without a record are all included, because only the servers can tell which of them
    /// belong to Berth.
    pub fn report(&self, attachments: &Attachments) -> Vec<LiveSandbox> {
        let mut live = self.recorded(attachments);
        let is_lost = |link: &&PodLink| {
            !link.addresses.is_empty()
                && !attachments
                    .records()
                    .keys()
                    .any(|key| key.is_of(&link.owner))
        };
        live.extend(self.links.iter().filter(is_lost).map(from_alias));
        let named: BTreeSet<&String> = live.iter().flat_map(|sandbox| &sandbox.addresses).collect();
        let others = self
            .addresses
            .iter()
            .flatten()
            .filter(|address| is_routable(address));
        let addresses: Vec<String> = others
            .map(IpAddr::to_string)
            .filter(|address| !named.contains(address))
            .collect();
        #[cfg(feature = "planted")]
        if crate::planted::SILENT_BESIDE_FOREIGN.get() && !addresses.is_empty() {
            // This is the deliberate bug: report a single empty entry instead of the pods. The
            // servers treat that as if an administrator had confirmed the node.
            return vec![LiveSandbox::default()];
        }
        if !addresses.is_empty() || self.addresses.is_none() && !attachments.is_exhaustive() {
            live.push(LiveSandbox {
                addresses,
                ..LiveSandbox::default()
            });
        }
        live
    }

    fn recorded(&self, attachments: &Attachments) -> Vec<LiveSandbox> {
        let records = attachments
            .records()
            .iter()
            .filter(|(key, _)| !self.gone.contains(key));
        let described = records.filter_map(|(key, record)| {
            let link = record
                .link
                .as_ref()
                .filter(|link| link.ended_at_ms.is_none());
            let link = link.map(|link| from_link(&link.request));
            let known = match &record.allocation {
                Some(allocation) => from_allocation(allocation, link.unwrap_or_default()),
                None => link?,
            };
            Some(LiveSandbox {
                attachment: Some(AttachmentKey::from(key)),
                standby: self.standbys.contains(key),
                ..known
            })
        });
        described
            .filter(|sandbox| !sandbox.addresses.is_empty())
            .collect()
    }
}

fn from_allocation(allocation: &Allocation, link: LiveSandbox) -> LiveSandbox {
    LiveSandbox {
        pod: allocation.pod.clone(),
        invoked_at_ms: allocation.invoked_at_ms,
        eni: if allocation.eni.is_empty() {
            link.eni
        } else {
            allocation.eni.clone()
        },
        addresses: allocation.addresses.iter().map(IpAddr::to_string).collect(),
        generation: match allocation.generation {
            0 => NEWEST,
            known => known,
        },
        claim: allocation.claim.clone(),
        ..link
    }
}

/// Describes a sandbox from the record of its interface, which may be the only record left. That
/// happens if the servers ran with empty data before they were restored. Their empty list then
/// replaced the agent's list of allocations.
fn from_link(link: &Request) -> LiveSandbox {
    LiveSandbox {
        pod: pod(&link.pod, &link.pod_uid),
        invoked_at_ms: link.invoked_at_ms,
        eni: link.eni.clone(),
        addresses: link.ips().map(|address| address.to_string()).collect(),
        subnets: link
            .addresses
            .iter()
            .map(|assigned| assigned.address.trunc().to_string())
            .collect(),
        generation: OLDEST,
        ..LiveSandbox::default()
    }
}

fn from_alias(link: &PodLink) -> LiveSandbox {
    LiveSandbox {
        attachment: Some(AttachmentKey {
            cluster: String::new(),
            network: link.network.clone(),
            container_id: link.owner.container_id.clone(),
            interface: link.owner.interface.clone(),
        }),
        pod: pod(&link.pod, &link.pod_uid),
        eni: link.eni.clone(),
        addresses: link.addresses.iter().map(IpAddr::to_string).collect(),
        invoked_at_ms: link.invoked_at_ms,
        generation: NEWEST,
        ..LiveSandbox::default()
    }
}

fn pod(name: &str, uid: &str) -> Option<PodIdentity> {
    let (namespace, name) = name.split_once('/')?;
    Some(PodIdentity {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        uid: uid.to_owned(),
    })
}

fn is_routable(address: &IpAddr) -> bool {
    !address.is_loopback()
        && !matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}
