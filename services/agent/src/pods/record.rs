//! One attachment: its key, and all that the agent knows of it.

use std::net::IpAddr;

use berth_address::parse;
use berth_datapath::{Attachment as Link, Owner};
use berth_proto::v1::{
    AllocateRequest, AllocateResponse, AttachmentKey, NodeAllocation, PodIdentity,
};

use super::sandbox::Sandbox;

/// `fencing` on the wire, where the node silences static addresses.
pub const LEASE: &str = "lease";
/// `fencing` on the wire, where the cloud says who holds an address.
pub const CLOUD: &str = "cloud";

/// Names an attachment: one interface of one sandbox in one network.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The Kubernetes cluster.
    pub cluster: String,
    /// The CNI network.
    pub network: String,
    pub container_id: String,
    pub interface: String,
}

/// The parts of an attachment. Each can outlive the others.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Record {
    pub allocation: Option<Allocation>,
    /// The sandbox after the allocation has ended. It may have a closed fence, which another ADD must lift.
    pub former_sandbox: Option<Sandbox>,
    /// The data path's record. That of an exclusive ENI stays until the ENI is back on the node.
    pub link: Option<Link>,
}

/// The addresses that the ledger has bound to an attachment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Allocation {
    /// Of the bind; 0 = the servers have not said it yet.
    pub generation: u64,
    /// IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// The claim's name; empty = the addresses are not static.
    pub claim: String,
    /// From the ADD's answer, for the time until the stream has it. It is not stored.
    pub handover: u32,
    /// Whether the network has fencing "lease".
    pub lease: bool,
    pub pod: Option<PodIdentity>,
    /// The ENI that has the addresses; empty = none, or not known.
    pub eni: String,
    /// The network namespace, if `berth-cni` has named it.
    pub sandbox: Option<Sandbox>,
    /// A scan has found the addresses in the sandbox. Not set for a link of Berth's, which always gets them.
    pub was_set_up: bool,
    /// When the ADD was invoked, boot-time clock.
    pub invoked_at_ms: u64,
    /// The agent's own answer, while the ADD is in the outbox. The outbox stores it.
    pub offline_response: Option<AllocateResponse>,
}

/// Whether hosts on the node's link may have such an address. On a cloud's network the cloud prevents it.
pub fn is_on_link(fencing: &str) -> bool {
    !fencing.is_empty() && fencing != CLOUD
}

pub fn assigned(response: &AllocateResponse) -> Vec<IpAddr> {
    addresses(response.addresses.iter().map(|one| &one.address))
}

/// Parses what the servers or the agent's files say, and skips what is no address.
pub fn addresses<'a>(texts: impl IntoIterator<Item = &'a String>) -> Vec<IpAddr> {
    let read = texts.into_iter().map(|text| parse::address(text));
    read.filter_map(Result::ok).collect()
}

impl Key {
    /// Whether a DEL with this key may mean the other, whatever the network was called at the ADD. Without an interface it
    /// means all that the sandbox has.
    pub fn may_be(&self, other: &Self) -> bool {
        self.container_id == other.container_id
            && (self.interface.is_empty() || self.interface == other.interface)
    }

    /// The data path's name for the attachment.
    pub fn owner(&self) -> Owner {
        Owner {
            container_id: self.container_id.clone(),
            interface: self.interface.clone(),
        }
    }

    pub fn is_of(&self, owner: &Owner) -> bool {
        self.container_id == owner.container_id && self.interface == owner.interface
    }

    /// The data path does not know a link's cluster, so that comes from the known key that fits.
    pub fn of_link<'a>(link: &Link, mut known: impl Iterator<Item = &'a Self>) -> Self {
        let (owner, network) = (&link.request.owner, &link.request.network);
        let fitting = known.find(|key| key.is_of(owner) && key.network == *network);
        fitting.cloned().unwrap_or_else(|| Self {
            cluster: String::new(),
            network: network.clone(),
            container_id: owner.container_id.clone(),
            interface: owner.interface.clone(),
        })
    }

    #[cfg(test)]
    pub fn of_container(container: &str) -> Self {
        Self {
            cluster: "default".into(),
            network: "pods".into(),
            container_id: container.into(),
            interface: "eth0".into(),
        }
    }
}

impl From<&AttachmentKey> for Key {
    fn from(key: &AttachmentKey) -> Self {
        Self {
            cluster: key.cluster.clone(),
            network: key.network.clone(),
            container_id: key.container_id.clone(),
            interface: key.interface.clone(),
        }
    }
}

impl From<&Key> for AttachmentKey {
    fn from(key: &Key) -> Self {
        Self {
            cluster: key.cluster.clone(),
            network: key.network.clone(),
            container_id: key.container_id.clone(),
            interface: key.interface.clone(),
        }
    }
}

impl Record {
    /// The allocation's sandbox, or else the former one.
    pub fn sandbox(&self) -> Option<&Sandbox> {
        match &self.allocation {
            Some(allocation) => allocation.sandbox.as_ref(),
            None => self.former_sandbox.as_ref(),
        }
    }

    pub fn allocate(&mut self, allocation: Allocation) {
        self.allocation = Some(allocation);
        self.former_sandbox = None;
    }

    pub fn release(&mut self) {
        if let Some(allocation) = self.allocation.take() {
            self.former_sandbox = allocation.sandbox;
        }
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Allocation {
    pub fn new(response: &AllocateResponse, pod: Option<PodIdentity>, invoked_at_ms: u64) -> Self {
        let eni = response.addresses.first().map(|one| one.eni.clone());
        Self {
            generation: response.generation,
            addresses: assigned(response),
            claim: response.claim.clone(),
            handover: response.handover,
            lease: response.fencing == LEASE,
            pod,
            eni: eni.unwrap_or_default(),
            invoked_at_ms,
            ..Self::default()
        }
    }

    /// The same for an ADD that the agent answered by itself.
    pub fn offline(request: &AllocateRequest, response: &AllocateResponse) -> Self {
        Self {
            offline_response: Some(response.clone()),
            ..Self::new(response, request.pod.clone(), request.invoked_at_ms)
        }
    }

    /// Whether the node must silence it when its session ends.
    pub fn is_fenced(&self) -> bool {
        self.lease && !self.claim.is_empty()
    }

    pub fn has_one_of(&self, addresses: &[IpAddr]) -> bool {
        self.addresses.iter().any(|own| addresses.contains(own))
    }

    /// Whether its sandbox is certainly gone. Blocks.
    pub fn is_gone(&self) -> bool {
        let sandbox = self.sandbox.as_ref();
        sandbox.is_some_and(|sandbox| sandbox.is_gone(&self.addresses).unwrap_or(false))
    }
}

impl From<&NodeAllocation> for Allocation {
    fn from(listed: &NodeAllocation) -> Self {
        Self {
            generation: listed.generation,
            addresses: addresses(&listed.addresses),
            claim: listed.claim.clone(),
            lease: listed.fencing == LEASE,
            pod: listed.pod.clone(),
            invoked_at_ms: listed.invoked_at_ms,
            ..Self::default()
        }
    }
}
