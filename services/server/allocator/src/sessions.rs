//! The leader's in-memory state about nodes. It records each agent's last session renewal and
//! reports, and the boot IDs in the calls of each container runtime.
//!
//! None of this is in the raft log. A new leader starts with no state, so it gives every session a
//! full lifetime from the start of its term. This module only detects that a session has run out.
//! The ledger decides whether the session ends, and which addresses that frees.

mod agent_version;
mod boots;
mod bridges;
mod difference;
mod fences;
mod homes;
mod machines;
mod missing;
mod missing_enis;
mod network_problems;
mod outside;
mod probes;
mod recalls;
mod rivals;
mod state;
#[cfg(test)]
mod tests;
mod unconfirmed;
mod unshaped;

pub(crate) use boots::Call;
pub use difference::Difference;
pub use fences::FenceReport;
pub(crate) use homes::Home;
pub(crate) use missing::Gone;
pub use missing::Missed;
pub use missing_enis::MissingEnis;
pub use network_problems::NetworkProblem;
pub use outside::{ESTABLISHED, Expected, OutsideReport, OutsideStatus, Probe};
pub(crate) use probes::ProbeTarget;
pub use recalls::Lent;
pub use rivals::{Claimant, Former, Rival};
pub(crate) use state::UnconfirmedRelease;
pub use state::{Contested, TimeLeft, Times};
pub use unshaped::Unshaped;

use berth_actors::Clock;
use berth_domain::id::{
    AttachmentKey, BootId, Generation, NodeId, NodeName, Revision, SessionEpoch, VSwitchId,
};
use berth_domain::row::{Node, Session};
use berthd_replica::failure::Failure;
use bridges::Bridges;
use parking_lot::{Mutex, MutexGuard};
use state::SessionsState;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// The retry delay for a renewal that arrives while the session's expiry is being proposed. The
/// ledger will have decided by then.
const ENDING_AGAIN_MS: u64 = 500;

/// The leader's in-memory record of the agents' sessions and reports. All clones share the same
/// state.
#[derive(Clone)]
pub struct Sessions {
    clock: Arc<dyn Clock>,
    times: Times,
    state: Arc<Mutex<SessionsState>>,
    /// The networks that use a bridge as their pods' gateway. This is kept across leader terms,
    /// because a network's CNI plugin does not change with the leader.
    bridges: Arc<Mutex<Bridges>>,
    missing_enis: Arc<Mutex<BTreeMap<NodeName, MissingEnis>>>,
}

// === impl Sessions ===

impl Sessions {
    /// Creates an empty record. No session is tracked until [`Sessions::lead`] is called.
    pub fn new(clock: Arc<dyn Clock>, times: Times) -> Self {
        let state = Arc::default();
        Self {
            clock,
            times,
            state,
            bridges: Arc::default(),
            missing_enis: Arc::default(),
        }
    }

    /// Returns the configured lifetimes of sessions.
    pub fn times(&self) -> Times {
        self.times
    }

    /// Starts tracking sessions for a new leader term. Every session gets its full TTL from now.
    pub fn lead(&self) {
        *self.state() = SessionsState::leading(self.clock.now_ms());
    }

    /// Discards the state, because this server has lost the leadership. From now on, no renewal
    /// extends a session here.
    pub(crate) fn resign(&self) {
        *self.state() = SessionsState::default();
        self.all_missing_enis().clear();
    }

    /// Extends a session. Fails if the session's expiry is already being proposed.
    ///
    /// Call this first, before confirming the leadership and replying to the agent. That order
    /// ensures that a session never expires right after the agent was told that it was renewed.
    pub fn extend(&self, session: SessionEpoch) -> Result<(), Failure> {
        let now_ms = self.clock.now_ms();
        let is_alive = self.state().extend(session, now_ms);
        Self::renewal_result(is_alive)
    }

    /// Extends a session like [`Self::extend`], and records the renewal's timestamp. The agent
    /// saves that timestamp on its node, as a time since boot, and sends it as `sent_at_ms`. The
    /// value is 0 if the agent saved none.
    pub fn record_renewal(&self, session: SessionEpoch, sent_at_ms: u64) -> Result<(), Failure> {
        let now_ms = self.clock.now_ms();
        let is_alive = self.state().record_renewal(session, sent_at_ms, now_ms);
        Self::renewal_result(is_alive)
    }

    fn renewal_result(is_alive: Option<bool>) -> Result<(), Failure> {
        match is_alive {
            None => Err(Failure::NotLeader {
                leader_endpoint: None,
            }),
            Some(true) => Ok(()),
            Some(false) => Err(Failure::Busy {
                what: "it is still closing this berth-agent's session",
                retry_after_ms: ENDING_AGAIN_MS,
            }),
        }
    }

    /// Returns the sessions among `open` that have expired. Each is returned only once, unless
    /// [`Sessions::cancel_expiry`] is called for it.
    pub fn take_expired(&self, open: impl Iterator<Item = SessionEpoch>) -> Vec<SessionEpoch> {
        let now_ms = self.clock.now_ms();
        self.state().due(open, now_ms, self.times)
    }

