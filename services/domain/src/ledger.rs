//! The ledger's in-memory state, which every replica has. Commands are checked against it, and it
//! changes only when their changes are installed.

mod acknowledgements;
pub(crate) mod addresses;
pub(crate) mod attachments;
mod bgp_peers;
mod bind_all;
pub(crate) mod claim_templates;
pub(crate) mod claims;
mod cloud_gate;
mod copy;
mod counts;
mod earmarks;
pub(crate) mod enis;
mod handover;
mod identities;
mod import;
mod index;
mod install;
mod layered;
pub(crate) mod nodes;
mod page;
pub(crate) mod pod_networkings;
pub(crate) mod pools;
mod position;
mod prefixes;
mod quotas;
mod read;
mod rebase;
mod record;
mod recovery;
mod reporters;
pub(crate) mod requests;
mod rows_read;
mod sessions;
mod slab;
pub(crate) mod sorted;
mod strays;
mod trimmed;
pub(crate) mod vswitches;
mod warm;

pub use cloud_gate::CloudGate;
pub use counts::{Counts, FamilyCounts};
pub use earmarks::Earmarks;
pub use identities::Identities;
pub use nodes::{NodeAddressCounts, NodeUsage};
pub use page::{Cursor, Page, Selection};
pub use position::Position;
pub use quotas::QuotaUsage;
pub use read::{Located, Phases, Sizes};
pub use record::{
    Chunk, Record, Records, STATE_VERSION, SnapshotHeader, UPGRADES, Upgrade, state_version,
};
pub use rows_read::rows_read;

use crate::apply::{self, Context};
use crate::command::{Command, Header, Proposal};
use crate::event::{Chain, EventGroup, next_chain_hash};
use crate::id::{ClusterId, MemberId, Revision};
use crate::legacy;
use crate::outcome::Answer;
use crate::row::{Cluster, Member};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The assumed maximum difference between the servers' wall clocks. The ledger ignores backward
/// steps up to this size, so that the history's timestamps stay in order when the leader changes.
pub const CLOCKS_DIFFER_MS: u64 = 5_000;

/// All rows of the ledger, with their indexes. Cloning takes well under a millisecond, because a
/// clone shares its data with the original.
#[derive(Clone, Debug)]
pub struct Ledger {
    cluster: ClusterId,
    revision: Revision,
    chain: Chain,
    ledger_time_ms: u64,
    wall_time_ms: u64,
    cluster_row: Cluster,
    pub(crate) vswitches: vswitches::VSwitches,
    node_pools: pools::NodePools,
    pod_networkings: pod_networkings::PodNetworkings,
    claim_templates: claim_templates::ClaimTemplates,
    identities: Identities,
    quotas: quotas::Quotas,
    bgp_peers: bgp_peers::BgpPeers,
    acknowledgements: acknowledgements::Acknowledgements,
    reporters: reporters::Reporters,
    pub(crate) nodes: nodes::Nodes,
    sessions: sessions::Sessions,
    pub(crate) addresses: addresses::Addresses,
    pub(crate) attachments: attachments::Attachments,
    pub(crate) enis: enis::Enis,
    pub(crate) claims: claims::Claims,
    earmarks: Earmarks,
    pub(crate) requests: requests::Requests,
    members: Arc<BTreeMap<MemberId, Arc<Member>>>,
    pub(crate) recoveries: recovery::Recoveries,
    /// The last revision that may have changed the claims and settings that [`Self::copy`] returns.
    /// This value can differ between replicas, so no command may depend on it.
    copy_changed_at: Revision,
    /// A reusable buffer for hashing event groups.
    scratch: Vec<u8>,
}

/// The result of applying one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// One answer for each proposed command, in the same order.
    pub answers: Vec<Answer>,
    /// The event groups for the history, ordered by revision. A command produces none if it changes
    /// nothing, and several if it has several steps.
    pub groups: Vec<EventGroup>,
}

