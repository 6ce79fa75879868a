//! Reduces a node's egress configuration to what an agent of release 0.8.0 understands.
//!
//! An agent reports back the configuration that it has applied, but a 0.8.0 agent drops the fields
//! that it does not know. If the leader sent such fields, the reported configuration would never
//! equal the desired one. The agent would then request its configuration again and again, in a busy
//! loop.

use berth_proto::v1::{EgressAnnouncer, EgressAssignment, NodeEgress};
use std::collections::BTreeSet;

pub(super) fn reduce(config: NodeEgress) -> NodeEgress {
    NodeEgress {
        revision: config.revision,
        claims: config.claims.into_iter().map(reduce_claim).collect(),
        ..NodeEgress::default()
    }
}

/// Keeps only the fields that release 0.8.0 knows, and only each node's first block of source
/// ports.
fn reduce_claim(mut claim: EgressAssignment) -> EgressAssignment {
    let mut holders = BTreeSet::new();
    claim
        .blocks
        .retain(|block| holders.insert(block.node.clone()));
    #[allow(clippy::needless_update)]
    let announcers = claim
        .announcers
        .into_iter()
        .map(|announcer| EgressAnnouncer {
            node: announcer.node,
            handover: announcer.handover,
            ..EgressAnnouncer::default()
        });
    EgressAssignment {
        claim: claim.claim,
        recovered_revision: claim.recovered_revision,
        addresses: claim.addresses,
        destinations: claim.destinations,
        blocks: claim.blocks,
        announcers: announcers.collect(),
        pods: claim.pods,
        ..EgressAssignment::default()
    }
}
