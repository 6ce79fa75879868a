//! Creates provisional claims for the addresses that pods and pod templates name, so that no other
//! pod gets them before their own pod starts. This runs on the leader.
//!
//! [`berthd_allocator::claims::named`] finds those addresses. The claims are proposed through the
//! admission gate, which takes a warm address back from its node.

use crate::backend::Backend;
use berth_domain::Ledger;
use berth_domain::command::Command;
use berth_domain::id::{ClaimName, ClusterName};
use berthd_allocator::claims::named::{Unheld, provisional_claim, unheld};
use berthd_replica::failure::Failure;
use berthd_replica::versions::server_proposal;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the leader checks whether an object has begun to name an address.
const POLL_EVERY: Duration = Duration::from_millis(250);
/// How often all named addresses are compared with the ledger, which may have changed too.
const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// The pause before a claim that the ledger has refused is proposed again.
const RETRY_AFTER: Duration = Duration::from_secs(4);
const REASON: &str = "a pod or a pod template names the address";

/// Holds the named addresses while this replica is the leader. Never returns.
pub async fn supervise(backend: Backend) {
    let mut holder = Holder::default();
    let mut compared_version = 0;
    let mut compare_at = Instant::now();
    loop {
        sleep(POLL_EVERY).await;
        let version = backend.reads.facts().namers_version();
        let is_due = version != compared_version || compare_at <= Instant::now();
        if is_due && backend.reads.role().leads() {
            if let Err(reason) = holder.hold_all(&backend).await {
                tracing::debug!(%reason, "cannot hold the named addresses; trying again");
            }
            compared_version = version;
            compare_at = Instant::now() + COMPARE_EVERY;
        }
    }
}

/// Returns the clusters in which a network honours the annotations of other IP address managers.
/// The leader learns that from the network's ADDs.
pub fn clusters_honouring_peers(backend: &Backend) -> BTreeSet<ClusterName> {
    let definitions = backend.admission.definitions().into_iter();
    definitions
        .filter(|(_, definition)| definition.peer_annotations)
        .map(|(key, _)| key.cluster)
        .collect()
}

#[derive(Default)]
pub(crate) struct Holder {
    /// The claims that the ledger has refused, each with the time of its next attempt.
    retry_at: BTreeMap<ClaimName, Instant>,
}

impl Holder {
    /// Tries once to create a claim for each named address that has none.
    pub(crate) async fn hold_all(&mut self, backend: &Backend) -> Result<(), Failure> {
        let facts = backend.reads.facts();
        let namespaces = facts.namers();
        if namespaces.is_empty() {
            return Ok(());
        }
        self.retry_at.retain(|_, at| Instant::now() < *at);
        let honouring = clusters_honouring_peers(backend);
        let ledger = backend.reads.read_stale(|ledger, _| ledger.clone()).await?;
        for namespace in &namespaces {
            let honours_peers = honouring.contains(&namespace.cluster);
            for unheld in unheld(&ledger, facts, namespace, honours_peers) {
                if unheld.obstacle.is_none() && !self.retry_at.contains_key(&unheld.name) {
                    self.hold(backend, unheld).await?;
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn hold(&mut self, backend: &Backend, unheld: Unheld) -> Result<(), Failure> {
        let name = unheld.name.clone();
        // Read the ledger again, because the previous claim may have taken the next free address of
        // the other IP family.
        let query =
            move |ledger: &Ledger| provisional_claim(ledger, &unheld.name, &unheld.addresses);
        let Ok(claim) = backend.reads.read(query).await? else {
            return Ok(());
        };
        let proposal = server_proposal(REASON, Command::CreateProvisionalClaim(claim));
        match backend.admission.propose(proposal).await {
            Ok(answer) if answer.result.is_err() => {
                self.retry_at.insert(name, Instant::now() + RETRY_AFTER);
            }
            Ok(_) => {}
            // An agent has been asked to return the address. That must not delay the other claims.
            Err(Failure::Unavailable { .. }) => {}
            Err(failure) => return Err(failure),
        }
        Ok(())
    }
}
