//! Claim names. A claim's name determines which pods may use its static addresses.

use super::{
    AttachmentKey, ClaimId, ClaimKey, ClusterName, Error, InterfaceName, Namespace, PodIdentity,
    PodName, Revision, TemplateName,
};
use crate::event::Writer;
use crate::legacy;
use crate::stored::{self, Input, Message, Output, stored};
use crate::version::ClusterVersion;
use std::fmt;
use std::net::IpAddr;

/// The name of a claim, which determines the pods that may use its addresses. It is written as
/// "cluster/namespace/identity".
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClaimName {
    /// The Kubernetes cluster that the claim belongs to.
    pub cluster: ClusterName,
    /// The claim's namespace. Pods of other namespaces never get the claim's addresses.
    pub namespace: Namespace,
    pub identity: ClaimIdentity,
}

/// The last part of a claim's name. It determines which pods of the namespace may use the claim's
/// addresses. Except for an egress claim, only one pod uses them at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ClaimIdentity {
    /// The claim belongs to the pod with this name, and stays with that name when the pod is
    /// re-created. It is written as "db-0".
    Pod(PodName),
    /// The claim belongs to a secondary interface of a pod, and is written as "db-0@net1".
    ///
    /// This rare variant is boxed to keep the enum small. The size matters because the ledger's
    /// error type contains a claim name.
    Interface(Box<PodInterface>),
    /// The claim is one of the numbered claims (slots) that a claim template creates for a
    /// workload. Any pod of that workload may use it. It is written as "web#2".
    Slot {
        template: TemplateName,
        /// The slot's number, starting at 0.
        number: u32,
    },
    /// Any pod that requests this key may use the claim. It is written as "key=vip".
    Key(ClaimKey),
    /// The claim belongs to an interface of a virtual machine, regardless of the names of the VM's
    /// pods. It is written as "vm=db" or "vm=db@net1".
    Vm(Box<VmInterface>),
    /// The claim belongs to a Kubernetes IPAMClaim object, and any authorized pod that references
    /// the object may use it. It is written as "ipamclaim=db.blue". The object's name is stored as
    /// a `PodName`, because both have the same format.
    IpamClaim(PodName),
    /// An egress claim, written as "egress=partner". No single pod gets its addresses. Instead, the
    /// selected pods share them as the source addresses of outgoing connections.
    Egress(PodName),
}

/// Identifies a network interface of a virtual machine, regardless of which pod currently runs the
/// VM.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VmInterface {
    /// The virtual machine's name.
    pub vm: PodName,
    /// The interface's name inside the pod.
    pub interface: InterfaceName,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PodInterface {
    /// The pod that has the interface.
    pub pod: PodName,
    /// The interface's name inside the pod.
    pub interface: InterfaceName,
}

stored! {
    /// A claim template's name. Written "cluster/namespace/name".
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub struct ClaimTemplateName {
        /// The Kubernetes cluster that the template belongs to.
        pub cluster: ClusterName = 1,
        /// The namespace of the workload and its pods.
        pub namespace: Namespace = 2,
        /// The template's name, which is unique within the namespace.
        pub name: TemplateName = 3,
    }
}

/// The separator before a slot number, as in "web#2". Pod names cannot contain this or the other
/// separators below, so a claim name can be parsed in only one way.
const SLOT: char = '#';
const AT: char = '@';
/// The name that every container runtime gives to a pod's primary interface.
const CLUSTER_INTERFACE: &str = "eth0";
const KEY: &str = "key=";
const ADDRESS: &str = "address-";
const VM: &str = "vm=";
const IPAM_CLAIM: &str = "ipamclaim=";
const EGRESS: &str = "egress=";
/// The number of low bits of a claim ID that store the revision at which the claim was created.
///
/// Revisions always fit. The largest ones occur after a recovery, which raises the revision to
/// about the number of microseconds since 1970.
const REVISION_BITS: u32 = 56;

// === impl ClaimName ===

impl ClaimName {
    /// Returns true if both names are in the same namespace of the same cluster.
    pub fn is_in_namespace_of(&self, other: &Self) -> bool {
        self.cluster == other.cluster && self.namespace == other.namespace
    }

    pub fn of_pod(cluster: ClusterName, namespace: Namespace, pod: PodName) -> Self {
        Self {
            cluster,
            namespace,
            identity: ClaimIdentity::Pod(pod),
        }
    }

    /// Returns the name of the claim that belongs to this pod interface.
    pub fn of_sandbox(key: &AttachmentKey, pod: &PodIdentity, version: ClusterVersion) -> Self {
        let identity = if key.is_of_cluster_network() || legacy::has_one_claim_per_pod(version) {
            ClaimIdentity::Pod(pod.name.clone())
        } else {
            ClaimIdentity::of_interface(pod.name.clone(), key.interface.clone())
        };
        Self {
            cluster: key.cluster.clone(),
            namespace: pod.namespace.clone(),
            identity,
        }
    }

