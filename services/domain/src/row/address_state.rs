//! What becomes of an address.

use crate::event::Writer;
use crate::id::*;
use crate::stored::{Error, Field, Input, Message, Output, Value, stored};
use std::sync::Arc;

/// The life of an address, drawn in OVERVIEW.md. An address without a row is free.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AddressState {
    /// Used before, free since this revision. Reuse is oldest-free-first.
    Free { since: Revision },
    /// A job brings it onto an ENI of this node; nobody may use it before the cloud has confirmed that it is there.
    Reserved {
        /// The node whose ENI gets it.
        node: NodeId,
        /// Which job; it names the ENI.
        job: JobId,
    },
    /// Warm: this node's alone. No ENI on a routed network.
    Idle {
        /// The node that keeps it warm.
        node: NodeId,
        /// On which ENI; none on a routed network.
        eni: Option<EniId>,
    },
    /// Held by a live sandbox.
    Bound {
        /// The node that the sandbox is on.
        node: NodeId,
        key: Arc<AttachmentKey>,
        /// Tells this bind from other binds of the same address.
        generation: Generation,
    },
    /// Given back; not available before `until_ms` of ledger time.
    Cooling {
        /// ms of ledger time.
        until_ms: u64,
        /// Where it still stands; none = nowhere.
        node: Option<NodeId>,
        /// On which ENI it still stands.
        eni: Option<EniId>,
    },
    /// A job takes it from its ENI.
    Releasing {
        /// Where it takes room; none = its node was removed.
        node: Option<NodeId>,
        /// Which job; it names the ENI.
        job: JobId,
    },
    /// Kept for its claim, without a live sandbox.
    Held {
        /// The claim that keeps it.
        claim: ClaimId,
        /// Where it still stands; none = nowhere, as on a routed network.
        on: Option<OnEni>,
    },
    /// Kept for its claim; that the old holder is gone is not proven yet.
    Disputed {
        /// The claim that keeps it.
        claim: ClaimId,
    },
    /// Perhaps in use, nobody has said.
    Quarantined { since: Revision },
    /// Somebody outside of Berth uses it in the cloud.
    Foreign,
    /// A host on a node's link answers for it: somebody else's, until it is asked about anew. On a link nobody says that an address has
    /// become free, as a cloud does.
    Answered {
        /// The MAC of the host that answered.
        by: EthernetAddress,
        /// ms of ledger time; free from then on.
        until_ms: u64,
    },
    /// Never given out.
    Excluded,
    /// Idle, and the node's agent may give it to a pod without asking, when no leader answers. Nobody else has it, takes it back or lets
    /// its ENI go, until the agent returns it or its node is confirmed dead.
    Lent {
        /// The node whose agent has borrowed it.
        node: NodeId,
        /// On which ENI; none on a routed network.
        eni: Option<EniId>,
        /// From this revision on: a return that was said before is not of this lending.
        since: Revision,
    },
}

stored! {
    /// An ENI of a node, where an address stands.
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub struct OnEni {
        /// The node that the ENI is attached to.
        pub node: NodeId = 2,
        /// The ENI that carries the address.
        pub eni: EniId = 3,
    }
}

impl AddressState {
    /// The ENI that carries the address, unless a pod or a job has it. Their own rows name the ENI.
    pub fn on_eni(&self) -> Option<(NodeId, &EniId)> {
        match self {
            Self::Idle { node, eni } | Self::Lent { node, eni, .. } => Some((*node, eni.as_ref()?)),
            Self::Cooling { node, eni, .. } => node.zip(eni.as_ref()),
            Self::Held { on, .. } => on.as_ref().map(|on| (on.node, &on.eni)),
            _ => None,
        }
    }
}

/// A node, and the ENI if there is one, in a message of their own.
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

/// By hand: what one variant says here the first release spread over several messages, or put in another order.
impl Message for AddressState {
    const WHAT: &'static str = "address state";

    fn write_fields(&self, to: &mut Output) {
        match self {
            Self::Free { since } => to.one(1, since),
            // 2 and 6 named an ENI instead of a job; no release ever wrote one.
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
        let (since, claim) = (Revision::read_value, ClaimId::read_value);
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
            // 1 and 5 named an ENI, as above.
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
