//! Compares the ledger with the operator's copy of the claims and settings, and merges that copy
//! during a recovery. A newer copy proves that the ledger has lost data, even if no agent notices.

use super::{LedgerGuard, encode, verdict};
use berth_domain::Ledger;
use berth_domain::command::{Command, MergeCopy, Recover};
use berth_domain::id::ClusterName;
use berth_domain::merge::{Fork, Offer, RowName, Stage};
use berth_domain::outcome::Refusal;
use berth_domain::row::RecoveryKind;
use berth_domain::version::V13;
use berth_proto::v1::LedgerPosition;
use berthd_replica::failure::Failure;
use berthd_replica::versions::server_proposal;
use std::sync::Arc;

/// The reason that the history shows for each step of a merge.
const MERGED: &str = "Kubernetes knows changes that the ledger had lost";

/// How the operator's copy compares with the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyVerdict {
    /// True if the copy has changes that the ledger lacks. The operator must then not overwrite it.
    pub is_behind: bool,
    /// True if the operator must call [`LedgerGuard::merge`] before it overwrites the copy.
    pub is_wanted: bool,
}

impl LedgerGuard {
    /// Compares `ledger` with the copy that the operator of `cluster` has. `has_forked` is the
    /// result of [`Self::has_forked`] for the copy's position.
    pub fn compare_copy(
        &self,
        ledger: &Ledger,
        cluster: &ClusterName,
        copy: Option<&LedgerPosition>,
        has_forked: bool,
    ) -> CopyVerdict {
        let is_awaited = ledger.version() >= V13
            && ledger
                .recovery()
                .is_some_and(|row| row.is_open() && !row.offered_by.contains(cluster));
        CopyVerdict {
            is_behind: copy.is_some_and(|copy| !verdict::includes(ledger, copy, has_forked)),
            is_wanted: is_awaited
                || copy.is_some_and(|copy| verdict::must_merge(ledger, copy, has_forked)),
        }
    }

    /// Merges the operator's offer into the ledger. If no recovery is open, and the offer shows
    /// that the ledger has lost data, this starts a recovery first.
    pub async fn merge(&self, offer: Offer, has_forked: bool, fork: Fork) -> Result<(), Failure> {
        let _only_merge = self.merging.lock().await;
        let reads = &self.admission.reads;
        let (mut ledger, _) = reads.freeze().await?;
        let copy = offer.copy.as_ref().map(|copy| encode(&copy.position()));
        let newer = copy.filter(|copy| verdict::must_merge(&ledger, copy, has_forked));
        if !ledger.is_recovering() {
            let lost = offer.lost_claims(&ledger).map(|claim| claim.id.revision());
            let copied = offer.copy.iter().map(Ledger::revision);
            let is_proof = newer.is_some() && !offer.is_dismissed;
            let Some(seen) = lost.chain(copied.filter(|_| is_proof)).max() else {
                return Ok(());
            };
            if ledger.version() < V13 {
                return Err(Refusal::VersionTooLow {
                    command: "merging Kubernetes' copy of the claims and settings",
                    needed: V13,
                    current: ledger.version(),
                }
                .into());
            }
            tracing::warn!(
                "Kubernetes knows more than the ledger has, so the servers' data were rolled back; new pods wait until the nodes have \
                 reported theirs. See `berthctl recover status`"
            );
            let recover = Command::Recover(Recover {
                cluster: ledger.cluster().clone(),
                kind: RecoveryKind::RolledBack,
                revision_jump: verdict::jump(ledger.revision(), seen, (self.process.wall)()),
                unknown_nodes: true,
            });
            let proposal = server_proposal(MERGED, recover);
            self.admission.propose(proposal).await?.result?;
            (ledger, _) = reads.freeze().await?;
        }
        if let Some(copy) = &newer {
            let mut votes = self.evidence();
            votes.nodes = votes.nodes.max(copy.nodes as usize);
        }
        // If the disks were reverted to a time within this recovery, the copy has IDs that the
        // ledger could issue again. Leave such a copy to the next recovery, which skips those IDs.
        let newer = newer.filter(|copy| copy.revision < ledger.position().recovered.0);
        let finish = MergeCopy::Finish {
            cluster: offer.cluster.clone(),
            copied: offer
                .copy
                .as_ref()
                .filter(|_| newer.is_some() && !offer.is_dismissed)
                .map(Ledger::revision),
        };
        let inputs = Arc::new((offer, fork));
        // One row can block the change of another. For example, a vSwitch cannot be deleted
        // until the pool that lists it is updated. So run all stages a second time if any
        // row was refused.
        if !self.run_stages(&inputs, newer.is_some()).await?.is_empty() {
            for refusal in self.run_stages(&inputs, newer.is_some()).await? {
                tracing::warn!("the recovery cannot take over a change from Kubernetes: {refusal}");
            }
        }
        let proposal = server_proposal(MERGED, Command::MergeCopy(finish));
        self.admission.propose(proposal).await?.result?;
        Ok(())
    }

    /// Plans and proposes each stage of a merge. Returns a message for each refused row.
    async fn run_stages(
        &self,
        inputs: &Arc<(Offer, Fork)>,
        is_copy_newer: bool,
    ) -> Result<Vec<String>, Failure> {
        let mut refusals = Vec::new();
        for stage in Stage::ALL {
            let inputs = Arc::clone(inputs);
            let steps = self.admission.reads.read_frozen(move |ledger, _| {
                let (offer, fork) = &*inputs;
                offer.plan(stage, ledger, fork, is_copy_newer)
            });
            for step in steps.await? {
                let name = step.row().and_then(RowName::of);
                let proposal = server_proposal(MERGED, Command::MergeCopy(step));
                let refusal = match self.admission.propose(proposal).await {
                    Ok(answer) => answer.result.err(),
                    Err(Failure::Refused(refusal)) => Some(refusal),
                    Err(failure) => return Err(failure),
                };
                refusals.extend(
                    name.zip(refusal)
                        .map(|(name, why)| format!("{name}: {why}")),
                );
            }
        }
        Ok(refusals)
    }
}
