//! The identifiers that the ledger uses. Each has its own type, so that the compiler catches
//! mix-ups.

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

/// The error for an invalid identifier, such as a name that is too long or contains a forbidden
/// character.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} {reason}")]
pub struct Error {
    /// The kind of identifier that is invalid, such as "container id".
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
    /// The sequence number of a change to the ledger. Each command that changes something gets the
    /// next number, starting at 1. Only a recovery skips numbers. Revision 0 is the state before
    /// the first command.
    Revision
);
number!(
    /// Identifies one assignment of addresses to a pod interface. Such an assignment is called a
    /// bind. The value is normally the ledger revision that made the assignment, and is never
    /// reused.
    Generation
);
number!(
    /// The ID of a node, which is the ledger revision that registered it. A node that is removed
    /// and registered again gets a new ID.
    NodeId
);
number!(
    /// The ID of a vSwitch, which is the ledger revision that created it.
    VSwitchId
);
number!(
    /// The ID of a claim. [`ClaimId::of`] derives it from the ledger revision that created the
    /// claim.
    ClaimId
);
number!(
    /// The ID of a server (a Raft member) in the cluster. It is random and never reused.
    MemberId
);
number!(
    /// The ID of a node pool, which is the ledger revision that created it.
    NodePoolId
);
number!(
    /// The ID of a PodNetworking rule, which is the ledger revision that created it.
    PodNetworkingId
);
number!(
    /// Berth's own number for an ENI that it manages, which is the ledger revision that planned the
    /// ENI. The cloud's [`EniId`] is known only after the ENI has been created.
    EniNumber
);
number!(
    /// The ID of a cloud job, which is a series of cloud API calls for one ENI. [`JobId::of`]
    /// derives it from the ledger revision that started the job.
    JobId
);

number!(
    /// Identifies one session between a node's agent and the servers. The value is the ledger
    /// revision that opened the session, so a later session has a greater number.
    SessionEpoch
);

/// The MAC address of a host on a node's link, as it appears in Ethernet frames. MAC addresses that
/// the cloud API returns as text use [`MacAddress`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EthernetAddress(pub [u8; 6]);

/// The maximum number of cloud jobs that one command can start. Removing a node starts a job for
/// each of its ENIs, so this must exceed the number of ENIs of any instance type.
const JOBS_PER_COMMAND: u64 = 64;

// === impl JobId ===

impl JobId {
    /// Builds a job ID from the revision of the command that started the job, and the job's index
    /// within that command.
    ///
    /// The multiplication does not overflow in practice. The largest revisions occur after a
    /// recovery, which raises the revision to about the number of microseconds since 1970.
    pub fn of(revision: Revision, index: u8) -> Self {
        let index = u64::from(index) % JOBS_PER_COMMAND;
        Self(
            revision
                .0
                .saturating_mul(JOBS_PER_COMMAND)
                .saturating_add(index),
        )
    }
}

// === impl EthernetAddress ===

/// Formats the address like "02:00:00:00:00:07".
impl fmt::Display for EthernetAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, last] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{last:02x}")
    }
}

impl std::str::FromStr for EthernetAddress {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let bytes: Option<Vec<u8>> = text
            .split(':')
            .map(|byte| match byte.len() {
                2 => u8::from_str_radix(byte, 16).ok(),
                _ => None,
            })
            .collect();
        let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or_else(|| Error {
            what: "Ethernet address",
            reason: format!("{text:?} is not valid; write it like 02:00:00:00:00:07"),
        })
    }
}