    /// Records whether the session has a long lease, which extends its lifetime. The flag is copied
    /// from the ledger. It may lag by a few seconds, which is harmless because no session expires
    /// that quickly.
    pub(crate) fn follow_lease(&self, session: &Session) {
        let now_ms = self.clock.now_ms();
        let is_long = session.long_lease.is_some();
        self.state().set_long_lease(session.epoch, is_long, now_ms);
    }

    /// Sets the nodes whose certificates are revoked or expired, each with its open session. The
    /// agents of these nodes may be running, but cannot renew their sessions. So the missing
    /// renewals must not expire a session or free any address.
    pub fn lock_out(&self, nodes: BTreeMap<NodeId, Option<SessionEpoch>>) {
        self.state().locked_out = nodes;
    }

    pub fn is_locked_out(&self, node: NodeId) -> bool {
        self.state().locked_out.contains_key(&node)
    }

    /// Marks a session as open again, because the proposal to expire it has failed.
    pub fn cancel_expiry(&self, session: SessionEpoch) {
        self.state().keep(session);
    }

    /// Returns the time since the agent's last renewal, and the time until its session expires.
    pub fn time_left(&self, session: SessionEpoch) -> Option<TimeLeft> {
        let now_ms = self.clock.now_ms();
        self.state().left(session, now_ms, self.times)
    }

    /// Replaces the list of sandboxes that this session's agent reports as missing.
    pub fn report_missing(&self, session: SessionEpoch, missed: Vec<Missed>) {
        let now_ms = self.clock.now_ms();
        self.state().report_missing(session, missed, now_ms);
    }

    /// Replaces the set of allocations whose sandboxes this session's agent reports as running. The
    /// report covers allocations up to the revision `at`.
    pub fn report_running(
        &self,
        session: SessionEpoch,
        living: BTreeSet<Generation>,
        at: Revision,
    ) {
        self.state().report_running(session, living, at);
    }

    /// Returns true if the agent's last report of running sandboxes is recent enough to cover the
    /// allocation with this generation.
    pub fn has_reported(&self, session: SessionEpoch, generation: Generation) -> bool {
        self.state().has_reported(session, generation)
    }

    /// Returns true if the agent's last report lists the sandbox of this allocation as running.
    pub fn is_reported_running(&self, session: SessionEpoch, generation: Generation) -> bool {
        self.state().is_reported_running(session, generation)
    }

    /// Returns true if the agent currently reports the sandbox of this allocation as missing.
    pub fn is_reported_missing(&self, session: SessionEpoch, generation: Generation) -> bool {
        self.state().is_reported_missing(session, generation)
    }

    /// Records that a container runtime has made a call with this node's name, from any machine.
    pub(crate) fn record_runtime_call(&self, node: NodeId) {
        let now_ms = self.clock.now_ms();
        self.state().runtime_heard_at_ms.insert(node, now_ms);
    }

    /// Checks whether the node has rebooted since `boot`. Returns how long its container runtime
    /// has been calling only from a later boot at the same IP address. Returns `None` if `boot` may
    /// still be running.
    pub(crate) fn rebooted_ms_ago(&self, node: &Node, boot: &BootId) -> Option<u64> {
        let now_ms = self.clock.now_ms();
        let is_same_machine = |other: &BootId| !node.may_run_side_by_side(boot, other);
        self.state()
            .boots
            .rebooted_ms_ago(node.id, boot, now_ms, is_same_machine)
    }

    /// Returns the time since the node's container runtime last made a call, or `None` if this
    /// leader has received none.
    pub(crate) fn runtime_heard_ms_ago(&self, node: NodeId) -> Option<u64> {
        let now_ms = self.clock.now_ms();
        Some(now_ms.saturating_sub(*self.state().runtime_heard_at_ms.get(&node)?))
    }

    /// Returns how long this server has been leading, not counting any time during which its
    /// process was paused. Returns `None` if it is not the leader.
    pub fn served_ms(&self) -> Option<u64> {
        let now_ms = self.clock.now_ms();
        self.state().served_ms(now_ms)
    }

    /// Removes and returns the sandboxes that have been reported as missing for long enough to be
    /// released.
    pub(crate) fn take_gone(&self) -> Vec<Gone> {
        self.state().take_gone()
    }

    /// Replaces the differences that this session's agent has found between its pods' addresses and
    /// the ledger.
    pub fn report_differences(&self, session: SessionEpoch, differences: Vec<Difference>) {
        self.state().report_differences(session, differences);
    }

    pub fn differences(&self, session: SessionEpoch) -> Vec<Difference> {
        self.state().differences(session)
    }

    /// Records that an allocation was released without confirmation from its node's agent, so that
    /// the address may still be active on that node.
    pub fn mark_unconfirmed(&self, session: SessionEpoch, generation: Generation) {
        let now_ms = self.clock.now_ms();
        self.state().mark_unconfirmed(session, generation, now_ms);
    }