/// An error in a history or a snapshot that prevents building a ledger from it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An event group is missing or duplicated.
    #[error("the history has a gap or a duplicate: revision {found} follows revision {revision}")]
    Gap {
        /// The last revision that was replayed.
        revision: Revision,
        /// The revision of the group that came next.
        found: Revision,
    },
    /// An event group does not match its hash, so it was damaged or modified.
    #[error(
        "revision {0} of the history does not match its hash chain: the history is damaged or was modified"
    )]
    Chain(Revision),
    /// The snapshot does not begin with a header, or has a second header.
    #[error("the ledger snapshot is damaged: its header is missing or repeated")]
    Header,
    /// This release does not support the snapshot's format version.
    #[error(
        "the snapshot has state version {found}, but this release reads only {oldest} to {newest}; use the release that wrote it"
    )]
    StateVersion {
        found: u32,
        /// The oldest format version that this release reads.
        oldest: u32,
        newest: u32,
    },
    /// The snapshot's records do not match the format version in its header.
    #[error(
        "the snapshot is inconsistent: its header has state version {version}, but it contains {what}"
    )]
    Form {
        /// The format version in the header.
        version: u32,
        what: &'static str,
    },
    /// The snapshot has a record that no ledger can have written, such as an address without its
    /// vSwitch.
    #[error("the snapshot is damaged: {row} refers to a record that is missing")]
    Dangling { row: String },
}

// === impl Ledger ===

impl Ledger {
    /// Creates the empty ledger of a new cluster.
    pub fn new(cluster: ClusterId) -> Self {
        Self {
            cluster,
            revision: Revision(0),
            chain: Chain::default(),
            ledger_time_ms: 0,
            wall_time_ms: 0,
            cluster_row: Cluster::default(),
            vswitches: vswitches::VSwitches::default(),
            node_pools: pools::NodePools::default(),
            pod_networkings: pod_networkings::PodNetworkings::default(),
            claim_templates: claim_templates::ClaimTemplates::default(),
            identities: Identities::default(),
            quotas: quotas::Quotas::default(),
            bgp_peers: Arc::default(),
            acknowledgements: Arc::default(),
            reporters: Arc::default(),
            nodes: nodes::Nodes::default(),
            sessions: sessions::Sessions::default(),
            addresses: addresses::Addresses::default(),
            attachments: attachments::Attachments::default(),
            enis: enis::Enis::default(),
            claims: claims::Claims::default(),
            earmarks: Earmarks::default(),
            requests: requests::Requests::default(),
            members: Arc::default(),
            recoveries: recovery::Recoveries::default(),
            copy_changed_at: Revision(0),
            scratch: Vec::new(),
        }
    }

    /// Applies the commands of one log entry in order, each atomically. The same entries produce
    /// the same answers, events and state on every replica.
    pub fn apply(&mut self, header: &Header, proposals: Vec<Proposal>) -> Applied {
        self.advance_time(header.ledger_time_ms, header.wall_time_ms);
        let mut applied = Applied {
            answers: Vec::with_capacity(proposals.len()),
            groups: Vec::with_capacity(proposals.len()),
        };
        let mut proposals = proposals.into_iter();
        while !proposals.as_slice().is_empty() {
            let next = proposals.as_slice();
            self.prefetch(&next[..next.len().min(warm::BATCH_SIZE)]);
            for proposal in proposals.by_ref().take(warm::BATCH_SIZE) {
                let first_group = applied.groups.len();
                let answer = match proposal.command {
                    Command::BindAll(_) => self.bind_all(proposal, &mut applied.groups),
                    Command::Import(_) => self.import(proposal, &mut applied.groups),
                    _ => {
                        let (answer, group) = self.apply_one(proposal);
                        applied.groups.extend(group);
                        answer
                    }
                };
                applied.answers.push(answer);
                self.resolve_strays(&mut applied.groups, first_group);
            }
        }
        applied
    }

