//! Every identifier, each its own type, so that one cannot be given where another is meant.

mod claim;
mod load_test;
mod shared;
mod text;

pub use claim::{ClaimIdentity, ClaimName, ClaimTemplateName, PodInterface, VmInterface};

use crate::event::Writer;
use crate::stored::{self, Output, Raw, Value, stored};
use shared::Shared;
use std::fmt;
use std::sync::LazyLock;
use text::Text;

/// A name beyond its limit or with a character it may not have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} {reason}")]
pub struct Error {
    /// Which identifier: "container id".
    pub what: &'static str,
    pub reason: String,
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
        crate::stored::newtype!($name(u64));
    };
}

number!(
    /// Counts the mutating commands that took effect; gap-free from 1. 0 = before the first.
    Revision
);
number!(
    /// One bind of one attachment: the revision of that bind, so it is never reused.
    Generation
);
number!(
    /// A node as the ledger knows it: the revision that registered it. A re-created node is another.
    NodeId
);
number!(
    /// A vSwitch: the revision that created it.
    VSwitchId
);
number!(
    /// A claim: see [`ClaimId::of`].
    ClaimId
);
number!(
    /// A replica of the cluster; random, never reused.
    MemberId
);
number!(
    /// A pool of nodes: the revision that made it.
    NodePoolId
);
number!(
    /// A PodNetworking: the revision that made it.
    PodNetworkingId
);
number!(
    /// An ENI of ours: the revision that planned it. The cloud's own name for it is its [`EniId`], known once it is made.
    EniNumber
);
number!(
    /// A job of cloud calls: see [`JobId::of`].
    JobId
);

number!(
    /// A session of a node's agent: the revision that opened it, so a later one is greater.
    SessionEpoch
);

/// A host on a node's link, as frames name it. What a cloud writes is a [`MacAddress`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EthernetAddress(pub [u8; 6]);

/// Jobs that one command may begin: more than any instance type has ENIs.
const JOBS_PER_COMMAND: u64 = 64;

// === impl JobId ===

impl JobId {
    /// Of the revision that began it, and its place in that command. Revisions stay far below what would not fit: they jump by
    /// microseconds at most.
    pub fn of(revision: Revision, place: u8) -> Self {
        let place = u64::from(place) % JOBS_PER_COMMAND;
        Self(
            revision
                .0
                .saturating_mul(JOBS_PER_COMMAND)
                .saturating_add(place),
        )
    }
}

// === impl EthernetAddress ===

/// "02:00:00:00:00:07"
impl fmt::Display for EthernetAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, last] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{last:02x}")
    }
}

impl std::str::FromStr for EthernetAddress {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let bytes = text.split(':').map(|byte| match byte.len() {
            2 => u8::from_str_radix(byte, 16).ok(),
            _ => None,
        });
        let bytes: Option<Vec<u8>> = bytes.collect();
        let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or_else(|| Error {
            what: "Ethernet address",
            reason: format!("{text:?} is not valid; write it like 02:00:00:00:00:07"),
        })
    }
}

