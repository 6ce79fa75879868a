//! The agent's record of one attachment, which is one interface of one sandbox, and the key that
//! identifies it.

use std::net::IpAddr;

use berth_address::parse;
use berth_datapath::{Attachment as Link, Owner};
use berth_proto::v1::{
    AllocateRequest, AllocateResponse, AttachmentKey, Fencing, NodeAllocation, PodIdentity,
};

use super::sandbox::Sandbox;

/// Identifies an attachment: one interface of one sandbox in one CNI network.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The name of the Kubernetes cluster.
    pub cluster: String,
    /// The name of the CNI network.
    pub network: String,
    pub container_id: String,
    pub interface: String,
}

/// The agent's record of one attachment (one interface of one sandbox). The allocation, the sandbox
/// and the interface are all optional, because each can outlive the others.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Record {
    pub allocation: Option<Allocation>,
    /// The sandbox, kept after its allocation has ended. It may still contain nftables rules that
    /// block the old address. A later ADD in the same sandbox must remove those rules.
    pub former_sandbox: Option<Sandbox>,
    /// The record of the interface that Berth created. If the pod had a cloud network interface
    /// (ENI) to itself, this record is kept until that ENI is back in the host's namespace.
    pub link: Option<Link>,
}

/// The addresses that the servers have allocated to one interface of a sandbox.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Allocation {
    /// The number that the servers gave this allocation, which is higher for a later one. It is 0
    /// until they have assigned one.
    pub generation: u64,
    /// The allocated addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// The name of the claim, the reservation that makes these addresses static. Empty if they are
    /// not static.
    pub claim: String,
    /// A counter that grows each time a static address moves to a new pod, as given in the response
    /// to the ADD. It is needed only until a route update brings the same number, so it is not
    /// saved to disk.
    pub handover: u32,
    /// True if the address's vSwitch (subnet) uses the fencing mode "lease". In that mode, the node
    /// blocks a static address when its session is not renewed.
    pub lease: bool,
    pub pod: Option<PodIdentity>,
    /// The ID of the ENI that carries the addresses. Empty if there is none, or if it is unknown.
    pub eni: String,
    /// The pod's network namespace, if `berth-cni` passed its path.
    pub sandbox: Option<Sandbox>,
    /// True once a scan has found the addresses configured in the sandbox. Not set for interfaces
    /// that Berth creates, because those always get their addresses.
    pub was_set_up: bool,
    /// The time at which the ADD started, in ms since boot.
    pub invoked_at_ms: u64,
    /// The response to the ADD, if the agent served it without the servers. It is kept until the
    /// ADD has been reported to them. On disk, it is saved in the queue of requests for the
    /// servers, not with this record.
    pub offline_response: Option<AllocateResponse>,
}

/// Returns true if, with this fencing mode, another host on the node's link could be using the same
/// address. A cloud network prevents that.
pub fn is_on_link(fencing: Fencing) -> bool {
    !matches!(fencing, Fencing::Cloud | Fencing::Unknown)
}

pub fn assigned(response: &AllocateResponse) -> Vec<IpAddr> {
    addresses(response.addresses.iter().map(|assigned| &assigned.address))
}

/// Parses addresses from a server's response or a state file, and skips any that are invalid.
pub fn addresses<'a>(texts: impl IntoIterator<Item = &'a String>) -> Vec<IpAddr> {
    let read = texts.into_iter().map(|text| parse::address(text));
    read.filter_map(Result::ok).collect()
}

impl Key {
    /// Returns true if a DEL with this key may refer to the attachment `other`. The network's name
    /// is ignored, because it may have changed since the ADD. An empty interface name matches all
    /// of the sandbox's interfaces.
    pub fn may_refer_to(&self, other: &Self) -> bool {
        self.container_id == other.container_id
            && (self.interface.is_empty() || self.interface == other.interface)
    }

    /// Returns the data path's identifier for this attachment, which has only the container ID and
    /// the interface name.
    pub fn owner(&self) -> Owner {
        Owner {
            container_id: self.container_id.clone(),
            interface: self.interface.clone(),
        }
    }

    pub fn is_of(&self, owner: &Owner) -> bool {
        self.container_id == owner.container_id && self.interface == owner.interface
    }

    /// Builds the key under which to store the record of a pod's interface. That record lacks the
    /// cluster's name. So we reuse a matching key from `known` if there is one, and otherwise leave
    /// the name empty.
    pub fn of_link<'a>(link: &Link, mut known: impl Iterator<Item = &'a Self>) -> Self {
        let owner = &link.request.owner;
        let network = &link.request.network;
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
    /// Returns the attachment's sandbox, even if its allocation has ended.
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
        let eni = response
            .addresses
            .first()
            .map(|assigned| assigned.eni.clone());
        Self {
            generation: response.generation,
            addresses: assigned(response),
            claim: response.claim.clone(),
            handover: response.handover,
            lease: response.fencing() == Fencing::Lease,
            pod,
            eni: eni.unwrap_or_default(),
            invoked_at_ms,
            ..Self::default()
        }
    }

    /// Creates the allocation for an ADD that the agent served without the servers.
    pub fn offline(request: &AllocateRequest, response: &AllocateResponse) -> Self {
        Self {
            offline_response: Some(response.clone()),
            ..Self::new(response, request.pod.clone(), request.invoked_at_ms)
        }
    }

    /// Returns true if the address is static and uses a lease, so that the node must block it when
    /// its session ends.
    pub fn is_fenced(&self) -> bool {
        self.lease && !self.claim.is_empty()
    }

    pub fn has_one_of(&self, addresses: &[IpAddr]) -> bool {
        self.addresses.iter().any(|own| addresses.contains(own))
    }

    /// Returns true if the allocation's sandbox is certainly gone. Blocks the thread.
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
            lease: listed.fencing() == Fencing::Lease,
            pod: listed.pod.clone(),
            invoked_at_ms: listed.invoked_at_ms,
            ..Self::default()
        }
    }
}
