//! The leader's memory of nodes: each agent's last renewal, the sandboxes that it misses, and the boots in which runtimes have
//! called.
//!
//! None of it is in the log. A new leader begins with nothing, so that every session has a full lifetime from its beginning.
//! That a session ends, and what that frees, the ledger decides.

mod agent_version;
mod boots;
mod bridges;
mod difference;
mod fences;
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
use berth_domain::row::Session;
use berthd_replica::failure::Failure;
use bridges::Bridges;
use state::SessionsState;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// When to try again while a session is just being ended: by then the ledger has said it.
const ENDING_AGAIN_MS: u64 = 500;

/// Clones share their state.
#[derive(Clone)]
pub struct Sessions {
    clock: Arc<dyn Clock>,
    times: Times,
    state: Arc<Mutex<SessionsState>>,
    /// Whoever leads: a network keeps its plugin.
    bridges: Arc<Mutex<Bridges>>,
    missing_enis: Arc<Mutex<BTreeMap<NodeName, MissingEnis>>>,
}

// === impl Sessions ===

impl Sessions {
    /// Remembers nothing before [`Sessions::lead`].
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

    /// How long sessions live.
    pub fn times(&self) -> Times {
        self.times
    }

    /// Begins a term. Every session gets its full TTL.
    pub fn lead(&self) {
        *self.state() = SessionsState::leading(self.clock.now_ms());
    }

    /// The leadership is lost: nothing that comes now keeps a session alive.
    pub(crate) fn resign(&self) {
        *self.state() = SessionsState::default();
        self.all_missing_enis().clear();
    }

    /// Extends a session. Call it before confirming the leadership and answering, so that no acknowledged session ends.
    /// Refused while the session's end is being proposed.
    pub fn extend(&self, session: SessionEpoch) -> Result<(), Failure> {
        let now_ms = self.clock.now_ms();
        let heard = self.state().hear(session, now_ms);
        Self::heard(heard)
    }

    /// Like [`Self::extend`], with the boot time at which the node recorded the renewal; 0 = it did not.
    pub fn record_renewal(&self, session: SessionEpoch, sent_at_ms: u64) -> Result<(), Failure> {
        let now_ms = self.clock.now_ms();
        let heard = self.state().record_renewal(session, sent_at_ms, now_ms);
        Self::heard(heard)
    }