    /// Returns the pod that the claim belongs to, or `None` if the claim is not tied to one pod
    /// name.
    pub fn pod(&self) -> Option<&PodName> {
        match &self.identity {
            ClaimIdentity::Pod(pod) => Some(pod),
            ClaimIdentity::Interface(of) => Some(&of.pod),
            ClaimIdentity::Slot { .. }
            | ClaimIdentity::Key(_)
            | ClaimIdentity::Vm(_)
            | ClaimIdentity::IpamClaim(_)
            | ClaimIdentity::Egress(_) => None,
        }
    }

    /// Returns true if this is an egress claim, whose addresses several pods share for outgoing
    /// connections.
    pub fn is_egress(&self) -> bool {
        matches!(self.identity, ClaimIdentity::Egress(_))
    }

    /// Returns true if the claim belongs to a virtual machine or an IPAMClaim, and so follows the
    /// lifetime of that Kubernetes object.
    pub fn has_owner(&self) -> bool {
        matches!(
            self.identity,
            ClaimIdentity::Vm(_) | ClaimIdentity::IpamClaim(_)
        )
    }

    /// Returns true if the claim's name allows this pod interface to use the claim. Claims of a
    /// template or with a key have further conditions, which the caller must check against
    /// Kubernetes.
    ///
    /// A claim that is named after just a pod is valid for any interface of that pod, because
    /// another plugin may provide `eth0`.
    ///
    /// A claim like "db-0@net1" is valid for any secondary interface of the pod. So the claim still
    /// applies if its network gets a different interface name.
    pub fn admits(&self, key: &AttachmentKey, pod: &PodIdentity, version: ClusterVersion) -> bool {
        let may_follow =
            !key.is_of_cluster_network() && !legacy::ties_claims_to_interface_names(version);
        if matches!(&self.identity, ClaimIdentity::Interface(of) if of.interface != key.interface && !may_follow)
        {
            return false;
        }
        if matches!(&self.identity, ClaimIdentity::Vm(of) if of.interface != key.interface) {
            return false;
        }
        !self.is_egress()
            && self.cluster == key.cluster
            && self.namespace == pod.namespace
            && self.pod().is_none_or(|name| *name == pod.name)
    }

    /// Returns the name of the claim template that created this claim, or `None` if the claim does
    /// not come from a template.
    pub fn template(&self) -> Option<ClaimTemplateName> {
        match &self.identity {
            ClaimIdentity::Slot { template, .. } => Some(ClaimTemplateName {
                cluster: self.cluster.clone(),
                namespace: self.namespace.clone(),
                name: template.clone(),
            }),
            _ => None,
        }
    }
}

impl fmt::Display for ClaimName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.cluster, self.namespace, self.identity)
    }
}

/// The encoding has no tag for the kind of claim. The reader infers the kind from the fields that
/// are present.
impl Message for ClaimName {
    const WHAT: &'static str = "claim name";

    fn write_fields(&self, to: &mut Output) {
        to.field(1, &self.cluster);
        to.field(2, &self.namespace);
        match &self.identity {
            ClaimIdentity::Pod(pod) => to.field(3, pod),
            ClaimIdentity::Interface(of) => {
                to.field(3, &of.pod);
                to.field(23, &of.interface);
            }
            ClaimIdentity::Slot { template, number } => {
                to.field(20, template);
                to.field(21, number);
            }
            ClaimIdentity::Key(key) => to.field(22, key),
            ClaimIdentity::Vm(of) => {
                to.field(3, &of.vm);
                to.field(220, &of.interface);
            }
            ClaimIdentity::IpamClaim(name) => to.field(221, name),
            ClaimIdentity::Egress(name) => to.field(222, name),
        }
    }

    fn read_fields(from: &mut Input<'_>) -> Result<Self, stored::Error> {
        let cluster = from.field(1)?;
        let namespace = from.field(2)?;
        let pod = from.field(3)?;
        let template = from.field(20)?;
        let number = from.field(21)?;
        let key = from.field(22)?;
        let identity = match (
            template,
            key,
            from.field(23)?,
            from.field(220)?,
            from.field(221)?,
            from.field(222)?,
        ) {
            (None, None, None, None, None, None) => ClaimIdentity::Pod(pod),
            (None, None, Some(interface), None, None, None) => {
                ClaimIdentity::of_interface(pod, interface)
            }
            (Some(template), None, None, None, None, None) => {
                ClaimIdentity::Slot { template, number }
            }
            (None, Some(key), None, None, None, None) => ClaimIdentity::Key(key),
            (None, None, None, Some(interface), None, None) => ClaimIdentity::of_vm(pod, interface),
            (None, None, None, None, Some(name), None) => ClaimIdentity::IpamClaim(name),
            (None, None, None, None, None, Some(name)) => ClaimIdentity::Egress(name),
            _ => return Err(stored::Error::Malformed { what: Self::WHAT }),
        };
        Ok(Self {
            cluster,
            namespace,
            identity,
        })
    }

