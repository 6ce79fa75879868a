//! The state of all sessions. Pure: each call brings the time.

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

/// How long sessions live. An agent counts from when it sent a renewal, the leader from when it received it, which is later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Times {
    /// What agents are told: a session lives so long after its last renewal.
    pub ttl_ms: u64,
    /// So long after the last confirmed renewal was sent a fenced address falls silent.
    pub fence_after_ms: u64,
    /// The leader waits so much longer than the lifetime: for clocks that drift, and for a kernel's timer that is late.
    pub drift_ms: u64,
}

/// The leader looks every second; what is more than this between two looks it was stopped for, and could hear nobody.
const LOOK_MS_MAX: u64 = 2_000;

/// How a session stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeLeft {
    /// Since its agent was heard of.
    pub heard_ms_ago: u64,
    /// Until it is ended.
    pub expires_in_ms: u64,
}

/// An agent that may keep an address open although its bind is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnconfirmedRelease {
    /// In which it speaks.
    pub session: SessionEpoch,
    /// Until the address is silent if the agent is not heard of again.
    pub silent_in_ms: u64,
}

#[derive(Debug, Default)]
pub struct SessionsState {
    /// None = this replica does not lead.
    clock: Option<Served>,
    heard: BTreeMap<SessionEpoch, LastSeen>,
    missing: Missing,
    doubted: Unconfirmed,
    /// None of an agent that sees what it gave.
    differences: BTreeMap<SessionEpoch, Vec<Difference>>,
    /// The binds whose sandboxes an agent sees, and up to which revision it has said so.
    living: BTreeMap<SessionEpoch, (BTreeSet<Generation>, Revision)>,
    pub(super) boots: Boots,
    pub(super) namesakes: BTreeMap<NodeId, Namesake>,
    pub(super) runtime_heard_at_ms: BTreeMap<NodeId, u64>,
    /// See [`super::Sessions::await_agent`]. The times are served times.
    pub(super) awaited_since_ms: BTreeMap<SessionEpoch, u64>,
    rivals: Rivals,
    /// Nodes whose certificates the servers refuse, with their open sessions.
    pub(super) locked_out: BTreeMap<NodeId, Option<SessionEpoch>>,
    /// What agents are to return.
    pub(super) wanted: Recalls,
    pub(super) network_problems: BTreeMap<SessionEpoch, Reported>,
    pub(super) outside: BTreeMap<SessionEpoch, Arc<OutsideStatus>>,
    pub(super) unshaped: BTreeMap<SessionEpoch, Arc<Unshaped>>,
    pub(super) agent_versions: BTreeMap<SessionEpoch, String>,
    pub(super) fences: BTreeMap<SessionEpoch, LastReport>,
    /// The nodes that agents are to probe.
    pub(super) silent_nodes: BTreeMap<NodeName, SilentNode>,
    /// By this monotonic time, all living agents have a session again after a recovery.
    pub(super) reopened_by_ms: u64,
    /// The served time at which a recovery was last seen open.
    pub(super) recovered_at_ms: u64,
}

/// A machine may not speak for the node of a session, or not yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contested {
    /// It can be the same machine after a reboot: that is certain once the boot before has been silent for so long, ms.
    For(u64),
    /// It is another machine.
    ForEver,
}

/// Time in which this leader served: while it was stopped nobody could renew.
#[derive(Clone, Copy, Debug)]
struct Served {
    looked_at_ms: u64,
    served_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct LastSeen {
    at_ms: u64,
    /// Until then its node was locked out, so its silence proves nothing.
    excused_until_ms: u64,
    /// The ledger is being told that it has ended.
    is_ending: bool,
    has_long_lease: bool,
    renewal: Renewal,
}

/// The last renewal of a session that this leader has heard of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Renewal {
    #[default]
    None,
    /// Of an agent that does not write them down, being of an older release.
    Unwritten,
    /// Written down on the node at this time of its boot.
    Written(u64),
}