// After the limit: how it is kept. What is usual stands in place: a container id of 64 digits, a uuid of 36. What a million
// allocations repeat is shared.
macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $what:literal, $limit:literal, $text:ty, $allowed:expr, $empty:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name($text);
        /// Like a string, so that no message that quotes a name shows its type.
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }
        impl $name {
            /// Its limit in bytes.
            pub const LIMIT: usize = $limit;
            /// Checks length and characters.
            pub fn new(text: &str) -> Result<Self, Error> {
                Self::usual(text.as_bytes()).map_or_else(|| Self::checked(text), Ok)
            }

            /// A valid name in ASCII that needs no new memory. It uses a table, because branches on an id's random digits are slow.
            fn usual(bytes: &[u8]) -> Option<Self> {
                static ALLOWED: LazyLock<[bool; 256]> = LazyLock::new(|| $allowed.ascii());
                let allowed = &*ALLOWED;
                let fits = (1..=$limit).contains(&bytes.len()) && bytes.iter().all(|byte| allowed[usize::from(*byte)]);
                fits.then_some(bytes).and_then(<$text>::without_allocating).map(Self)
            }

            fn checked(text: &str) -> Result<Self, Error> {
                let refuse = |reason: String| Error { what: $what, reason };
                if text.is_empty() && !$empty {
                    return Err(refuse("is empty".into()));
                }
                if text.len() > $limit {
                    return Err(refuse(format!("has {} bytes, but at most {} bytes are allowed", text.len(), Self::LIMIT)));
                }
                let allowed: Characters = $allowed;
                match text.chars().find(|c| !(allowed.contain)(*c)) {
                    Some(c) => Err(refuse(format!("has the invalid character {c:?}; allowed are {}", allowed.words))),
                    None => Ok(Self(<$text>::new(text))),
                }
            }
            /// The text.
            pub fn as_str(&self) -> &str {
                self.0.as_str()
            }
            /// The text's bytes, without looking at its characters.
            pub fn as_bytes(&self) -> &[u8] {
                self.0.as_bytes()
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
        impl Value for $name {
            fn write_value(&self, to: &mut Output) {
                to.bytes(self.as_bytes());
            }
            fn read_value(raw: Raw<'_>) -> Result<Self, stored::Error> {
                Self::usual(raw.bytes()?).map_or_else(|| Ok(Self::checked(raw.text()?)?), Ok)
            }
            fn hash_value(&self, to: &mut Writer<'_>) {
                to.text(self.as_bytes());
            }
            fn is_left_out(&self) -> bool {
                self.as_bytes().is_empty()
            }
            fn left_out() -> Result<Self, stored::Error> {
                Ok(Self::new("")?)
            }
        }
    };
}

/// What an identifier may consist of.
struct Characters {
    contain: fn(char) -> bool,
    /// For whoever used another.
    words: &'static str,
}

impl Characters {
    /// Whether each byte is an allowed character by itself.
    fn ascii(&self) -> [bool; 256] {
        std::array::from_fn(|byte| byte < 128 && (self.contain)(char::from(byte as u8)))
    }
}

const PLAIN: Characters = Characters {
    contain: |c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'),
    words: "a-z A-Z 0-9 - _ .",
};
const LABEL: Characters = Characters {
    contain: |c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '/'),
    words: "a-z A-Z 0-9 - _ . /",
};
const INTERFACE: Characters = Characters {
    contain: |c| c.is_ascii_graphic() && !matches!(c, '/' | ':'),
    words: "printable ASCII characters except space, slash and colon",
};
const GRAPHIC: Characters = Characters {
    contain: |c| c.is_ascii_graphic(),
    words: "printable ASCII characters except space",
};
const HARDWARE: Characters = Characters {
    contain: |c| c.is_ascii_hexdigit() || c == ':',
    words: "0-9 a-f A-F :",
};
const HEXADECIMAL: Characters = Characters {
    contain: |c| matches!(c, '0'..='9' | 'A'..='F'),
    words: "0-9 A-F",
};
const WORDS: Characters = Characters {
    contain: |c| !c.is_control(),
    words: "all characters except control characters",
};