    /// Writes the bytes to hash. A plain pod claim has no marker, so that its hash stays the same
    /// as in the first release.
    fn hash_fields(&self, to: &mut Writer<'_>) {
        to.put(&self.cluster);
        to.put(&self.namespace);
        match &self.identity {
            ClaimIdentity::Pod(pod) => to.put(pod),
            ClaimIdentity::Slot { template, number } => {
                to.no_text(1);
                to.put(template);
                to.put(number);
            }
            ClaimIdentity::Key(key) => {
                to.no_text(2);
                to.put(key);
            }
            ClaimIdentity::Interface(of) => {
                to.no_text(3);
                to.put(&of.pod);
                to.put(&of.interface);
            }
            ClaimIdentity::Vm(of) => {
                to.no_text(220);
                to.put(&of.vm);
                to.put(&of.interface);
            }
            ClaimIdentity::IpamClaim(name) => {
                to.no_text(221);
                to.put(name);
            }
            ClaimIdentity::Egress(name) => {
                to.no_text(222);
                to.put(name);
            }
        }
    }
}

// === impl AttachmentKey ===

impl AttachmentKey {
    /// Returns true if this is the pod's primary interface (`eth0`) rather than a secondary
    /// interface.
    pub fn is_of_cluster_network(&self) -> bool {
        self.interface.as_str() == CLUSTER_INTERFACE
    }
}

// === impl ClaimIdentity ===

impl ClaimIdentity {
    /// Creates the identity of the claim for a pod's secondary interface.
    pub fn of_interface(pod: PodName, interface: InterfaceName) -> Self {
        Self::Interface(Box::new(PodInterface { pod, interface }))
    }

    /// Creates the identity of the claim for a virtual machine's interface.
    pub fn of_vm(vm: PodName, interface: InterfaceName) -> Self {
        Self::Vm(Box::new(VmInterface { vm, interface }))
    }

    /// Parses an identity in one of these forms: "db-0", "db-0@net1", "web#2", "key=vip", "vm=db",
    /// "ipamclaim=db.blue" or "egress=partner".
    pub fn parse(text: &str) -> Result<Self, Error> {
        if let Some(rest) = text.strip_prefix(VM) {
            let (vm, interface) = rest.split_once(AT).unwrap_or((rest, CLUSTER_INTERFACE));
            return Ok(Self::of_vm(
                object_name(vm)?,
                InterfaceName::new(interface)?,
            ));
        }
        if let Some(name) = text.strip_prefix(IPAM_CLAIM) {
            return object_name(name).map(Self::IpamClaim);
        }
        if let Some(name) = text.strip_prefix(EGRESS) {
            return object_name(name).map(Self::Egress);
        }
        if let Some(key) = text.strip_prefix(KEY) {
            return ClaimKey::new(key).map(Self::Key);
        }
        // Check for an interface before checking for a slot, because an interface name may contain
        // '#'.
        if let Some((pod, interface)) = text.split_once(AT) {
            return Self::parse_interface(pod, interface);
        }
        let Some((template, number)) = text.rsplit_once(SLOT) else {
            return PodName::new(text).map(Self::Pod);
        };
        let number = number.parse().map_err(|_| Error {
            what: "slot",
            reason: format!("{number:?} is not a number; write it like {template}{SLOT}2"),
        })?;
        let template = TemplateName::new(template)?;
        Ok(Self::Slot { template, number })
    }

    /// Parses the two parts of "pod@interface". Rejects "db-0@eth0", because an ADD for `eth0`
    /// looks up the claim "db-0" instead. The address of such a claim would never be used.
    fn parse_interface(pod: &str, interface: &str) -> Result<Self, Error> {
        let interface = InterfaceName::new(interface)?;
        let reason = match (pod, interface.as_str()) {
            ("", _) => "is empty: write it before the interface, as in db-0@net1".into(),
            (_, CLUSTER_INTERFACE) => format!(
                "must not be followed by @{interface}, which is the default interface; write just {pod}"
            ),
            _ => {
                return Ok(Self::of_interface(PodName::new(pod)?, interface));
            }
        };
        Err(Error {
            what: "pod",
            reason,
        })
    }
}