    fn heard(is_alive: Option<bool>) -> Result<(), Failure> {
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

    /// Returns the sessions that have expired, each once until [`Sessions::keep`].
    pub fn due(&self, open: impl Iterator<Item = SessionEpoch>) -> Vec<SessionEpoch> {
        let now_ms = self.clock.now_ms();
        self.state().due(open, now_ms, self.times)
    }

    /// Takes over from the ledger whether a session has a long lease. That may lag by seconds, because no session is so short.
    pub(crate) fn follow_lease(&self, session: &Session) {
        let now_ms = self.clock.now_ms();
        let is_long = session.long_lease.is_some();
        self.state().set_long_lease(session.epoch, is_long, now_ms);
    }

    /// All nodes whose certificates are revoked or have expired, with their open sessions. They cannot speak, so their silence
    /// ends no session and frees nothing.
    pub fn lock_out(&self, nodes: BTreeMap<NodeId, Option<SessionEpoch>>) {
        self.state().locked_out = nodes;
    }

    pub fn is_locked_out(&self, node: NodeId) -> bool {
        self.state().locked_out.contains_key(&node)
    }

    /// Cancels a session's end that did not reach the ledger.
    pub fn keep(&self, session: SessionEpoch) {
        self.state().keep(session);
    }

    /// The time since the agent's last renewal, and until its session expires.
    pub fn left(&self, session: SessionEpoch) -> Option<TimeLeft> {
        let now_ms = self.clock.now_ms();
        self.state().left(session, now_ms, self.times)
    }

    /// Replaces the sandboxes that an agent reports as missing.
    pub fn report_missing(&self, session: SessionEpoch, missed: Vec<Missed>) {
        let now_ms = self.clock.now_ms();
        self.state().miss(session, missed, now_ms);
    }

    /// Replaces the binds whose sandboxes an agent reports as running.
    pub fn report_running(
        &self,
        session: SessionEpoch,
        living: BTreeSet<Generation>,
        at: Revision,
    ) {
        self.state().see(session, living, at);
    }

    /// Whether the agent has reported since this bind.
    pub fn has_reported(&self, session: SessionEpoch, generation: Generation) -> bool {
        self.state().has_looked(session, generation)
    }

    /// Whether the agent's last report has this bind's sandbox.
    pub fn sees(&self, session: SessionEpoch, generation: Generation) -> bool {
        self.state().sees(session, generation)
    }

    /// Whether an agent misses the sandbox of this bind now.
    pub fn misses(&self, session: SessionEpoch, generation: Generation) -> bool {
        self.state().misses(session, generation)
    }

    /// Records that a runtime has called under this node's name, from whichever machine.
    pub(crate) fn hear_runtime(&self, node: NodeId) {
        let now_ms = self.clock.now_ms();
        self.state().runtime_heard_at_ms.insert(node, now_ms);
    }

    /// For how long runtimes of the node have asked in a later boot only; none = it may be in this one.
    pub(crate) fn over_for(&self, node: NodeId, boot: &BootId) -> Option<u64> {
        let now_ms = self.clock.now_ms();
        self.state().boots.over_for(node, boot, now_ms)
    }

    /// How long ago a runtime of the node asked for something; none = this leader has not heard of one.
    pub(crate) fn runtime_heard_ms_ago(&self, node: NodeId) -> Option<u64> {
        let now_ms = self.clock.now_ms();
        Some(now_ms.saturating_sub(*self.state().runtime_heard_at_ms.get(&node)?))
    }

    /// Monotonic, without the time in which this leader was stopped; none = it does not lead.
    pub fn served_ms(&self) -> Option<u64> {
        let now_ms = self.clock.now_ms();
        self.state().served_ms(now_ms)
    }

    /// Those that were missed long enough, each once.
    pub(crate) fn take_gone(&self) -> Vec<Gone> {
        self.state().take_gone()
    }

    /// Replaces the differences between an agent's pods and the ledger.
    pub fn report_differences(&self, session: SessionEpoch, differences: Vec<Difference>) {
        self.state().differ(session, differences);
    }

    pub fn differences(&self, session: SessionEpoch) -> Vec<Difference> {
        self.state().differences(session)
    }

    /// Records a release that the holder's agent has not confirmed, so the address may still be open there.
    pub fn mark_unconfirmed(&self, session: SessionEpoch, generation: Generation) {
        let now_ms = self.clock.now_ms();
        self.state().mark_unconfirmed(session, generation, now_ms);
    }

    pub fn clear_unconfirmed(&self, generation: Generation) {
        self.state().clear_unconfirmed(generation);
    }

    /// Replaces the binds whose addresses an agent keeps open; none = the agent is too old to report them.
    pub fn report_open(&self, session: SessionEpoch, open: Option<&[Generation]>) {
        self.state().keeps_open(session, open);
    }

    /// The agent that may still keep this released bind's address open, and for how long at most.
    pub fn unconfirmed_release(&self, generation: Generation) -> Option<UnconfirmedRelease> {
        let now_ms = self.clock.now_ms();
        self.state().doubted(generation, now_ms, self.times)
    }

    /// Confirms a renewal of this boot. So any boot that has asked for its node before is another machine.
    pub fn renewed(&self, speaks: &BootId, sent_at_ms: u64) {
        self.state().renewed(speaks, sent_at_ms);
    }

    /// Whether a new boot may take over the node of the last one. `session` is the last boot's, while it is open.
    pub fn follow(
        &self,
        (speaks, session): (&BootId, Option<SessionEpoch>),
        claimant: &Claimant,
    ) -> Result<(), Contested> {
        let now_ms = self.clock.now_ms();
        let last = (speaks, session);
        self.state().follow(last, claimant, now_ms, self.times)
    }

    /// Records a machine with another identity that has asked for this boot's node.
    pub fn refuse(&self, speaks: &BootId, claimant: &Claimant) {
        let now_ms = self.clock.now_ms();
        self.state().refuse(speaks, claimant, now_ms);
    }

    /// Forgets a boot whose node has passed to another one.
    pub fn settle(&self, before: &BootId) {
        self.state().settle(before);
    }

    /// The boots that are certainly other machines than this one, for the ledger.
    pub fn known_clones(&self, speaks: &BootId) -> Vec<BootId> {
        self.state().known_clones(speaks)
    }

    /// Other machines that use the node name of this boot.
    pub fn rivals(&self, speaks: &BootId) -> Vec<Rival> {
        let now_ms = self.clock.now_ms();
        self.state().rivals(speaks, now_ms)
    }

    /// Whether the agent of this session was heard of so lately that its node is in the same boot.
    pub(crate) fn speaks(&self, session: SessionEpoch) -> bool {
        let now_ms = self.clock.now_ms();
        self.state().speaks(session, now_ms, self.times)
    }

    /// A shim says whether its plugin is a bridge that is the pods' gateway.
    pub fn note_plugin(&self, key: &AttachmentKey, is_gateway: bool) {
        self.bridges().note(key, is_gateway);
    }

    /// None until a shim has reported it to this replica.
    pub fn has_bridge(&self, cluster: &str, network: &str) -> Option<bool> {
        self.bridges().is_gateway(cluster, network)
    }

    fn bridges(&self) -> MutexGuard<'_, Bridges> {
        self.bridges.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks agents to return these addresses, and lends no more of them.
    pub fn recall(&self, lent: Lent) {
        let now_ms = self.clock.now_ms();
        self.state().wanted.add(lent, now_ms);
    }

    /// The addresses that are recalled for somebody who has named them. No other pod gets them meanwhile.
    pub fn recalled_addresses(&self) -> Vec<IpAddr> {
        let now_ms = self.clock.now_ms();
        self.state().wanted.named(now_ms)
    }

    /// Whether a node's agent is to return what it was lent of a vSwitch.
    pub fn is_recalled(&self, node: &NodeName, vswitch: VSwitchId) -> bool {
        let state = self.state();
        let wanted = &state.wanted;
        let now_ms = self.clock.now_ms();
        !wanted.is_empty()
            && (wanted.has(&Lent::Of(vswitch), now_ms)
                || wanted.has(&Lent::To(node.clone()), now_ms))
    }

    fn state(&self) -> MutexGuard<'_, SessionsState> {
        // Nothing in here panics between two writes, so a poisoned state is whole.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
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