/// How often an ADD that waits for it looks whether the agent has said that the address is silent.
const DOUBT_LOOK_EVERY_MS: u64 = 100;

// === impl UnconfirmedRelease ===

impl UnconfirmedRelease {
    /// When whoever waits for its end is to look.
    pub(crate) fn look_again_in_ms(self) -> u64 {
        self.silent_in_ms.min(DOUBT_LOOK_EVERY_MS)
    }
}

// === impl Times ===

impl Times {
    /// Of a lifetime: a fence after three quarters of it, a quarter more for drift.
    pub const fn of_ttl(ttl_ms: u64) -> Self {
        Self {
            ttl_ms,
            fence_after_ms: ttl_ms / 4 * 3,
            drift_ms: ttl_ms / 4,
        }
    }

    /// The times of a session whose agent has ended in order. Five minutes by default, as for BGP's graceful restart.
    pub const fn with_long_lease(self) -> Self {
        Self {
            ttl_ms: self.ttl_ms * 5,
            fence_after_ms: self.ttl_ms * 5,
            drift_ms: self.drift_ms,
        }
    }

    /// An agent that lives and reaches the servers renews its session three times before it fences; the last may take some seconds.
    fn renewed_within_ms(self) -> u64 {
        (self.fence_after_ms + self.drift_ms) / 3
    }

    /// How long the leader waits for a renewal.
    pub fn life_ms(self) -> u64 {
        self.ttl_ms + self.drift_ms
    }
}

impl Default for Times {
    /// A minute: an agent that renews every fifteen seconds may miss two answers before a pod falls silent, and an election
    /// or a restart of all servers cuts nobody off.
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

    /// Since when it could have spoken, and has not.
    fn silent_since_ms(&self) -> u64 {
        self.at_ms.max(self.excused_until_ms)
    }

    /// How long the agent has to be silent until its machine has certainly rebooted into the boot that remembers this.
    fn silence_ms(&self, speaks: &BootId, former: &Former, times: Times) -> u64 {
        match (former.of(speaks), self.renewal) {
            // Nobody else can know the last renewal: who had copied the node's disk before has an older one.
            (Some(at_ms), Renewal::Written(last_ms)) if at_ms >= last_ms => 0,
            _ if self.has_long_lease => self.times(times).life_ms(),
            (Some(_), _) | (None, Renewal::Unwritten) => times.renewed_within_ms(),
            (None, _) if *former == Former::Unsaid => times.renewed_within_ms(),
            // A machine that was set up anew, or another one.
            (None, _) => times.life_ms(),
        }
    }
}

// === impl Served ===

impl Served {
    fn at(&self, now_ms: u64) -> u64 {
        self.served_ms + now_ms.saturating_sub(self.looked_at_ms).min(LOOK_MS_MAX)
    }