fn object_name(text: &str) -> Result<PodName, Error> {
    match text {
        "" => Err(Error {
            what: "name",
            reason: "is empty: write the name after \"=\", as in vm=db".into(),
        }),
        _ => PodName::new(text),
    }
}

impl fmt::Display for ClaimIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pod(pod) => pod.fmt(f),
            Self::Interface(of) => write!(f, "{}{AT}{}", of.pod, of.interface),
            Self::Slot { template, number } => write!(f, "{template}{SLOT}{number}"),
            Self::Key(key) => write!(f, "{KEY}{key}"),
            Self::Vm(of) if of.interface.as_str() == CLUSTER_INTERFACE => {
                write!(f, "{VM}{}", of.vm)
            }
            Self::Vm(of) => write!(f, "{VM}{}{AT}{}", of.vm, of.interface),
            Self::IpamClaim(name) => write!(f, "{IPAM_CLAIM}{name}"),
            Self::Egress(name) => write!(f, "{EGRESS}{name}"),
        }
    }
}

impl ClaimKey {
    /// Returns the claim key for a pod that requests a specific address in an annotation. For
    /// example, 10.0.0.5 gives "address-10.0.0.5".
    pub fn of_address(address: IpAddr) -> Result<Self, Error> {
        Self::new(&format!("{ADDRESS}{address}").replace(':', "-"))
    }

    /// Returns the address that the key encodes, if the key was created by [`Self::of_address`].
    pub fn address(&self) -> Option<IpAddr> {
        let text = self.as_str().strip_prefix(ADDRESS)?;
        text.replace('-', ":").parse().ok()
    }
}

// === impl ClaimTemplateName ===

impl ClaimTemplateName {
    /// Returns the name of the claim for the template's slot with this number.
    pub fn slot(&self, number: u32) -> ClaimName {
        let template = self.name.clone();
        ClaimName {
            cluster: self.cluster.clone(),
            namespace: self.namespace.clone(),
            identity: ClaimIdentity::Slot { template, number },
        }
    }
}

impl fmt::Display for ClaimTemplateName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.cluster, self.namespace, self.name)
    }
}

// === impl ClaimId ===

impl ClaimId {
    /// Builds a claim ID from the revision that creates the claim and the claim's index within that
    /// command. For index 0, the ID equals the revision.
    pub fn of(revision: Revision, index: u8) -> Self {
        Self(revision.0 | u64::from(index) << REVISION_BITS)
    }

    /// Returns the ledger revision that created the claim.
    pub fn revision(self) -> Revision {
        Revision(self.0 & ((1 << REVISION_BITS) - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: each identity is written as a text of its own, and read back as the same one; what is none says why.
    #[test]
    fn identities_are_written_and_read() {
        let slot = ClaimIdentity::Slot {
            template: TemplateName::new("web.v2").expect("a name"),
            number: 12,
        };
        for (text, identity) in [
            (
                "db-0",
                ClaimIdentity::Pod(PodName::new("db-0").expect("a name")),
            ),
            (
                "db-0@net#1",
                ClaimIdentity::of_interface(
                    PodName::new("db-0").expect("a name"),
                    InterfaceName::new("net#1").expect("a name"),
                ),
            ),
            ("web.v2#12", slot),
            (
                "key=vip",
                ClaimIdentity::Key(ClaimKey::new("vip").expect("a name")),
            ),
        ] {
            assert_eq!(ClaimIdentity::parse(text).as_ref(), Ok(&identity));
            assert_eq!(identity.to_string(), text);
        }
        for text in ["vm=db", "vm=db@net1", "ipamclaim=db.blue", "egress=partner"] {
            assert_eq!(ClaimIdentity::parse(text).expect(text).to_string(), text);
        }
        for (text, reason) in [
            ("web#x", "not a number"),
            ("key=", "is empty"),
            ("vm=", "is empty"),
            ("a=b", "'='"),
            ("@net1", "is empty"),
            ("db-0@", "is empty"),
            ("db-0@eth0", "write just db-0"),
        ] {
            let said = ClaimIdentity::parse(text).expect_err(text).to_string();
            assert!(said.contains(reason), "{said}");
        }
    }

    /// Promise: claims of one command have ids of their own, and each tells its revision.
    #[test]
    fn ids_of_one_command_differ() {
        let revision = Revision(1 << 50);
        let ids: std::collections::BTreeSet<_> = (0..=u8::MAX)
            .map(|place| ClaimId::of(revision, place))
            .collect();
        assert_eq!(ids.len(), 256);
        assert!(ids.iter().all(|id| id.revision() == revision));
        assert_eq!(ClaimId::of(revision, 0), ClaimId(revision.0));
    }
}
