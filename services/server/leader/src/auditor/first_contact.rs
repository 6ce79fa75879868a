//! No address of a subnet goes out before the audit has compared it. So each network's first ADD, in a term and after a change of the
//! subnets, waits for a round. It waits for a limited time: without a witness, ADDs go on.

use super::Auditor;
use super::Term;
use berth_domain::Ledger;
use berth_domain::command::Command;
use berth_domain::id::NetworkName;
use berthd_replica::request::Allocate;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep, timeout};

/// For the operator's first list.
const FACTS_WITHIN: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Agents look for new containers each second, and report them at once.
const REPORTED_WITHIN: Duration = Duration::from_millis(1_500);
/// Whoever makes names up gets no more memory.
const NETWORKS_MAX: usize = 4_096;

impl Auditor {
    /// The audit's only cost for an ordinary ADD.
    pub(crate) fn delays(&self, request: &Allocate) -> bool {
        let shared = self.state();
        shared.is_running
            && (!shared.compared.contains(&request.key.network) || shared.bars(&request.offered))
    }

    /// Waits for the network's first round, and drops an offer that has an unknown user.
    pub(crate) async fn wait_for_round(self: &Arc<Self>, request: &mut Allocate) {
        let (began, wait_max) = (
            Instant::now(),
            Duration::from_millis(request.deadline_ms / 2),
        );
        // In a task of its own, so that the round ends even if this ADD goes on without it.
        let round = tokio::spawn(
            self.clone()
                .first_round(request.key.network.clone(), FACTS_WITHIN.min(wait_max / 2)),
        );
        drop(timeout(wait_max, round).await);
        request.deadline_ms -= began.elapsed().min(wait_max).as_millis() as u64;
        if self.state().bars(&request.offered) {
            request.offered.clear();
        }
    }

    async fn first_round(self: Arc<Self>, network: NetworkName, facts_within: Duration) {
        let is_compared = || self.state().compared.contains(&network);
        if is_compared() {
            return;
        }
        let look = self.reads.read_stale(|ledger, _| {
            (!ledger.is_recovering()).then(|| ledger.allocations_len() == 0)
        });
        let Ok(Some(is_new_cluster)) = look.await else {
            return;
        };
        // A cluster with pods was compared under a former leader, and an election must not hold its ADDs up.
        if is_new_cluster && !is_compared() {
            self.wait_for_facts(facts_within).await;
        }
        let term = self.lock().await;
        if !is_compared()
            && let Some(_locked) = self.run_round(term).await
        {
            let mut shared = self.state();
            if shared.compared.len() >= NETWORKS_MAX {
                shared.compared.clear();
            }
            if !shared.has_new_leases() {
                shared.compared.insert(network.clone());
            }
        }
    }

    /// Holds ADDs back if the command may make more addresses available. Run a round with the lock once it is applied.
    pub(crate) async fn pause_for_new_addresses(
        &self,
        command: &Command,
    ) -> Option<OwnedMutexGuard<Term>> {
        let adds_addresses = matches!(
            command,
            Command::CreateVSwitch(_)
                | Command::SetVSwitch(_)
                | Command::NoteVSwitch(_)
                | Command::Import(_)
                | Command::Recover(_)
        );
        if !adds_addresses || !self.state().is_running {
            return None;
        }
        // Just after an election, the operator's list is still on its way.
        if matches!(command, Command::CreateVSwitch(_) | Command::Import(_)) {
            self.wait_for_facts(REPORTED_WITHIN).await;
        }
        let term = self.lock().await;
        self.state().compared.clear();
        Some(term)
    }

    /// Before an ADD creates its subnet. Another IPAM may have served the network until just now, and the leader cannot call the agents.
    pub(crate) async fn wait_for_other_nodes(&self, request: &Allocate) {
        if !self.state().is_running {
            return;
        }
        let (own, wait_max) = (
            request.node.clone(),
            Duration::from_millis(request.deadline_ms / 4),
        );
        let has_others = move |ledger: &Ledger| {
            ledger
                .nodes()
                .any(|node| node.name != own && ledger.open_session(node.id).is_some())
        };
        if self
            .reads
            .read_stale(move |ledger, _| has_others(ledger))
            .await
            .unwrap_or(false)
        {
            sleep(REPORTED_WITHIN.min(wait_max)).await;
        }
        self.wait_for_facts(FACTS_WITHIN.min(wait_max)).await;
    }

    async fn wait_for_facts(&self, within: Duration) {
        let end = Instant::now() + within;
        while self.reads.facts().is_loading() && Instant::now() < end {
            sleep(LOOK_EVERY).await;
        }
    }
}
