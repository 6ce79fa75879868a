//! The state of all agent sessions on the leader. This code does no I/O, and each method takes the
//! current time as an argument.

use super::boots::Boots;
use super::difference::Difference;
use super::fences::LastReport;
use super::machines::Namesake;
use super::missing::{Gone, Missed, Missing};
use super::network_problems::Reported;
use super::outside::OutsideStatus;
use super::probes::SilentNode;
use super::recalls::Recalls;
use super::rivals::{Claimant, Former, Rival, Rivals};
use super::unconfirmed::Unconfirmed;
use super::unshaped::Unshaped;
use berth_domain::id::{BootId, Generation, NodeId, NodeName, Revision, SessionEpoch};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The timeouts of a session. The agent measures them from when it sent a renewal, and the leader
/// from when it received that renewal. The agent's timers therefore always run out first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Times {
    /// How long a session lasts after its last renewal. This value is sent to agents.
    pub ttl_ms: u64,
    /// If the agent gets no renewal confirmed for this long, its node blocks its static addresses.
    /// The time counts from when the last confirmed renewal was sent. This applies only to
    /// vSwitches with the fencing mode `lease`.
    pub fence_after_ms: u64,
    /// The extra time that the leader waits beyond the session's lifetime, to allow for clock drift
    /// and late kernel timers.
    pub drift_ms: u64,
}

/// The maximum time between two checks that counts towards the sessions' timeouts. The leader
/// checks every second. A longer gap means that its process was paused, so that it could not
/// receive renewals.
const CHECK_GAP_MAX_MS: u64 = 2_000;

/// The age of a session's last renewal, and the time until the session expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeLeft {
    /// The time since the agent last renewed the session.
    pub renewed_ms_ago: u64,
    /// The time until the session expires, unless it is renewed.
    pub expires_in_ms: u64,
}

/// Describes an agent on whose node an address may still be active, although its allocation was
/// released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnconfirmedRelease {
    /// The agent's session.
    pub session: SessionEpoch,
    /// The time until the node blocks the address by itself, if the agent does not renew its
    /// session again.
    pub silent_in_ms: u64,
}

#[derive(Debug, Default)]
pub struct SessionsState {
    /// A clock that runs only while this leader is able to serve requests. `None` if this server is
    /// not the leader.
    clock: Option<Served>,
    last_seen: BTreeMap<SessionEpoch, LastSeen>,
    missing: Missing,
    unconfirmed: Unconfirmed,
    /// The address differences that each agent has found in its pods. An agent that found none has
    /// no entry.
    differences: BTreeMap<SessionEpoch, Vec<Difference>>,
    /// For each session, the allocations whose sandboxes the agent reports as running, and the
    /// revision that the report covers.
    living: BTreeMap<SessionEpoch, (BTreeSet<Generation>, Revision)>,
    pub(super) boots: Boots,
    pub(super) namesakes: BTreeMap<NodeId, Namesake>,
    pub(super) homes: BTreeMap<NodeId, super::Home>,
    pub(super) runtime_heard_at_ms: BTreeMap<NodeId, u64>,
    /// For each session, the time at which the leader began to wait for its agent to come back. The
    /// time is on the `Served` clock. See [`super::Sessions::await_agent`].
    pub(super) awaited_since_ms: BTreeMap<SessionEpoch, u64>,
    rivals: Rivals,
    /// The nodes whose certificates the servers reject, each with its open session if it has one.
    pub(super) locked_out: BTreeMap<NodeId, Option<SessionEpoch>>,
    /// The lent addresses that agents must return.
    pub(super) recalls: Recalls,
    pub(super) network_problems: BTreeMap<SessionEpoch, Reported>,
    pub(super) outside: BTreeMap<SessionEpoch, Arc<OutsideStatus>>,
    pub(super) unshaped: BTreeMap<SessionEpoch, Arc<Unshaped>>,
    pub(super) agent_versions: BTreeMap<SessionEpoch, String>,
    pub(super) fences: BTreeMap<SessionEpoch, LastReport>,
    /// The unresponsive nodes that agents should probe, with the results so far.
    pub(super) silent_nodes: BTreeMap<NodeName, SilentNode>,
    /// The monotonic time by which every running agent will have opened a new session after a
    /// recovery.
    pub(super) reopened_by_ms: u64,
    /// The last time at which a recovery was seen in progress, on the `Served` clock.
    pub(super) recovered_at_ms: u64,
}

