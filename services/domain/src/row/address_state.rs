//! The states that an address can be in, and their stored format.

use crate::event::Writer;
use crate::id::*;
use crate::stored::{Error, Field, Input, Message, Output, Value, stored};
use std::sync::Arc;

/// The state of an address. An address without a row is free. OVERVIEW.md has a diagram of the
/// transitions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AddressState {
    /// The address is free, and has been since the revision `since`. It was in use before that. The
    /// addresses that have been free the longest are reused first.
    Free { since: Revision },
    /// A cloud job is adding the address to an ENI of this node. No pod may use it until the cloud
    /// has confirmed that.
    Reserved {
        /// The node whose ENI gets the address.
        node: NodeId,
        /// The cloud job that adds the address. The job's row names the ENI.
        job: JobId,
    },
    /// The address is warm: it is pre-allocated to one node, ready for that node's next pod.
    Idle {
        /// The node that the address is pre-allocated to.
        node: NodeId,
        /// The ENI that carries the address, or `None` on a routed network.
        eni: Option<EniId>,
    },
    /// The address is assigned to a pod sandbox.
    Bound {
        /// The node that the sandbox runs on.
        node: NodeId,
        key: Arc<AttachmentKey>,
        /// Distinguishes this assignment from other assignments of the same address.
        generation: Generation,
    },
    /// The address was released, and must wait until `until_ms` before it is reused.
    Cooling {
        /// The end of the waiting period, in ms of ledger time.
        until_ms: u64,
        /// The node whose ENI still carries the address, if any.
        node: Option<NodeId>,
        /// The ENI that still carries the address, if any.
        eni: Option<EniId>,
    },
    /// A cloud job is removing the address from its ENI.
    Releasing {
        /// The node whose capacity the address still counts against. `None` if the node was
        /// removed, or the ENI is on no node.
        node: Option<NodeId>,
        /// The cloud job that removes the address. The job's row names the ENI.
        job: JobId,
    },
    /// The address belongs to a claim that no sandbox currently uses. It is kept for the claim's
    /// next pod.
    Held {
        /// The claim that owns the address.
        claim: ClaimId,
        /// The ENI that still carries the address. `None` if there is none, which is always the
        /// case on a routed network.
        on: Option<OnEni>,
    },
    /// The address belongs to a claim, but is withheld. After a restore from a backup, a node
    /// reported a pod that may still be using it.
    Disputed {
        /// The claim that owns the address.
        claim: ClaimId,
    },
    /// The address is withheld because a pod may still use it, typically after a restore.
    Quarantined { since: Revision },
    /// Something outside Berth uses the address.
    Foreign,
    /// A node probed its link for the address, and an unknown host answered. Nothing tells us when
    /// that host stops using the address. So the address is withheld for a fixed time, and then
    /// probed again.
    Answered {
        /// The MAC address of the host that answered.
        by: EthernetAddress,
        /// The ledger time at which the address becomes free again.
        until_ms: u64,
    },
    /// The address is in an excluded or reserved range, and is never assigned.
    Excluded,
    /// The address is pre-allocated and lent to the node's agent. The agent may give it to a pod
    /// while no leader is reachable.
    ///
    /// The loan ends when the agent returns the address, or when the node is confirmed dead. Until
    /// then, the ledger does not reassign the address, take it back or delete its ENI.
    Lent {
        /// The node whose agent has borrowed the address.
        node: NodeId,
        /// The ENI that carries the address, or `None` on a routed network.
        eni: Option<EniId>,
        /// The revision at which the address was lent. If the agent returns the address with an
        /// earlier revision, the message is about an earlier loan, and is ignored.
        since: Revision,
    },
}

stored! {
    /// The ENI that carries an address, together with that ENI's node.
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub struct OnEni {
        /// The node that the ENI is attached to.
        pub node: NodeId = 2,
        /// The ENI that carries the address.
        pub eni: EniId = 3,
    }
}

impl AddressState {
    /// Returns the node that has the address, is getting it, or has just released it. Returns
    /// `None` for a claim's unused address, even if it is on a node's ENI.
    pub fn node(&self) -> Option<NodeId> {
        match self {
            Self::Reserved { node, .. }
            | Self::Idle { node, .. }
            | Self::Lent { node, .. }
            | Self::Bound { node, .. } => Some(*node),
            Self::Cooling { node, .. } | Self::Releasing { node, .. } => *node,
            _ => None,
        }
    }

    /// Returns the node and ENI that carry the address, or `None` if it is on no ENI.
    ///
    /// Also returns `None` while a pod or a cloud job has the address. In that case, the ENI is
    /// recorded in the allocation or the job instead.
    pub fn on_eni(&self) -> Option<(NodeId, &EniId)> {
        match self {
            Self::Idle { node, eni } | Self::Lent { node, eni, .. } => Some((*node, eni.as_ref()?)),
            Self::Cooling { node, eni, .. } => node.zip(eni.as_ref()),
            Self::Held { on, .. } => on.as_ref().map(|on| (on.node, &on.eni)),
            _ => None,
        }
    }
}

/// Writes a node and an optional ENI as a nested message in field `number`.
fn write_place(to: &mut Output, number: u32, node: &impl Field, eni: &Option<EniId>) {
    to.message(number, |to| {
        to.field(1, node);
        to.field(2, eni);
    });
}