name!(
    /// A Kubernetes cluster's name.
    ClusterName, "cluster", 63, Shared, PLAIN, false
);
name!(
    /// A CNI network's name (CNI spec 1.1 §1: alphanumeric, then `_ . -`).
    NetworkName, "network", 63, Shared, PLAIN, false
);
name!(
    /// CNI_CONTAINERID: the sandbox.
    ContainerId, "container id", 128, Text<70>, PLAIN, false
);
name!(
    /// CNI_IFNAME: no slash, colon or white space.
    InterfaceName, "interface", 15, Shared, INTERFACE, false
);
name!(
    /// A Kubernetes namespace; empty where the runtime names none.
    Namespace, "namespace", 63, Shared, PLAIN, true
);
name!(
    /// A pod's name; empty where the runtime names none.
    PodName, "pod name", 253, Text<22>, PLAIN, true
);
name!(
    /// What makes pods, by its kind and name: "Deployment/web". Empty in a claim template that selects by labels alone.
    WorkloadName, "workload", 317, Text<30>, LABEL, true
);
name!(
    /// A pod's owners, the topmost first: "Deployment/web", or "CronJob/export,Job/export-29451720".
    Owners, "owners", 635, Shared, GRAPHIC, false
);
name!(
    /// A claim template's name within its namespace.
    TemplateName, "claim template", 253, Text<22>, PLAIN, false
);
name!(
    /// What pods ask for a free claim by.
    ClaimKey, "claim key", 63, Text<22>, PLAIN, false
);
name!(
    /// A pod's uid; empty where the runtime names none.
    PodUid, "pod uid", 64, Text<38>, PLAIN, true
);
name!(
    /// A node's name: an attribute, never its identity.
    NodeName, "node name", 253, Text<30>, PLAIN, false
);
name!(
    /// An instance id, else a machine id: what makes a node this node.
    NodeIdentity, "node identity", 128, Text<30>, GRAPHIC, false
);
name!(
    /// The uid of a Node object in Kubernetes. A Node that is deleted and created again has another one.
    NodeUid, "node uid", 64, Text<38>, PLAIN, false
);
name!(
    /// A zone; empty where there are none.
    Zone, "zone", 63, Text<22>, PLAIN, true
);
name!(VSwitchName, "vswitch name", 63, Text<30>, PLAIN, false);
name!(
    /// A vSwitch, as the cloud names it.
    CloudVSwitchId, "cloud vswitch", 64, Text<30>, PLAIN, false
);
name!(
    /// A cloud's instance type; empty where there is none.
    InstanceType, "instance type", 63, Text<22>, PLAIN, true
);
name!(
    /// A pool of nodes that are alike.
    NodePoolName, "node pool", 63, Text<22>, PLAIN, false
);
name!(
    /// A PodNetworking, as Kubernetes names objects.
    PodNetworkingName, "PodNetworking", 253, Text<22>, PLAIN, false
);
name!(
    /// A BGP peer, as Kubernetes names objects.
    BgpPeerName, "BGP peer", 253, Text<22>, PLAIN, false
);
name!(
    /// The key of a Kubernetes label, with its prefix if it has one.
    LabelKey, "label key", 317, Text<30>, LABEL, false
);
name!(
    /// The value of a Kubernetes label.
    LabelValue, "label value", 63, Text<22>, PLAIN, true
);
name!(
    /// An elastic network interface's id, as the cloud names it.
    EniId, "eni", 64, Shared, PLAIN, false
);
name!(
    /// A hardware address, as the cloud writes it.
    MacAddress, "mac address", 17, Text<22>, HARDWARE, false
);
name!(
    /// A security group, as the cloud names it.
    SecurityGroup, "security group", 64, Text<30>, PLAIN, false
);
name!(
    /// The key of a vSwitch's or an ENI's tag.
    TagKey, "tag key", 64, Text<30>, WORDS, false
);
name!(
    /// The value of a vSwitch's or an ENI's tag.
    TagValue, "tag value", 128, Text<30>, WORDS, false
);
name!(
    /// The kernel's boot id.
    BootId, "boot id", 64, Shared, PLAIN, true
);
name!(
    /// The content of /etc/machine-id, which outlasts a reboot.
    MachineId, "machine id", 64, Shared, GRAPHIC, false
);
name!(
    /// A caller's own id of a request; empty = none.
    RequestId, "request id", 64, Text<38>, GRAPHIC, true
);
name!(
    /// Who asks: "local", "node/worker-1", "member/3".
    Principal, "principal", 256, Text<30>, GRAPHIC, false
);
name!(
    /// A certificate's serial number, in upper-case hexadecimal without leading zeros; empty = none.
    SerialNumber, "serial number", 128, Text<46>, HEXADECIMAL, true
);
name!(
    /// An authority's key identifier, written like a serial number; empty = unknown.
    AuthorityKeyId, "authority key id", 128, Text<46>, HEXADECIMAL, true
);
name!(
    /// Who has an address in the cloud, as far as that says: "ENI eni-1 on instance i-1".
    Owner, "owner", 128, Text<22>, WORDS, false
);
name!(
    /// A finding's reason and subject: "AgentSilent/Node/worker-1".
    FindingId, "finding", 768, Text<22>, WORDS, false
);
name!(
    /// Why, in the caller's words; empty = not said.
    Reason, "reason", 256, Text<22>, WORDS, true
);
name!(
    /// What a vSwitch or a claim is for, in an administrator's words.
    Description, "description", 256, Text<22>, WORDS, false
);
name!(
    /// Where a server listens: "http://127.0.0.1:7400".
    Endpoint, "endpoint", 256, Text<38>, GRAPHIC, true
);
name!(
    /// A Berth cluster: made once at bootstrap, registered in the ledger.
    ClusterId, "cluster id", 64, Text<38>, PLAIN, false
);

