//! Makes sure that Berth assigns no address from a subnet before the audit has checked which of its
//! addresses are already in use.
//!
//! A network's first ADD waits for an audit round. This happens again in each raft term, and after
//! each change to the subnets. The wait is limited, so ADDs continue even if no reports arrive.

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

/// The longest time that an ADD waits for the operator's first full report of the Kubernetes state.
const FACTS_WITHIN: Duration = Duration::from_secs(5);
/// How often to check whether the operator's first report has arrived.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for agents to report the addresses of new containers. Agents check for new
/// containers every second, and report them immediately.
const REPORTED_WITHIN: Duration = Duration::from_millis(1_500);
/// The maximum number of networks remembered as already audited. It keeps a client from exhausting
/// memory by inventing network names.
const NETWORKS_MAX: usize = 4_096;

impl Auditor {
    /// Returns true if the ADD must call `wait_for_round` first. That is the case if its network
    /// has not been audited yet. It is also the case if the agent offers an address for the pod
    /// that something else already uses.
    ///
    /// This check is the audit's only cost for an ordinary ADD.
    pub(crate) fn must_delay(&self, request: &Allocate) -> bool {
        let shared = self.state();
        shared.is_running
            && (!shared.compared.contains(&request.key.network)
                || shared.blocks_any(&request.offered))
    }

    /// Waits until the request's network has been audited, for at most half of the request's
    /// deadline.
    ///
    /// The agent may have offered addresses for the pod. If the audit found that one of them is
    /// already in use, all are removed from the request.
    pub(crate) async fn wait_for_round(self: &Arc<Self>, request: &mut Allocate) {
        let began = Instant::now();
        let wait_max = Duration::from_millis(request.deadline_ms / 2);
        // Run the round in its own task, so that it finishes even if this ADD stops waiting for it.
        let round = tokio::spawn(
            self.clone()
                .first_round(request.key.network.clone(), FACTS_WITHIN.min(wait_max / 2)),
        );
        drop(timeout(wait_max, round).await);
        request.deadline_ms -= began.elapsed().min(wait_max).as_millis() as u64;
        if self.state().blocks_any(&request.offered) {
            request.offered.clear();
        }
    }

    async fn first_round(self: Arc<Self>, network: NetworkName, facts_within: Duration) {
        let is_compared = || self.state().compared.contains(&network);
        if is_compared() {
            return;
        }
        let query = self.reads.read_stale(|ledger, _| {
            (!ledger.is_recovering()).then(|| ledger.allocations_len() == 0)
        });
        let Ok(Some(is_new_cluster)) = query.await else {
            return;
        };
        // Wait for the operator's report only if no address is allocated yet. A cluster with pods
        // was already audited by a previous leader, and an election must not delay its ADDs.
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

    /// Pauses ADDs if the command may make new addresses available, so that the audit can check
    /// those addresses first.
    ///
    /// Returns the audit's lock if ADDs were paused. After the command is applied, the caller must
    /// pass the lock to `run_round`.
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
        // Wait for the operator's report of the Kubernetes state, which may not have arrived yet
        // just after an election.
        if matches!(command, Command::CreateVSwitch(_) | Command::Import(_)) {
            self.wait_for_facts(REPORTED_WITHIN).await;
        }
        let term = self.lock().await;
        self.state().compared.clear();
        Some(term)
    }

    /// Gives the operator and the other nodes' agents time to report which addresses are in use.
    /// Called before an ADD creates a vSwitch for its subnet.
    ///
    /// Another IPAM plugin may have assigned addresses in this subnet until just now. The leader
    /// cannot query the agents, so it has to wait for their reports.
    pub(crate) async fn wait_for_other_nodes(&self, request: &Allocate) {
        if !self.state().is_running {
            return;
        }
        let own = request.node.clone();
        let wait_max = Duration::from_millis(request.deadline_ms / 4);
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
            sleep(POLL_INTERVAL).await;
        }
    }
}