// Defines a validated string type. `$text` selects the storage. `Text<N>` stores up to N bytes
// inline, so choose N to fit typical values (64 for a container ID, 36 for a UUID). `Shared`
// interns values that many allocations repeat, such as namespaces.
macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $what:literal, $limit:literal, $text:ty, $allowed:expr, $empty:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name($text);
        /// Formats the name like a plain string, so that messages that quote it do not show the
        /// type's name.
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }
        impl $name {
            /// The maximum length in bytes.
            pub const LIMIT: usize = $limit;
            /// Creates the name, or returns an error if `text` has an invalid length or character.
            pub fn new(text: &str) -> Result<Self, Error> {
                Self::usual(text.as_bytes()).map_or_else(|| Self::validate(text), Ok)
            }

            /// The fast path for creating a name. Succeeds only if the bytes are a valid ASCII name
            /// that can be stored without allocating. It checks the characters with a lookup table,
            /// because the CPU cannot predict branches on the random digits of an ID.
            fn usual(bytes: &[u8]) -> Option<Self> {
                static ALLOWED: LazyLock<[bool; 256]> = LazyLock::new(|| $allowed.ascii());
                let allowed = &*ALLOWED;
                let fits = (1..=$limit).contains(&bytes.len()) && bytes.iter().all(|byte| allowed[usize::from(*byte)]);
                fits.then_some(bytes).and_then(<$text>::without_allocating).map(Self)
            }

            fn validate(text: &str) -> Result<Self, Error> {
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
            /// Returns the name as a string.
            pub fn as_str(&self) -> &str {
                self.0.as_str()
            }
            /// Returns the name's bytes. Unlike `as_str`, this skips UTF-8 validation.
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
                Self::usual(raw.bytes()?).map_or_else(|| Ok(Self::validate(raw.text()?)?), Ok)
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

/// The set of characters that an identifier may contain.
struct Characters {
    contain: fn(char) -> bool,
    /// A description of the allowed characters, for error messages.
    words: &'static str,
}

impl Characters {
    /// Builds a lookup table that is true for each byte that is an allowed ASCII character.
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
    /// The name of a Kubernetes cluster. One Berth installation can serve several clusters.
    ClusterName, "cluster", 63, Shared, PLAIN, false
);
name!(
    /// The name of a CNI network. Section 1 of the CNI specification 1.1 allows letters, digits,
    /// `_`, `.` and `-`.
    NetworkName, "network", 63, Shared, PLAIN, false
);
name!(
    /// The container runtime's ID of a pod sandbox (`CNI_CONTAINERID`).
    ContainerId, "container id", 128, Text<70>, PLAIN, false
);
name!(
    /// The name of a pod's network interface (`CNI_IFNAME`). It must not contain a slash, a colon
    /// or white space.
    InterfaceName, "interface", 15, Shared, INTERFACE, false
);
name!(
    /// A Kubernetes namespace. It is empty if the container runtime did not pass a namespace.
    Namespace, "namespace", 63, Shared, PLAIN, true
);
name!(
    /// A pod's name. It is empty if the container runtime did not pass a name.
    PodName, "pod name", 253, Text<22>, PLAIN, true
);
name!(
    /// The kind and name of a controller that creates pods, such as "Deployment/web". It is empty
    /// in a claim template that selects pods only by labels.
    WorkloadName, "workload", 317, Text<30>, LABEL, true
);
name!(
    /// A pod's chain of owners, separated by commas, with the top-level owner first. Examples are
    /// "Deployment/web" and "CronJob/export,Job/export-29451720".
    Owners, "owners", 635, Shared, GRAPHIC, false
);
name!(
    /// The name of a claim template within its namespace.
    TemplateName, "claim template", 253, Text<22>, PLAIN, false
);
name!(
    /// The key of a claim (a reservation of static addresses) that is not tied to a pod name. A pod
    /// requests such a claim by naming the key in an annotation.
    ClaimKey, "claim key", 63, Text<22>, PLAIN, false
);
name!(
    /// A pod's UID. It is empty if the container runtime did not pass a UID.
    PodUid, "pod uid", 64, Text<38>, PLAIN, true
);
name!(
    /// A node's name. The name is only an attribute: a node is identified by its `NodeIdentity`.
    NodeName, "node name", 253, Text<30>, PLAIN, false
);
name!(
    /// The value that identifies a node's machine: its cloud instance ID, or else its machine ID.
    NodeIdentity, "node identity", 128, Text<30>, GRAPHIC, false
);
name!(
    /// The UID of a Kubernetes Node object. A Node that is deleted and created again gets a new
    /// UID.
    NodeUid, "node uid", 64, Text<38>, PLAIN, false
);
name!(
    /// The UID of a Kubernetes Namespace. A namespace that is deleted and created again gets
    /// a new UID.
    NamespaceUid, "namespace uid", 64, Text<38>, PLAIN, false
);
name!(
    /// The name of a zone, which is a group of nodes that can use the same vSwitches. It is empty
    /// if the cluster has no zones.
    Zone, "zone", 63, Text<22>, PLAIN, true
);
name!(VSwitchName, "vswitch name", 63, Text<30>, PLAIN, false);
name!(
    /// The cloud's ID of a vSwitch.
    CloudVSwitchId, "cloud vswitch", 64, Text<30>, PLAIN, false
);
name!(
    /// The name of a cloud instance type. It is empty if the node has no instance type.
    InstanceType, "instance type", 63, Text<22>, PLAIN, true
);
name!(
    /// The name of a node pool, which is a group of nodes with the same ENI settings.
    NodePoolName, "node pool", 63, Text<22>, PLAIN, false
);
name!(
    /// The name of a PodNetworking rule, in the format of a Kubernetes object name.
    PodNetworkingName, "PodNetworking", 253, Text<22>, PLAIN, false
);
name!(
    /// The name of a BGP peer, in the format of a Kubernetes object name.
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
    /// The cloud's ID of an elastic network interface (ENI).
    EniId, "eni", 64, Shared, PLAIN, false
);
name!(
    /// A MAC address in text form, as the cloud API returns it.
    MacAddress, "mac address", 17, Text<22>, HARDWARE, false
);
name!(
    /// The cloud's ID of a security group.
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
    /// The kernel's boot ID, which changes with every reboot.
    BootId, "boot id", 64, Shared, PLAIN, true
);
name!(
    /// The content of /etc/machine-id, which stays the same across reboots.
    MachineId, "machine id", 64, Shared, GRAPHIC, false
);
name!(
    /// An ID that a caller gives its request, so that a retry takes effect only once. It is empty
    /// if the caller gave no ID.
    RequestId, "request id", 64, Text<38>, GRAPHIC, true
);
name!(
    /// The identity of the caller that sent a command, such as "local", "node/worker-1" or
    /// "member/3".
    Principal, "principal", 256, Text<30>, GRAPHIC, false
);
name!(
    /// A certificate's serial number, in upper-case hexadecimal without leading zeros. It is empty
    /// if there is no serial number.
    SerialNumber, "serial number", 128, Text<46>, HEXADECIMAL, true
);
name!(
    /// A certificate authority's key identifier, in the same format as a serial number. It is empty
    /// if unknown.
    AuthorityKeyId, "authority key id", 128, Text<46>, HEXADECIMAL, true
);
name!(
    /// A description of the cloud resource that uses an address, such as "ENI eni-1 on instance
    /// i-1".
    Owner, "owner", 128, Text<22>, WORDS, false
);
name!(
    /// Identifies a problem that `berthctl check` reports. It consists of the kind of problem and
    /// the affected object, as in "AgentSilent/Node/worker-1".
    FindingId, "finding", 768, Text<22>, WORDS, false
);
name!(
    /// The reason for a change, as free text from the caller. It is empty if the caller gave no
    /// reason.
    Reason, "reason", 256, Text<22>, WORDS, true
);
name!(
    /// An administrator's free-text description of a vSwitch or a claim.
    Description, "description", 256, Text<22>, WORDS, false
);
name!(
    /// The URL at which a server listens, such as "http://127.0.0.1:7400".
    Endpoint, "endpoint", 256, Text<38>, GRAPHIC, true
);
name!(
    /// The ID of a Berth cluster. It is created when the cluster is bootstrapped, and stored in the
    /// ledger.
    ClusterId, "cluster id", 64, Text<38>, PLAIN, false
);

// === impl NodeName ===

impl NodeName {
    /// Parses a node name from a host name, a certificate or user input. It converts the name to
    /// lower case, as Kubernetes does with host names, and removes surrounding white space and the
    /// trailing dot of a fully qualified name.
    pub fn parse_lenient(text: &str) -> Result<Self, Error> {
        let text = text.trim().trim_end_matches('.');
        Self::new(&text.to_ascii_lowercase())
    }

    /// Returns true if `text` is this node's name, ignoring letter case, surrounding white space
    /// and a trailing dot.
    pub fn matches_lenient(&self, text: &str) -> bool {
        Self::parse_lenient(text)
            .is_ok_and(|parsed| parsed.as_str().eq_ignore_ascii_case(self.as_str()))
    }

    /// Returns the name in lower case. A stored name may contain capitals, because Berth did not
    /// convert names to lower case until cluster version 5.
    pub fn to_lowercase(&self) -> Self {
        Self(Text::new(&self.as_str().to_ascii_lowercase()))
    }
}

stored! {
    /// Identifies an attachment, which is one network interface of one pod sandbox. Allocations are
    /// stored under this key.
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub struct AttachmentKey {
        /// The Kubernetes cluster that the pod belongs to.
        pub cluster: ClusterName = 1,
        /// The CNI network that the interface belongs to.
        pub network: NetworkName = 2,
        /// The container runtime's ID of the sandbox.
        pub container: ContainerId = 3,
        pub interface: InterfaceName = 4,
    }
}

/// Hashes only the container ID. That is enough to tell nearly all keys apart, and it saves time
/// because every ADD hashes its key several times.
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
    /// The pod that a sandbox belongs to, as reported by the container runtime.
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub struct PodIdentity {
        /// The pod's namespace in Kubernetes.
        pub namespace: Namespace = 1,
        /// The pod's name. A later pod may reuse it.
        pub name: PodName = 2,
        /// The pod's UID, which is never reused.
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
            assert_eq!(
                NodeName::parse_lenient(text).as_ref(),
                Ok(&name),
                "{text:?}"
            );
            assert!(name.matches_lenient(text), "{text:?}");
        }
        let typed = NodeName::new("Worker-A1").expect("a name");
        assert!(typed.matches_lenient("worker-a1") && typed.to_lowercase() == name);
        assert!(!name.matches_lenient("worker-a2"), "the control");
        for text in ["", " ", ".", "worker a1"] {
            assert!(NodeName::parse_lenient(text).is_err(), "{text:?}");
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