    pub fn clear_unconfirmed(&self, generation: Generation) {
        self.state().clear_unconfirmed(generation);
    }

    /// Records the agent's list of allocations whose addresses are still active on its node. Any
    /// released allocation that is not in the list thereby counts as confirmed. `open` is `None` if
    /// the renewal has no such list.
    pub fn report_open(&self, session: SessionEpoch, open: Option<&[Generation]>) {
        self.state().report_open(session, open);
    }

    /// Checks whether a released allocation's address may still be active on its old node. If so,
    /// returns the session of that node's agent, and the longest time that a new pod may still have
    /// to wait.
    pub fn unconfirmed_release(&self, generation: Generation) -> Option<UnconfirmedRelease> {
        let now_ms = self.clock.now_ms();
        self.state()
            .unconfirmed_release(generation, now_ms, self.times)
    }

    /// Records a confirmed session renewal from the agent whose boot ID is `current_boot`. Another
    /// boot may already have asked for the same node. This renewal proves that such a boot is on a
    /// different machine.
    pub fn renewed(&self, current_boot: &BootId, sent_at_ms: u64) {
        self.state().renewed(current_boot, sent_at_ms);
    }

    /// Checks whether `claimant`, an agent with a new boot ID, may take over a node. `current_boot`
    /// is the node's current boot ID, and `session` is the session of that boot, if it is still
    /// open.
    pub fn check_takeover(
        &self,
        current_boot: &BootId,
        session: Option<SessionEpoch>,
        claimant: &Claimant,
    ) -> Result<(), Contested> {
        let now_ms = self.clock.now_ms();
        self.state()
            .check_takeover(current_boot, session, claimant, now_ms, self.times)
    }

    /// Records that a machine with a different identity has asked for a node's session.
    /// `current_boot` is the node's current boot ID.
    pub fn refuse(&self, current_boot: &BootId, claimant: &Claimant) {
        let now_ms = self.clock.now_ms();
        self.state().refuse(current_boot, claimant, now_ms);
    }

    /// Called when a new boot has taken over a node from the boot `before`. Forgets the other
    /// machines that had competed with the old boot for that node.
    pub fn forget_rivals(&self, before: &BootId) {
        self.state().forget_rivals(before);
    }

    /// Returns the boot IDs of other machines that have certainly asked for the same node as the
    /// boot `current_boot`. The caller records them in the ledger.
    pub fn known_clones(&self, current_boot: &BootId) -> Vec<BootId> {
        self.state().known_clones(current_boot)
    }

    /// Returns the other machines that recently used the same node name as the boot `current_boot`.
    pub fn rivals(&self, current_boot: &BootId) -> Vec<Rival> {
        let now_ms = self.clock.now_ms();
        self.state().rivals(current_boot, now_ms)
    }

    /// Returns true if the session was renewed so recently that its node must still be in the same
    /// boot.
    pub(crate) fn is_recently_renewed(&self, session: SessionEpoch) -> bool {
        let now_ms = self.clock.now_ms();
        self.state()
            .is_recently_renewed(session, now_ms, self.times)
    }

    /// Records whether a network's main plugin is a bridge that acts as the pods' gateway, as the
    /// CNI plugin reports with an ADD.
    pub fn note_plugin(&self, key: &AttachmentKey, is_gateway: bool) {
        self.bridges().note(key, is_gateway);
    }

    /// Returns whether the network's main plugin is a bridge that acts as the pods' gateway.
    /// Returns `None` until an ADD has reported that to this server.
    pub fn has_bridge(&self, cluster: &str, network: &str) -> Option<bool> {
        self.bridges().is_gateway(cluster, network)
    }

    fn bridges(&self) -> MutexGuard<'_, Bridges> {
        self.bridges.lock()
    }

    /// Asks the agents to return the selected addresses, which were lent to them. For a while,
    /// these addresses are not lent out again.
    pub fn recall(&self, lent: Lent) {
        let now_ms = self.clock.now_ms();
        self.state().recalls.add(lent, now_ms);
    }

    /// Returns the lent addresses that are being recalled because they were explicitly requested.
    /// No other pod gets them meanwhile.
    pub fn recalled_addresses(&self) -> Vec<IpAddr> {
        let now_ms = self.clock.now_ms();
        self.state().recalls.named(now_ms)
    }

    /// Returns true if the node's agent must return the addresses of this vSwitch that were lent to
    /// it.
    pub fn is_recalled(&self, node: &NodeName, vswitch: VSwitchId) -> bool {
        let state = self.state();
        let wanted = &state.recalls;
        let now_ms = self.clock.now_ms();
        !wanted.is_empty()
            && (wanted.has(&Lent::Of(vswitch), now_ms)
                || wanted.has(&Lent::To(node.clone()), now_ms))
    }

    fn state(&self) -> MutexGuard<'_, SessionsState> {
        self.state.lock()
    }
}

impl fmt::Debug for Sessions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Sessions")
            .field("times", &self.times)
            .finish_non_exhaustive()
    }
}