// === impl NodeName ===

impl NodeName {
    /// As hosts, people and certificates say it. Kubernetes calls a node what its host is called, in small letters; a host's full name may end
    /// in a dot.
    pub fn said(text: &str) -> Result<Self, Error> {
        let text = text.trim().trim_end_matches('.');
        Self::new(&text.to_ascii_lowercase())
    }

    /// Whether somebody means this node by a name that he wrote in his own way.
    pub fn is_said(&self, text: &str) -> bool {
        Self::said(text).is_ok_and(|said| said.as_str().eq_ignore_ascii_case(self.as_str()))
    }

    /// In small letters. Releases up to cluster version 4 registered nodes as they were typed.
    pub fn small(&self) -> Self {
        Self(Text::new(&self.as_str().to_ascii_lowercase()))
    }
}

stored! {
    /// One interface of one sandbox: the key of an allocation.
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub struct AttachmentKey {
        /// Which Kubernetes cluster.
        pub cluster: ClusterName = 1,
        /// Which CNI network.
        pub network: NetworkName = 2,
        /// The runtime's id of the sandbox.
        pub container: ContainerId = 3,
        pub interface: InterfaceName = 4,
    }
}

/// Nearly all keys differ in their container, and every ADD hashes its key several times.
impl std::hash::Hash for AttachmentKey {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        state.write(self.container.as_bytes());
    }
}

impl fmt::Display for AttachmentKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            cluster,
            network,
            container,
            interface,
        } = self;
        write!(f, "{cluster}/{network}/{container}/{interface}")
    }
}

stored! {
    /// Who a sandbox is for, as the runtime told it.
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub struct PodIdentity {
        /// The pod's namespace in Kubernetes.
        pub namespace: Namespace = 1,
        /// Its name, which a later pod may have again.
        pub name: PodName = 2,
        /// Its uid, which no later pod has.
        pub uid: PodUid = 3,
    }
}

#[cfg(test)]
mod tests {
    use super::{InterfaceName, NodeName, VSwitchName};

    /// Promise: a node's name is the same in every spelling in which a host, a file or a person has it; what is no name stays none.
    #[test]
    fn a_nodes_name_is_one_name() {
        let name = NodeName::new("worker-a1").expect("a name");
        for text in ["worker-a1", "Worker-A1", " WORKER-A1\n", "worker-a1."] {
            assert_eq!(NodeName::said(text).as_ref(), Ok(&name), "{text:?}");
            assert!(name.is_said(text), "{text:?}");
        }
        let typed = NodeName::new("Worker-A1").expect("a name");
        assert!(typed.is_said("worker-a1") && typed.small() == name);
        assert!(!name.is_said("worker-a2"), "the control");
        for text in ["", " ", ".", "worker a1"] {
            assert!(NodeName::said(text).is_err(), "{text:?}");
        }
    }

    /// Promise: the error names the limit if a name is too long, and the allowed characters if it has another one.
    #[test]
    fn a_refused_name_is_told_what_is_allowed() {
        let said = VSwitchName::new("zone ü").expect_err("a space").to_string();
        let words = "vswitch name has the invalid character ' '; allowed are a-z A-Z 0-9 - _ .";
        assert_eq!(said, words);
        let said = InterfaceName::new("a/b").expect_err("a slash").to_string();
        assert!(said.ends_with("except space, slash and colon"), "{said}");
        let said = InterfaceName::new("sixteen-letters-")
            .expect_err("too long")
            .to_string();
        assert!(
            said.ends_with("has 16 bytes, but at most 15 bytes are allowed"),
            "{said}"
        );
    }
}