    fn look(&mut self, now_ms: u64) -> u64 {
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

    /// None = this replica does not lead; false = the session is just ending.
    pub fn hear(&mut self, session: SessionEpoch, now_ms: u64) -> Option<bool> {
        let at_ms = self.clock?.at(now_ms);
        let heard = self.heard.entry(session).or_insert(LastSeen::at(at_ms));
        if !heard.is_ending {
            heard.at_ms = at_ms;
        }
        Some(!heard.is_ending)
    }

    /// A renewal, written down on the node then; 0 = it was not.
    pub fn record_renewal(
        &mut self,
        session: SessionEpoch,
        sent_at_ms: u64,
        now_ms: u64,
    ) -> Option<bool> {
        let is_alive = self.hear(session, now_ms)?;
        if let Some(heard) = self.heard.get_mut(&session) {
            heard.renewal = match (sent_at_ms, heard.renewal) {
                (0, _) => Renewal::Unwritten,
                // Two may overtake each other.
                (sent, Renewal::Written(last)) => Renewal::Written(sent.max(last)),
                (sent, _) => Renewal::Written(sent),
            };
        }
        Some(is_alive)
    }

    /// A renewal was confirmed: who asked for its node before is another machine.
    pub fn renewed(&mut self, speaks: &BootId, sent_at_ms: u64) {
        self.rivals.heard(speaks, sent_at_ms);
    }

    /// Whether this boot may speak for the node of a session now. `session`: none = that has ended.
    pub fn follow(
        &mut self,
        (speaks, session): (&BootId, Option<SessionEpoch>),
        claimant: &Claimant,
        now_ms: u64,
        times: Times,
    ) -> Result<(), Contested> {
        let Some(at_ms) = self.clock.map(|clock| clock.at(now_ms)) else {
            return Ok(()); // whoever leads decides
        };
        let is_another = self.rivals.is_another(speaks, &claimant.boot);
        let heard =
            session.map(|session| *self.heard.entry(session).or_insert(LastSeen::at(at_ms)));
        let contested = match heard {
            _ if is_another => Contested::ForEver,
            None => return Ok(()),
            Some(heard) => {
                let silence_ms = heard.silence_ms(speaks, &claimant.former, times);
                // A machine that remembers the last boot has more to show than silence.
                let since_ms = match claimant.former.of(speaks) {
                    Some(_) => heard.at_ms,
                    None => heard.silent_since_ms(),
                };
                if at_ms.saturating_sub(since_ms) >= silence_ms {
                    return Ok(());
                }
                Contested::For(silence_ms)
            }
        };
        self.rivals.ask(speaks, claimant, false, at_ms);
        Err(contested)
    }

    /// One that says that it is another machine.
    pub fn refuse(&mut self, speaks: &BootId, claimant: &Claimant, now_ms: u64) {
        if let Some(clock) = self.clock {
            self.rivals.ask(speaks, claimant, true, clock.at(now_ms));
        }
    }

    pub fn known_clones(&self, speaks: &BootId) -> Vec<BootId> {
        self.rivals.known_clones(speaks)
    }

    /// Another boot speaks for the node than this one.
    pub fn settle(&mut self, before: &BootId) {
        self.rivals.settle(before);
    }

    /// Who speaks under the node's name and is another machine.
    pub fn rivals(&self, speaks: &BootId, now_ms: u64) -> Vec<Rival> {
        let at_ms = self.clock.map(|clock| clock.at(now_ms));
        at_ms.map_or_else(Vec::new, |at_ms| self.rivals.shown(speaks, at_ms))
    }

    /// Whether the agent was heard of so lately that its machine cannot have rebooted since without its word.
    pub(crate) fn speaks(&self, session: SessionEpoch, now_ms: u64, times: Times) -> bool {
        let left = self.left(session, now_ms, times);
        left.is_some_and(|left| left.heard_ms_ago < times.renewed_within_ms())
    }

    /// Agents renew four times in a session's lifetime; two renewals are half of it, and the second may be late.
    pub fn is_renewing(&self, session: SessionEpoch, now_ms: u64, times: Times) -> bool {
        let has_renewed = |heard: &LastSeen| heard.renewal != Renewal::None;
        let left = self.left(session, now_ms, times);
        self.heard.get(&session).is_some_and(has_renewed)
            && left.is_some_and(|left| left.heard_ms_ago <= times.ttl_ms / 2 + times.drift_ms / 3)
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
        let at_ms = clock.look(now_ms);
        let life_ms = |heard: &LastSeen| heard.times(times).life_ms();
        self.rivals.look(at_ms);
        for session in self.locked_out.values().flatten() {
            let heard = self.heard.entry(*session).or_insert(LastSeen::at(at_ms));
            heard.excused_until_ms = at_ms;
        }
        let open: BTreeSet<SessionEpoch> = open.collect();
        // One that was heard of lately may be so new that the view has not got it yet.
        let is_known = |session: &SessionEpoch, heard: &LastSeen| {
            open.contains(session) || !heard.is_ending && at_ms < heard.at_ms + life_ms(heard)
        };
        self.heard.retain(|session, heard| is_known(session, heard));
        self.missing.keep(|session| open.contains(&session));
        let heard = &self.heard;
        self.doubted.keep(|session| heard.contains_key(&session));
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
            let heard = self.heard.entry(session).or_insert(LastSeen::at(at_ms));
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
            self.heard.entry(session).or_insert(heard).has_long_lease = has_long_lease;
        }
    }