/// The reason why a machine may not take over a node's session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contested {
    /// The machine may be the node's own after a reboot, but that is not certain yet. It becomes
    /// certain once the previous boot has not renewed its session for this many ms.
    For(u64),
    /// The machine is certainly a different one.
    ForEver,
}

/// A clock that counts only the time during which this leader was serving. Time in which its
/// process was paused is left out, because no agent could renew then.
#[derive(Clone, Copy, Debug)]
struct Served {
    looked_at_ms: u64,
    served_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct LastSeen {
    at_ms: u64,
    /// The last time at which the servers were rejecting the node's certificate. The agent could
    /// not renew its session until then, so renewals missed before this time do not count.
    excused_until_ms: u64,
    /// True while the session's expiry is being proposed to the ledger.
    is_ending: bool,
    has_long_lease: bool,
    renewal: Renewal,
}

/// The last renewal of a session that this leader has received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Renewal {
    #[default]
    None,
    /// The agent has not saved this renewal on the node, for example because the write failed.
    Unwritten,
    /// The agent saved this renewal on the node, at this time since boot.
    Written(u64),
}

/// How often a waiting ADD checks whether the old node's agent has confirmed that it blocks the
/// address.
const UNCONFIRMED_POLL_MS: u64 = 100;

// === impl UnconfirmedRelease ===

impl UnconfirmedRelease {
    /// Returns the delay after which an ADD that is waiting for this confirmation should check
    /// again.
    pub(crate) fn recheck_in_ms(self) -> u64 {
        self.silent_in_ms.min(UNCONFIRMED_POLL_MS)
    }
}

// === impl Times ===

impl Times {
    /// Derives all times from a session's TTL. The node blocks its addresses after three quarters
    /// of the TTL, and the leader waits an extra quarter for clock drift.
    pub const fn of_ttl(ttl_ms: u64) -> Self {
        Self {
            ttl_ms,
            fence_after_ms: ttl_ms / 4 * 3,
            drift_ms: ttl_ms / 4,
        }
    }

    /// Returns the longer timeouts that apply to a session whose agent has shut down cleanly. The
    /// session then lasts five minutes by default, which matches BGP's graceful restart.
    pub const fn with_long_lease(self) -> Self {
        Self {
            ttl_ms: self.ttl_ms * 5,
            fence_after_ms: self.ttl_ms * 5,
            drift_ms: self.drift_ms,
        }
    }

    /// Returns the longest gap between two renewals of a healthy agent. The agent tries to renew
    /// three times within `fence_after_ms`. Some slack is added, because a renewal may take a few
    /// seconds to arrive.
    fn renewed_within_ms(self) -> u64 {
        (self.fence_after_ms + self.drift_ms) / 3
    }

    /// Returns how long the leader waits for a renewal before it expires the session.
    pub fn life_ms(self) -> u64 {
        self.ttl_ms + self.drift_ms
    }
}

impl Default for Times {
    /// Uses a TTL of one minute. An agent renews every 15 seconds, so two renewals can fail before
    /// a pod is cut off. An election or a restart of all servers therefore cuts off no pod.
    fn default() -> Self {
        Self::of_ttl(60_000)
    }
}

// === impl LastSeen ===

impl LastSeen {
    fn at(at_ms: u64) -> Self {
        Self {
            at_ms,
            excused_until_ms: 0,
            is_ending: false,
            has_long_lease: false,
            renewal: Renewal::None,
        }
    }

    fn times(&self, usual: Times) -> Times {
        if self.has_long_lease {
            usual.with_long_lease()
        } else {
            usual
        }
    }

    /// Returns the time since which the agent could have renewed its session, but has not.
    fn silent_since_ms(&self) -> u64 {
        self.at_ms.max(self.excused_until_ms)
    }

    /// Returns how long the agent of the current boot, `current_boot`, must be silent before a new
    /// boot is accepted as the same machine after a reboot. `former` is what the new boot has on
    /// disk about its previous boot.
    fn silence_ms(&self, current_boot: &BootId, former: &Former, times: Times) -> u64 {
        match (former.of(current_boot), self.renewal) {
            // The new boot has a record of the very last renewal, so no wait is needed. Only the
            // same machine can have that record. A clone's disk was copied earlier, so its record
            // would be older.
            (Some(at_ms), Renewal::Written(last_ms)) if at_ms >= last_ms => 0,
            _ if self.has_long_lease => self.times(times).life_ms(),
            (Some(_), _) | (None, Renewal::Unwritten) => times.renewed_within_ms(),
            (None, _) if *former == Former::Unreported => times.renewed_within_ms(),
            // The new boot has no record of the old one, so the machine was reinstalled or is a
            // different one. Wait for the whole session lifetime.
            (None, _) => times.life_ms(),
        }
    }
}