fn read_place<N: Field>(from: &mut Input<'_>, number: u32) -> Result<(N, Option<EniId>), Error> {
    let raw = from.take(number)?.ok_or(Error::Missing("place"))?;
    raw.message("place", |from| Ok((from.field(1)?, from.field(2)?)))
}

// === impl AddressState ===

/// This encoding is written by hand to stay compatible with the first release, which split some
/// variants over several messages or ordered their fields differently.
impl Message for AddressState {
    const WHAT: &'static str = "address state";

    fn write_fields(&self, to: &mut Output) {
        match self {
            Self::Free { since } => to.one(1, since),
            // Do not reuse field numbers 2 and 6. They belonged to variants that named an ENI
            // instead of a job, although no release ever wrote them.
            Self::Idle { node, eni } => write_place(to, 3, node, eni),
            Self::Bound {
                node,
                key,
                generation,
            } => to.message(4, |to| {
                to.field(1, node);
                to.field(2, key);
                to.field(3, generation);
            }),
            Self::Cooling {
                until_ms,
                node,
                eni,
            } => to.message(5, |to| {
                to.field(1, until_ms);
                write_place(to, 2, node, eni);
            }),
            Self::Held { claim, on: None } => to.one(7, claim),
            Self::Disputed { claim } => to.one(8, claim),
            Self::Quarantined { since } => to.one(9, since),
            Self::Foreign => to.message(10, |_| {}),
            Self::Excluded => to.message(11, |_| {}),
            Self::Reserved { node, job } => to.message(12, |to| {
                to.field(1, node);
                to.field(2, job);
            }),
            Self::Releasing { node, job } => to.message(13, |to| {
                to.field(1, node);
                to.field(2, job);
            }),
            Self::Held {
                claim,
                on: Some(on),
            } => to.message(14, |to| {
                to.field(1, claim);
                on.write_fields(to);
            }),
            Self::Lent { node, eni, since } => to.message(35, |to| {
                write_place(to, 1, node, eni);
                to.field(2, since);
            }),
            Self::Answered { by, until_ms } => to.message(80, |to| {
                to.field(1, by);
                to.field(2, until_ms);
            }),
        }
    }

    fn read_fields(from: &mut Input<'_>) -> Result<Self, Error> {
        let is_known = |number| matches!(number, 1 | 3..=5 | 7..=14 | 35 | 80);
        let (number, raw) = from.choose(Self::WHAT, is_known)?;
        let since = Revision::read_value;
        let claim = ClaimId::read_value;
        Ok(match number {
            1 => Self::Free { since: since(raw)? },
            7 => Self::Held {
                claim: claim(raw)?,
                on: None,
            },
            8 => Self::Disputed { claim: claim(raw)? },
            9 => Self::Quarantined { since: since(raw)? },
            _ => raw.message(Self::WHAT, |from| Self::read_variant(number, from))?,
        })
    }

    fn hash_fields(&self, to: &mut Writer<'_>) {
        match self {
            Self::Free { since } => to.numbered(0, since),
            // Do not reuse the numbers 1 and 5. They belonged to variants that named an ENI instead
            // of a job.
            Self::Idle { node, eni } => {
                to.numbered(2, node);
                to.put(eni);
            }
            Self::Bound {
                node,
                key,
                generation,
            } => {
                to.numbered(3, node);
                to.put(key);
                to.put(generation);
            }
            Self::Cooling {
                until_ms,
                node,
                eni,
            } => {
                to.numbered(4, until_ms);
                to.put(node);
                to.put(eni);
            }
            Self::Held { claim, on: None } => to.numbered(6, claim),
            Self::Disputed { claim } => to.numbered(7, claim),
            Self::Quarantined { since } => to.numbered(8, since),
            Self::Foreign => to.byte(9),
            Self::Excluded => to.byte(10),
            Self::Reserved { node, job } => {
                to.numbered(11, node);
                to.put(job);
            }
            Self::Releasing { node, job } => {
                to.numbered(12, job);
                to.put(node);
            }
            Self::Held {
                claim,
                on: Some(on),
            } => {
                to.numbered(13, claim);
                to.put(on);
            }
            Self::Lent { node, eni, since } => {
                to.numbered(35, node);
                to.put(eni);
                to.put(since);
            }
            Self::Answered { by, until_ms } => {
                to.numbered(80, until_ms);
                to.put(by);
            }
        }
    }
}

impl AddressState {
    fn read_variant(number: u32, from: &mut Input<'_>) -> Result<Self, Error> {
        Ok(match number {
            3 => Self::Idle {
                node: from.field(1)?,
                eni: from.field(2)?,
            },
            4 => Self::Bound {
                node: from.field(1)?,
                key: from.field(2)?,
                generation: from.field(3)?,
            },
            5 => {
                let until_ms = from.field(1)?;
                let (node, eni) = read_place(from, 2)?;
                Self::Cooling {
                    until_ms,
                    node,
                    eni,
                }
            }
            10 => Self::Foreign,
            11 => Self::Excluded,
            12 => Self::Reserved {
                node: from.field(1)?,
                job: from.field(2)?,
            },
            13 => Self::Releasing {
                node: from.field(1)?,
                job: from.field(2)?,
            },
            14 => Self::Held {
                claim: from.field(1)?,
                on: Some(OnEni::read_fields(from)?),
            },
            35 => {
                let (node, eni) = read_place(from, 1)?;
                let since = from.field(2)?;
                Self::Lent { node, eni, since }
            }
            _ => Self::Answered {
                by: from.field(1)?,
                until_ms: from.field(2)?,
            },
        })
    }
}