    pub fn keep(&mut self, session: SessionEpoch) {
        if let Some(heard) = self.heard.get_mut(&session) {
            heard.is_ending = false;
        }
    }

    pub fn left(&self, session: SessionEpoch, now_ms: u64, times: Times) -> Option<TimeLeft> {
        let at_ms = self.clock?.at(now_ms);
        let heard = self.heard.get(&session)?;
        let silent_ms = at_ms.saturating_sub(heard.silent_since_ms());
        Some(TimeLeft {
            heard_ms_ago: at_ms.saturating_sub(heard.at_ms),
            expires_in_ms: heard.times(times).life_ms().saturating_sub(silent_ms),
        })
    }

    pub fn miss(&mut self, session: SessionEpoch, missed: Vec<Missed>, now_ms: u64) {
        if let Some(clock) = self.clock {
            self.missing.say(session, missed, clock.at(now_ms));
        }
    }

    pub fn differ(&mut self, session: SessionEpoch, differences: Vec<Difference>) {
        self.differences.remove(&session);
        if self.clock.is_some() && !differences.is_empty() {
            self.differences.insert(session, differences);
        }
    }

    pub fn see(&mut self, session: SessionEpoch, living: BTreeSet<Generation>, at: Revision) {
        if self.clock.is_some() {
            self.living.insert(session, (living, at));
        }
    }

    pub fn has_looked(&self, session: SessionEpoch, generation: Generation) -> bool {
        let living = self.living.get(&session);
        living.is_some_and(|(_, at)| at.0 >= generation.0)
    }

    pub fn sees(&self, session: SessionEpoch, generation: Generation) -> bool {
        let living = self.living.get(&session);
        living.is_some_and(|(living, _)| living.contains(&generation))
    }

    pub fn differences(&self, session: SessionEpoch) -> Vec<Difference> {
        self.differences.get(&session).cloned().unwrap_or_default()
    }

    pub fn mark_unconfirmed(&mut self, session: SessionEpoch, generation: Generation, now_ms: u64) {
        if let Some(clock) = self.clock {
            // This leader may not have heard of it yet: then it has all of its time.
            let heard = LastSeen::at(clock.at(now_ms));
            self.heard.entry(session).or_insert(heard);
            self.doubted.add(session, generation);
        }
    }

    pub fn clear_unconfirmed(&mut self, generation: Generation) {
        self.doubted.remove(generation);
    }

    pub fn keeps_open(&mut self, session: SessionEpoch, open: Option<&[Generation]>) {
        self.doubted.say(session, open);
    }

    /// The kernel's time runs from before the last renewal that was heard of.
    pub fn doubted(
        &self,
        generation: Generation,
        now_ms: u64,
        times: Times,
    ) -> Option<UnconfirmedRelease> {
        let session = self.doubted.session(generation)?;
        let at_ms = self.clock?.at(now_ms);
        let heard = self.heard.get(&session)?;
        let silent_at_ms = heard.at_ms + heard.times(times).fence_after_ms + times.drift_ms;
        (at_ms < silent_at_ms).then(|| UnconfirmedRelease {
            session,
            silent_in_ms: silent_at_ms - at_ms,
        })
    }

    /// Time in which this leader served.
    pub fn served_ms(&self, now_ms: u64) -> Option<u64> {
        Some(self.clock?.at(now_ms))
    }

    pub fn misses(&self, session: SessionEpoch, generation: Generation) -> bool {
        self.missing.has(session, generation)
    }

    pub(crate) fn take_gone(&mut self) -> Vec<Gone> {
        self.missing.take_gone()
    }
}