// === impl Served ===

impl Served {
    fn at(&self, now_ms: u64) -> u64 {
        self.served_ms
            + now_ms
                .saturating_sub(self.looked_at_ms)
                .min(CHECK_GAP_MAX_MS)
    }

    fn advance(&mut self, now_ms: u64) -> u64 {
        self.served_ms = self.at(now_ms);
        self.looked_at_ms = now_ms;
        self.served_ms
    }
}

// === impl SessionsState ===

impl SessionsState {
    pub(crate) fn leading(now_ms: u64) -> Self {
        let clock = Served {
            looked_at_ms: now_ms,
            served_ms: 0,
        };
        Self {
            clock: Some(clock),
            ..Self::default()
        }
    }

    /// Extends a session, and returns `Some(true)`. Returns `Some(false)` if the session's expiry
    /// is already being proposed, and `None` if this server is not the leader.
    pub fn extend(&mut self, session: SessionEpoch, now_ms: u64) -> Option<bool> {
        let at_ms = self.clock?.at(now_ms);
        let last_seen = self.last_seen.entry(session).or_insert(LastSeen::at(at_ms));
        if !last_seen.is_ending {
            last_seen.at_ms = at_ms;
        }
        Some(!last_seen.is_ending)
    }

    /// Extends a session like `extend`, and records the renewal's timestamp. The agent saves that
    /// timestamp on its node, as a time since boot, and sends it as `sent_at_ms`. The value is 0 if
    /// the agent saved none.
    pub fn record_renewal(
        &mut self,
        session: SessionEpoch,
        sent_at_ms: u64,
        now_ms: u64,
    ) -> Option<bool> {
        let is_alive = self.extend(session, now_ms)?;
        if let Some(last_seen) = self.last_seen.get_mut(&session) {
            last_seen.renewal = match (sent_at_ms, last_seen.renewal) {
                (0, _) => Renewal::Unwritten,
                // Keep the later timestamp, because renewals may arrive out of order.
                (sent, Renewal::Written(last)) => Renewal::Written(sent.max(last)),
                (sent, _) => Renewal::Written(sent),
            };
        }
        Some(is_alive)
    }

    /// Records a confirmed session renewal from the agent whose boot ID is `current_boot`. Another
    /// boot may already have asked for the same node. This renewal proves that such a boot is on a
    /// different machine.
    pub fn renewed(&mut self, current_boot: &BootId, sent_at_ms: u64) {
        self.rivals.record_renewal(current_boot, sent_at_ms);
    }

    /// Checks whether `claimant`, an agent with a new boot ID, may now take over a node.
    /// `current_boot` is the node's current boot ID, and `session` is the session of that boot, or
    /// `None` if it has ended.
    pub fn check_takeover(
        &mut self,
        current_boot: &BootId,
        session: Option<SessionEpoch>,
        claimant: &Claimant,
        now_ms: u64,
        times: Times,
    ) -> Result<(), Contested> {
        let Some(at_ms) = self.clock.map(|clock| clock.at(now_ms)) else {
            // This server is not the leader, so leave the decision to the leader.
            return Ok(());
        };
        let is_another = self.rivals.is_another(current_boot, &claimant.boot);
        let last_seen =
            session.map(|session| *self.last_seen.entry(session).or_insert(LastSeen::at(at_ms)));
        let contested = match last_seen {
            _ if is_another => Contested::ForEver,
            None => return Ok(()),
            Some(last_seen) => {
                let silence_ms = last_seen.silence_ms(current_boot, &claimant.former, times);
                // Normally, time during which the node's certificate was rejected does not count as
                // silence. But if the new boot has a record of the old one, that is additional
                // evidence of a reboot. In that case, count from the last renewal.
                let since_ms = match claimant.former.of(current_boot) {
                    Some(_) => last_seen.at_ms,
                    None => last_seen.silent_since_ms(),
                };
                if at_ms.saturating_sub(since_ms) >= silence_ms {
                    return Ok(());
                }
                Contested::For(silence_ms)
            }
        };
        self.rivals
            .record_request(current_boot, claimant, false, at_ms);
        Err(contested)
    }

