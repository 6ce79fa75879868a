//! The command that releases a pod interface's addresses, and the kinds of proof that its sandbox
//! is gone.

use crate::event::Writer;
use crate::id::*;
use crate::stored::{Error, Input, Message, Output, stored};
use std::net::IpAddr;

/// The evidence that a sandbox is gone. OVERVIEW.md lists all kinds under "Sessions, and proof that
/// a holder is gone".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Proof {
    /// A DEL from the CNI plugin, without confirmation from an agent. The interface may still
    /// exist, so a static address waits 2 s before another pod gets it.
    Del,
    /// The sandbox is missing from the runtime's list in a CNI GC call. A static address waits as
    /// it does after a DEL.
    Collect,
    /// An administrator has confirmed that the sandbox is gone. The history records this.
    Admin,
    /// The node is confirmed dead.
    NodeDead,
    /// A DEL from an agent, which has verified that the addresses are gone from the pod's network
    /// namespace. No waiting period is needed. If the agent's session has ended, this counts as a
    /// plain `Del`.
    LinkGone {
        /// The session of the agent that sent the DEL.
        session: SessionEpoch,
    },
    /// The node's agent has reported twice that the sandbox's network namespace is gone. Releasing
    /// a dynamic address also requires `pod_gone`.
    Absent {
        /// The session of the agent that sent the report.
        session: SessionEpoch,
    },
    /// The agent probed the address before its first use, and an unknown host on the link answered.
    /// So the sandbox never used the address.
    ///
    /// The address is then withheld for a while, unless it belongs to a claim that existed before
    /// the ADD. If the agent's session has ended, this counts as a plain `Del`.
    Answered {
        /// The session of the agent that sent the probe.
        session: SessionEpoch,
        /// The address for which the host answered.
        address: IpAddr,
        /// The MAC address of the host that answered.
        by: EthernetAddress,
    },
}

stored! {
    /// Releases a pod interface's addresses. A DEL for an unknown interface succeeds too. It is
    /// recorded in a tombstone, so that a delayed ADD for that interface is refused.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Release {
        /// The pod interface to release.
        pub key: AttachmentKey = 1,
        /// The node that sent the release, or 0 if unknown. A DEL frees nothing if the allocation
        /// is on a different node.
        pub node: NodeId = 2,
        pub boot: BootId = 3,
        /// The time at which the CNI plugin was invoked, in ms since the node booted. A DEL that
        /// was invoked before the ADD in the same boot frees nothing.
        pub invoked_at_ms: u64 = 4,
        /// If set, only the allocation with this generation is released. Otherwise `key` and
        /// `invoked_at_ms` identify the allocation.
        pub generation: Option<Generation> = 5,
        /// The evidence that the sandbox is gone.
        pub proof: Proof = flat,
        /// True if the leader saw that the pod no longer exists in Kubernetes. A claim with the
        /// policy `Delete` is then deleted too.
        pub pod_gone: bool = 7,
    }
}

// === impl Proof ===

impl Proof {
    /// Returns true if the release results from a container runtime's call. Such a release frees
    /// nothing if it was invoked before the ADD or on another node.
    pub fn is_from_runtime(self) -> bool {
        matches!(
            self,
            Self::Del | Self::Collect | Self::LinkGone { .. } | Self::Answered { .. }
        )
    }

    /// Returns true if the release counts as a CNI DEL. Unlike other releases, a DEL needs no
    /// generation, and may arrive before the ADD that it belongs to.
    pub fn is_a_del(self) -> bool {
        matches!(
            self,
            Self::Del | Self::LinkGone { .. } | Self::Answered { .. }
        )
    }
}

/// Stored as the variant's number and the session, if it has one. `Answered` adds a nested message
/// with the address and the host's MAC address.
impl Message for Proof {
    const WHAT: &'static str = "proof";

    fn write_fields(&self, to: &mut Output) {
        let (number, session) = match self {
            Self::Del => (0_u32, None),
            Self::Collect => (1, None),
            Self::Admin => (2, None),
            Self::NodeDead => (3, None),
            Self::LinkGone { session } => (4, Some(*session)),
            Self::Absent { session } => (5, Some(*session)),
            Self::Answered { session, .. } => (6, Some(*session)),
        };
        to.field(6, &number);
        to.field(8, &session);
        if let Self::Answered { address, by, .. } = self {
            to.message(80, |to| {
                to.field(1, address);
                to.field(2, by);
            });
        }
    }

    fn read_fields(from: &mut Input<'_>) -> Result<Self, Error> {
        let number = from.field(6)?;
        let session = from.field(8)?;
        Ok(match number {
            0_u64 => Self::Del,
            1 => Self::Collect,
            2 => Self::Admin,
            3 => Self::NodeDead,
            4 => Self::LinkGone { session },
            5 => Self::Absent { session },
            6 => {
                let answer = from.take(80)?.ok_or(Error::Missing("stranger"))?;
                answer.message("stranger", |from| {
                    Ok(Self::Answered {
                        session,
                        address: from.field(1)?,
                        by: from.field(2)?,
                    })
                })?
            }
            number => {
                let what = Self::WHAT;
                return Err(Error::Unknown { what, number });
            }
        })
    }

    fn hash_fields(&self, to: &mut Writer<'_>) {
        match self {
            Self::Del => to.byte(0),
            Self::Collect => to.byte(1),
            Self::Admin => to.byte(2),
            Self::NodeDead => to.byte(3),
            Self::LinkGone { session } => to.numbered(4, session),
            Self::Absent { session } => to.numbered(5, session),
            Self::Answered {
                session,
                address,
                by,
            } => {
                to.numbered(6, session);
                to.put(address);
                to.put(by);
            }
        }
    }
}
