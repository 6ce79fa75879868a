//! Creates provisional claims for the addresses that pods and pod templates name, so that no other
//! pod gets them before their own pod starts. An address that is not available yet is earmarked
//! instead, and so is an address that an IPClaim waits for. This runs on the leader.
//!
//! [`berthd_allocator::claims::named`] finds those addresses. The claims are proposed through the
//! admission gate, which takes a warm address back from its node.

use crate::backend::Backend;
use berth_domain::Ledger;
use berth_domain::command::{AwaitAddress, Command};
use berth_domain::id::{ClaimName, ClusterName};
use berthd_allocator::claims::awaited;
use berthd_allocator::claims::named::{Obstacle, Unheld, provisional_claim, unheld};
use berthd_replica::failure::Failure;
use berthd_replica::versions::server_proposal;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the leader checks whether an object has begun to name an address.
const POLL_EVERY: Duration = Duration::from_millis(250);
/// How often all named addresses are compared with the ledger, which may have changed too.
const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// The pause before a claim that the ledger has refused is proposed again.
const RETRY_CLAIM_AFTER: Duration = Duration::from_secs(4);
/// The pause before an earmark that the ledger has refused, usually for a quota, is proposed again.
const RETRY_EARMARK_AFTER: Duration = Duration::from_secs(30);
const NAMED: &str = "a pod or a pod template names the address";
const AWAITED: &str = "a pod, a pod template or an IPClaim waits for the address";
const UNNAMED: &str = "nothing waits for the address any more";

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
    retry_claim_at: BTreeMap<ClaimName, Instant>,
    /// The earmarks that the ledger has refused, each with the time of its next attempt.
    retry_earmark_at: BTreeMap<(ClaimName, IpAddr), Instant>,
}

impl Holder {
    /// Tries once to create a claim for each named address that has none, and earmarks the
    /// addresses that are not available yet.
    pub(crate) async fn hold_all(&mut self, backend: &Backend) -> Result<(), Failure> {
        self.retry_claim_at.retain(|_, at| Instant::now() < *at);
        self.retry_earmark_at.retain(|_, at| Instant::now() < *at);
        let facts = backend.reads.facts();
        let namespaces = facts.namers();
        let honouring = clusters_honouring_peers(backend);
        let ledger = backend.reads.read_stale(|ledger, _| ledger.clone()).await?;
        let mut available = Vec::new();
        let mut waiting = Vec::new();
        for namespace in &namespaces {
            let honours_peers = honouring.contains(&namespace.cluster);
            for unheld in unheld(&ledger, facts, namespace, honours_peers) {
                match unheld.obstacle {
                    None => available.push(unheld),
                    Some(Obstacle::DynamicPod(_)) => waiting.push(unheld),
                    Some(Obstacle::Other(_)) => {}
                }
            }
            tokio::task::yield_now().await;
        }
        // Create the claims first. A namespace that has just released an address must get it back
        // before another namespace can earmark it.
        for unheld in available {
            if !self.create_claim(backend, &unheld).await? {
                waiting.push(unheld);
            }
        }
        let ledger = backend.reads.read_stale(|ledger, _| ledger.clone()).await?;
        let of_templates = waiting
            .iter()
            .flat_map(|unheld| awaited::earmarks(&ledger, &unheld.name, &unheld.addresses));
        let mut commands = awaited::due(&ledger, facts);
        commands.extend(of_templates);
        drop(ledger);
        for command in commands {
            self.change_earmark(backend, command).await?;
        }
        Ok(())
    }

    /// Returns true if the claim was created.
    async fn create_claim(&mut self, backend: &Backend, unheld: &Unheld) -> Result<bool, Failure> {
        if self.retry_claim_at.contains_key(&unheld.name) {
            return Ok(false);
        }
        // Read the ledger again, because the previous claim may have taken the next free address of
        // the other IP family.
        let name = unheld.name.clone();
        let addresses = unheld.addresses.clone();
        let query = move |ledger: &Ledger| provisional_claim(ledger, &name, &addresses);
        let Ok(claim) = backend.reads.read(query).await? else {
            return Ok(false);
        };
        let proposal = server_proposal(NAMED, Command::CreateProvisionalClaim(claim));
        let answer = match backend.admission.propose(proposal).await {
            // The address is lent to an agent, which has been asked to return it. Continue with the
            // other claims instead of waiting.
            Err(Failure::Unavailable { .. }) => return Ok(false),
            answer => answer?,
        };
        if answer.result.is_err() {
            let retry_at = Instant::now() + RETRY_CLAIM_AFTER;
            self.retry_claim_at.insert(unheld.name.clone(), retry_at);
        }
        Ok(answer.result.is_ok())
    }

    async fn change_earmark(
        &mut self,
        backend: &Backend,
        command: AwaitAddress,
    ) -> Result<(), Failure> {
        let key = (command.claim.clone(), command.address);
        if self.retry_earmark_at.contains_key(&key) {
            return Ok(());
        }
        let reason = if command.is_awaited { AWAITED } else { UNNAMED };
        let proposal = server_proposal(reason, Command::AwaitAddress(command));
        if backend.admission.propose(proposal).await?.result.is_err() {
            let retry_at = Instant::now() + RETRY_EARMARK_AFTER;
            self.retry_earmark_at.insert(key, retry_at);
        }
        Ok(())
    }
}