    /// Records a request for the node from a machine that reports a different identity.
    pub fn refuse(&mut self, current_boot: &BootId, claimant: &Claimant, now_ms: u64) {
        if let Some(clock) = self.clock {
            self.rivals
                .record_request(current_boot, claimant, true, clock.at(now_ms));
        }
    }

    pub fn known_clones(&self, current_boot: &BootId) -> Vec<BootId> {
        self.rivals.known_clones(current_boot)
    }

    /// Called when a new boot has taken over a node from the boot `before`. Forgets the other
    /// machines that had competed with the old boot for that node.
    pub fn forget_rivals(&mut self, before: &BootId) {
        self.rivals.forget(before);
    }

    /// Returns the other machines that recently used the same node name as the boot `current_boot`.
    pub fn rivals(&self, current_boot: &BootId, now_ms: u64) -> Vec<Rival> {
        let at_ms = self.clock.map(|clock| clock.at(now_ms));
        at_ms.map_or_else(Vec::new, |at_ms| {
            self.rivals.recent_rivals(current_boot, at_ms)
        })
    }

    /// Returns true if the session was renewed so recently that its machine must still be in the
    /// same boot.
    pub(crate) fn is_recently_renewed(
        &self,
        session: SessionEpoch,
        now_ms: u64,
        times: Times,
    ) -> bool {
        let left = self.left(session, now_ms, times);
        left.is_some_and(|left| left.renewed_ms_ago < times.renewed_within_ms())
    }

    /// Returns true if this leader has received at least one of the agent's last two expected
    /// renewals. Agents renew four times per TTL. So the last renewal must be within half a TTL,
    /// plus some slack in case it was late.
    pub fn is_renewing(&self, session: SessionEpoch, now_ms: u64, times: Times) -> bool {
        let has_renewed = |heard: &LastSeen| heard.renewal != Renewal::None;
        let left = self.left(session, now_ms, times);
        self.last_seen.get(&session).is_some_and(has_renewed)
            && left.is_some_and(|left| left.renewed_ms_ago <= times.ttl_ms / 2 + times.drift_ms / 3)
    }

    pub fn due(
        &mut self,
        open: impl Iterator<Item = SessionEpoch>,
        now_ms: u64,
        times: Times,
    ) -> Vec<SessionEpoch> {
        let Some(clock) = &mut self.clock else {
            return Vec::new();
        };
        let at_ms = clock.advance(now_ms);
        let life_ms = |heard: &LastSeen| heard.times(times).life_ms();
        self.rivals.forget_expired(at_ms);
        for session in self.locked_out.values().flatten() {
            let heard = self
                .last_seen
                .entry(*session)
                .or_insert(LastSeen::at(at_ms));
            heard.excused_until_ms = at_ms;
        }
        let open: BTreeSet<SessionEpoch> = open.collect();
        // Keep the state of open sessions, and of recently renewed ones. The latter may be so new
        // that the ledger view does not have them yet.
        let is_known = |session: &SessionEpoch, heard: &LastSeen| {
            open.contains(session) || !heard.is_ending && at_ms < heard.at_ms + life_ms(heard)
        };
        self.last_seen
            .retain(|session, heard| is_known(session, heard));
        self.missing.keep(|session| open.contains(&session));
        let heard = &self.last_seen;
        self.unconfirmed
            .keep(|session| heard.contains_key(&session));
        self.differences
            .retain(|session, _| heard.contains_key(session));
        self.network_problems
            .retain(|session, _| heard.contains_key(session));
        self.outside
            .retain(|session, _| heard.contains_key(session));
        self.agent_versions
            .retain(|session, _| heard.contains_key(session));
        self.unshaped
            .retain(|session, _| heard.contains_key(session));
        self.fences.retain(|session, _| heard.contains_key(session));
        self.living.retain(|session, _| heard.contains_key(session));
        let mut due = Vec::new();
        for session in open {
            let heard = self.last_seen.entry(session).or_insert(LastSeen::at(at_ms));
            if !heard.is_ending && at_ms >= heard.silent_since_ms() + life_ms(heard) {
                heard.is_ending = true;
                due.push(session);
            }
        }
        due
    }