    /// Advances the ledger's clocks to the times of a log entry.
    ///
    /// The wall time ignores small steps backwards, but follows a step that is larger than
    /// `CLOCKS_DIFFER_MS`. So it is right again soon after a leader's clock was briefly ahead.
    fn advance_time(&mut self, ledger_time_ms: u64, wall_time_ms: u64) {
        self.ledger_time_ms = self.ledger_time_ms.max(ledger_time_ms);
        let goes_back = wall_time_ms.saturating_add(CLOCKS_DIFFER_MS) < self.wall_time_ms
            && !legacy::never_sets_wall_time_back(self);
        self.wall_time_ms = if goes_back {
            wall_time_ms
        } else {
            self.wall_time_ms.max(wall_time_ms)
        };
    }

    /// Sets the clocks from an event or a snapshot. The wall time is taken unchanged, because it
    /// was already adjusted when it was recorded.
    fn set_time(&mut self, ledger_time_ms: u64, wall_time_ms: u64) {
        self.ledger_time_ms = self.ledger_time_ms.max(ledger_time_ms);
        self.wall_time_ms = wall_time_ms;
    }

    fn apply_one(&mut self, proposal: Proposal) -> (Answer, Option<EventGroup>) {
        let context = Context {
            ledger: self,
            revision: self.next_revision(&proposal.command),
            now_ms: self.ledger_time_ms,
            wall_ms: self.wall_time_ms,
        };
        let current = |result| Answer {
            revision: self.revision,
            result,
        };
        match apply::decide(&context, &proposal) {
            Err(refusal) => (current(Err(refusal)), None),
            Ok(decision) if decision.changes.is_empty() => (current(Ok(decision.outcome)), None),
            Ok(decision) => {
                let group = self.commit_changes(context.revision, proposal, decision.changes);
                let answer = Answer {
                    revision: group.revision,
                    result: Ok(decision.outcome),
                };
                (answer, Some(group))
            }
        }
    }

    /// Returns the revision that the command gets if it changes something. A recovery skips many
    /// revisions.
    fn next_revision(&self, command: &Command) -> Revision {
        let skipped = match command {
            Command::Recover(recover) => recover.revision_jump,
            _ => 0,
        };
        // Saturating is safe here, because a recovery with too large a jump is refused later.
        Revision(self.revision.0.saturating_add(skipped).saturating_add(1))
    }

    fn commit_changes(
        &mut self,
        revision: Revision,
        proposal: Proposal,
        mut changes: Vec<crate::row::Change>,
    ) -> EventGroup {
        self.number_handovers(&mut changes);
        let is_trimmed = trimmed::can_trim(self, &changes);
        self.install(&changes);
        self.revision = revision;
        let mut group = EventGroup {
            revision: self.revision,
            ledger_time_ms: self.ledger_time_ms,
            wall_time_ms: self.wall_time_ms,
            principal: proposal.principal,
            request_id: proposal.request_id,
            trace_id: proposal.trace_id,
            cause: proposal.command.kind(),
            reason: proposal.reason,
            changes,
            chain: Chain::default(),
            is_trimmed,
        };
        group.chain = next_chain_hash(&self.chain, &group, &mut self.scratch);
        self.chain = group.chain;
        group
    }

    /// Replays one event group from the history. Returns an error unless it has the next revision
    /// and matches the hash chain.
    pub fn replay(&mut self, group: &EventGroup) -> Result<(), Error> {
        if !group.follows(self.revision) {
            let revision = self.revision;
            let found = group.revision;
            return Err(Error::Gap { revision, found });
        }
        if next_chain_hash(&self.chain, group, &mut self.scratch) != group.chain {
            return Err(Error::Chain(group.revision));
        }
        self.set_time(group.ledger_time_ms, group.wall_time_ms);
        if group.is_trimmed {
            let restore = |change| trimmed::restore(self, change);
            self.install(&Vec::from_iter(group.changes.iter().map(restore)));
        } else {
            self.install(&group.changes);
        }
        self.revision = group.revision;
        self.chain = group.chain;
        Ok(())
    }
}