    pub fn set_long_lease(&mut self, session: SessionEpoch, has_long_lease: bool, now_ms: u64) {
        if let Some(clock) = self.clock {
            let heard = LastSeen::at(clock.at(now_ms));
            self.last_seen
                .entry(session)
                .or_insert(heard)
                .has_long_lease = has_long_lease;
        }
    }

    pub fn keep(&mut self, session: SessionEpoch) {
        if let Some(heard) = self.last_seen.get_mut(&session) {
            heard.is_ending = false;
        }
    }

    pub fn left(&self, session: SessionEpoch, now_ms: u64, times: Times) -> Option<TimeLeft> {
        let at_ms = self.clock?.at(now_ms);
        let heard = self.last_seen.get(&session)?;
        let silent_ms = at_ms.saturating_sub(heard.silent_since_ms());
        Some(TimeLeft {
            renewed_ms_ago: at_ms.saturating_sub(heard.at_ms),
            expires_in_ms: heard.times(times).life_ms().saturating_sub(silent_ms),
        })
    }

    pub fn report_missing(&mut self, session: SessionEpoch, missed: Vec<Missed>, now_ms: u64) {
        if let Some(clock) = self.clock {
            self.missing.replace(session, missed, clock.at(now_ms));
        }
    }

    pub fn report_differences(&mut self, session: SessionEpoch, differences: Vec<Difference>) {
        self.differences.remove(&session);
        if self.clock.is_some() && !differences.is_empty() {
            self.differences.insert(session, differences);
        }
    }

    pub fn report_running(
        &mut self,
        session: SessionEpoch,
        living: BTreeSet<Generation>,
        at: Revision,
    ) {
        if self.clock.is_some() {
            self.living.insert(session, (living, at));
        }
    }

    pub fn has_reported(&self, session: SessionEpoch, generation: Generation) -> bool {
        let living = self.living.get(&session);
        living.is_some_and(|(_, at)| at.0 >= generation.0)
    }

    pub fn is_reported_running(&self, session: SessionEpoch, generation: Generation) -> bool {
        let living = self.living.get(&session);
        living.is_some_and(|(living, _)| living.contains(&generation))
    }

    pub fn differences(&self, session: SessionEpoch) -> Vec<Difference> {
        self.differences.get(&session).cloned().unwrap_or_default()
    }

    pub fn mark_unconfirmed(&mut self, session: SessionEpoch, generation: Generation, now_ms: u64) {
        if let Some(clock) = self.clock {
            // If this leader has not seen the session yet, give it its full lifetime from now.
            let heard = LastSeen::at(clock.at(now_ms));
            self.last_seen.entry(session).or_insert(heard);
            self.unconfirmed.add(session, generation);
        }
    }

    pub fn clear_unconfirmed(&mut self, generation: Generation) {
        self.unconfirmed.remove(generation);
    }

    pub fn report_open(&mut self, session: SessionEpoch, open: Option<&[Generation]>) {
        self.unconfirmed.confirm_except(session, open);
    }

    /// Checks whether a released allocation's address may still be active on its old node, and if
    /// so returns the session of that node's agent.
    ///
    /// Without renewals, the node's kernel blocks the address when a timer runs out. That timer
    /// started no later than the last renewal that this leader received. Once it must have run out,
    /// this returns `None`.
    pub fn unconfirmed_release(
        &self,
        generation: Generation,
        now_ms: u64,
        times: Times,
    ) -> Option<UnconfirmedRelease> {
        let session = self.unconfirmed.session(generation)?;
        let at_ms = self.clock?.at(now_ms);
        let last_seen = self.last_seen.get(&session)?;
        let silent_at_ms = last_seen.at_ms + last_seen.times(times).fence_after_ms + times.drift_ms;
        (at_ms < silent_at_ms).then(|| UnconfirmedRelease {
            session,
            silent_in_ms: silent_at_ms - at_ms,
        })
    }

    /// Returns how long this server has been leading, not counting pauses of its process, or `None`
    /// if it is not the leader.
    pub fn served_ms(&self, now_ms: u64) -> Option<u64> {
        Some(self.clock?.at(now_ms))
    }

    pub fn is_reported_missing(&self, session: SessionEpoch, generation: Generation) -> bool {
        self.missing.has(session, generation)
    }

    pub(crate) fn take_gone(&mut self) -> Vec<Gone> {
        self.missing.take_gone()
    }
}
