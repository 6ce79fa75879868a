//! The cloud's recent refusals. Planners read what not to request for a while, and why a node waits.

mod classes;

use super::Drift;
use berth_cloud::budget::Level;
use berth_domain::address::AddressRange;
use berth_domain::id::{EniNumber, Generation, JobId, NodeId, SecurityGroup, VSwitchId};
use berth_domain::row::{Cause, Job, NO_NODE, Work};
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// After the first refusal; doubled with each in a row.
const REST_FIRST_MS: u64 = 2_000;
/// At most.
const REST_MAX_MS: u64 = 60_000;
/// So many calls in a row without an answer are an outage.
const OUTAGE_CALLS: u32 = 3;

/// What rests after a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// Nothing more comes out of this vSwitch.
    VSwitch(VSwitchId),
    /// Nothing of this vSwitch comes onto this node.
    Pair(NodeId, VSwitchId),
    /// No ENI is made for this node.
    Enis(NodeId),
    /// No more addresses come onto this ENI of this node.
    Eni(NodeId, EniNumber),
    /// Nothing comes onto this node.
    Node(NodeId),
}

#[derive(Clone, Debug, Default)]
pub struct CloudErrors {
    rests: BTreeMap<Scope, Rest>,
    /// The refused classes of rules and claims. They rest on all nodes, and keep no other pods waiting.
    classes: BTreeMap<(VSwitchId, Vec<SecurityGroup>), Rest>,
    /// How often a vSwitch's addresses were taken by a holder that no list shows.
    pub(crate) hidden_conflicts: BTreeMap<VSwitchId, u32>,
    /// Others' IPv6 prefixes and reservations, which are too large for the ledger to note.
    pub(crate) ipv6_blocks: BTreeMap<VSwitchId, Arc<[IpNet]>>,
    /// The addresses on Berth's ENIs that have an EIP, each with its EIP. No new pod gets one, except by its claim.
    pub(crate) eips: BTreeMap<IpAddr, String>,
    /// What a node's jobs wait for, in the cloud's words.
    slow: BTreeMap<(NodeId, JobId), String>,
    /// Nodes whose last ENI the account's quota has refused, and when.
    at_quota: BTreeMap<NodeId, u64>,
    /// ENIs that have lost their tags, and are not Berth's to change.
    pub(crate) left_alone: BTreeSet<EniNumber>,
    pub(crate) drift: Drift,
    /// The attached ENIs that every audit so far has skipped. None before the first audit of this term and recovery.
    pub(crate) unaudited: Option<BTreeSet<EniNumber>>,
    /// The addresses that an administrator wants off the ENIs, each range until a monotonic time.
    pub(crate) wanted: Vec<(AddressRange, u64)>,
    /// ENIs that Berth cannot put into their pool's security groups, and why.
    pub(crate) outdated: BTreeMap<EniNumber, String>,
    /// Binds whose machines are off, of those that were asked about.
    off: BTreeSet<Holder>,
    /// Why nothing can be asked of the cloud at all.
    account: Option<String>,
    /// Calls in a row that got no answer.
    unanswered: u32,
    level: Level,
}

/// A bind that holds a static address somebody waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder {
    pub node: NodeId,
    /// Tells this bind from other binds of the address.
    pub generation: Generation,
}

/// One of them, for people. Of neither a node nor a vSwitch: nothing can be asked of the cloud at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// Which node is kept waiting.
    pub node: Option<NodeId>,
    /// For addresses of which vSwitch.
    pub vswitch: Option<VSwitchId>,
    /// In the cloud's words.
    pub why: String,
    /// For so long nothing is asked; 0 = it is tried again whenever somebody needs it.
    pub rests_ms: u64,
}

#[derive(Clone, Debug, Default)]
struct Rest {
    until_ms: u64,
    in_a_row: u32,
    /// Empty = nobody waits for it.
    why: String,
}

impl Rest {
    fn extend(&mut self, why: String, now_ms: u64) {
        self.until_ms = now_ms + (REST_FIRST_MS << self.in_a_row.min(10)).min(REST_MAX_MS);
        self.in_a_row = self.in_a_row.saturating_add(1);
        self.why = why;
    }
}

fn brings_an_eni(job: &Job) -> bool {
    matches!(job.work, Work::CreateEni | Work::MoveEni)
}

// === impl Scope ===

impl Scope {
    /// What a refusal of a job that brings addresses means for others.
    fn by(cause: Cause, job: &Job) -> Self {
        match cause {
            Cause::VSwitchFull => Self::VSwitch(job.vswitch),
            Cause::Elsewhere | Cause::AddressTaken => Self::Pair(job.node, job.vswitch),
            Cause::Quota if brings_an_eni(job) => Self::Enis(job.node),
            // Somebody else has put some there: the ledger knows of room that is none.
            Cause::Quota => Self::Eni(job.node, job.eni),
            _ => Self::Node(job.node),
        }
    }

    fn each_eni(node: NodeId) -> RangeInclusive<Self> {
        Self::Eni(node, EniNumber(0))..=Self::Eni(node, EniNumber(u64::MAX))
    }

    fn node(self) -> Option<NodeId> {
        match self {
            Self::Pair(node, _) | Self::Enis(node) | Self::Eni(node, _) | Self::Node(node) => {
                Some(node)
            }
            Self::VSwitch(_) => None,
        }
    }

    fn vswitch(self) -> Option<VSwitchId> {
        match self {
            Self::VSwitch(vswitch) | Self::Pair(_, vswitch) => Some(vswitch),
            _ => None,
        }
    }
}

// === impl CloudErrors ===

impl CloudErrors {
    /// The cloud has refused what this job was to bring.
    pub fn refused(&mut self, cause: Cause, job: &Job, why: String, now_ms: u64) {
        let rest = self.rests.entry(Scope::by(cause, job)).or_default();
        rest.extend(why, now_ms);
        // Whose they are is noted by now: others may be free.
        if cause == Cause::AddressTaken && rest.in_a_row == 1 {
            rest.until_ms = now_ms;
        }
    }

    /// What this job was to bring is there.
    pub(crate) fn brought(&mut self, job: &Job) {
        self.rests.remove(&Scope::VSwitch(job.vswitch));
        self.rests.remove(&Scope::Pair(job.node, job.vswitch));
        self.rests.remove(&Scope::Node(job.node));
        self.rests.remove(&Scope::Eni(job.node, job.eni));
        if brings_an_eni(job) {
            self.rests.remove(&Scope::Enis(job.node));
            self.at_quota.remove(&job.node);
        }
        // What did not fit on other ENIs has come here. They rest on.
        let others = self.rests.range_mut(Scope::each_eni(job.node));
        others.for_each(|(_, rest)| rest.why.clear());
    }

    /// What this job was to take off its ENI is off: there is room. Returns the nodes that may ask for an ENI again at once.
    pub(crate) fn took_off(&mut self, job: &Job) -> BTreeSet<NodeId> {
        self.rests.remove(&Scope::Eni(job.node, job.eni));
        let freed = self.at_quota.keys().filter(|_| job.work == Work::DeleteEni);
        for node in freed.clone() {
            self.rests
                .entry(Scope::Enis(*node))
                .and_modify(|rest| rest.until_ms = 0);
        }
        freed.copied().collect()
    }

    /// The account's quota has refused an ENI for this node.
    pub(crate) fn reach_quota(&mut self, node: NodeId, now_ms: u64) {
        self.at_quota.insert(node, now_ms);
    }

    /// When that was; none = the node has got an ENI since.
    pub(crate) fn quota_reached_ms(&self, node: NodeId) -> Option<u64> {
        self.at_quota.get(&node).copied()
    }

    /// Why a job does not get on; none = it does.
    pub(crate) fn slow(&mut self, job: &Job, why: Option<String>) {
        let key = (job.node, job.id);
        match why {
            Some(why) => self.slow.insert(key, why),
            None => self.slow.remove(&key),
        };
    }

    pub(crate) fn why_slow(&self, job: JobId) -> Option<&str> {
        let mut slow = self.slow.iter();
        slow.find_map(|((_, id), why)| (*id == job).then_some(why.as_str()))
    }

    /// Why nothing can be asked of the cloud at all; none = it takes calls.
    pub(crate) fn set_account(&mut self, why: Option<String>) {
        self.account = why;
    }

    pub(crate) fn count_call(&mut self, is_answered: bool) {
        self.unanswered = if is_answered {
            0
        } else {
            self.unanswered.saturating_add(1)
        };
    }

    /// Why no call gets through. Unlike the level, it ends with the first answer.
    pub(crate) fn outage(&self) -> Option<&str> {
        let silence =
            (self.unanswered >= OUTAGE_CALLS).then_some("the cloud's API does not answer");
        self.account.as_deref().or(silence)
    }

    /// The node is no more.
    pub fn forget(&mut self, node: NodeId) {
        self.rests.retain(|scope, _| scope.node() != Some(node));
        self.at_quota.remove(&node);
    }

    pub(crate) fn leave_alone(&mut self, enis: BTreeSet<EniNumber>) {
        self.left_alone = enis;
    }

    /// Whether an ENI has lost its tags: then nothing new comes onto it, and nothing of it is changed.
    pub(crate) fn is_left_alone(&self, eni: EniNumber) -> bool {
        self.left_alone.contains(&eni)
    }

    /// Why a pod in this vSwitch would have no network; none = it would have one.
    pub(crate) fn bad_vswitch(&self, vswitch: VSwitchId) -> Option<&str> {
        self.drift.vswitches.get(&vswitch).map(String::as_str)
    }

    pub(crate) fn is_audited(&self, eni: EniNumber) -> bool {
        self.unaudited
            .as_ref()
            .is_some_and(|enis| !enis.contains(&eni))
    }

    pub(crate) fn is_wanted(&self, address: IpAddr) -> bool {
        self.wanted.iter().any(|(range, _)| range.contains(address))
    }

    pub(crate) fn set_off(&mut self, binds: BTreeSet<Holder>) {
        self.off = binds;
    }

    /// Whether the cloud says that the machine of this bind was stopped or released since.
    pub(crate) fn is_off(&self, bind: Holder) -> bool {
        self.off.contains(&bind)
    }

    pub(crate) fn set_level(&mut self, level: Level) {
        self.level = level;
    }

    /// What is done in the cloud at the moment.
    pub(crate) fn level(&self) -> Level {
        self.level
    }

    /// Until when this rests, and why; none = it does not.
    pub(crate) fn rests(&self, what: Scope, now_ms: u64) -> Option<(u64, &str)> {
        let rest = self.rests.get(&what)?;
        (now_ms < rest.until_ms).then_some((rest.until_ms, rest.why.as_str()))
    }

    /// Whether something was refused here, and nothing has come since; also when it rests no more.
    pub(crate) fn was_refused(&self, what: Scope) -> bool {
        self.rests.contains_key(&what)
    }

    /// Whether the cloud has refused the node addresses of this vSwitch. A single address may still succeed.
    pub(crate) fn is_tight(&self, node: NodeId, vswitch: VSwitchId) -> bool {
        self.was_refused(Scope::VSwitch(vswitch)) || self.was_refused(Scope::Pair(node, vswitch))
    }

    /// Whether the last try to park a static address has failed for a cause that concerns them all.
    pub(crate) fn is_parking_refused(&self) -> bool {
        self.was_refused(Scope::Enis(NO_NODE)) || self.was_refused(Scope::Node(NO_NODE))
    }

    /// When the first rest ends of those that keep something from this node; none = nothing rests.
    pub(crate) fn next_end_ms(&self, node: NodeId, now_ms: u64) -> Option<u64> {
        let (first, last) = (VSwitchId(0), VSwitchId(u64::MAX));
        let own = [
            Scope::VSwitch(first)..=Scope::VSwitch(last),
            Scope::Pair(node, first)..=Scope::Pair(node, last),
            Scope::Enis(node)..=Scope::Enis(node),
            Scope::each_eni(node),
            Scope::Node(node)..=Scope::Node(node),
        ];
        let rests = own.into_iter().flat_map(|scopes| self.rests.range(scopes));
        let ends = rests
            .map(|(_, rest)| rest)
            .chain(self.classes.values())
            .map(|rest| rest.until_ms);
        ends.filter(|end_ms| *end_ms > now_ms).min()
    }

    /// Why a node waits for something of this vSwitch, in words; none = nothing is known. What was refused is said until it
    /// has come, also while it is tried again.
    pub fn why(&self, node: NodeId, vswitch: VSwitchId) -> Option<&str> {
        let own = [
            Scope::Node(node),
            Scope::Enis(node),
            Scope::Pair(node, vswitch),
            Scope::VSwitch(vswitch),
        ];
        let own = own.iter().filter_map(|what| self.rests.get(what));
        let enis = self.rests.range(Scope::each_eni(node));
        let all = own.chain(enis.map(|(_, rest)| rest));
        let mut all = all.filter(|rest| !rest.why.is_empty());
        let mut slow = self.slow.range((node, JobId(0))..=(node, JobId(u64::MAX)));
        let slow = slow.next().map(|(_, why)| why.as_str());
        self.bad_vswitch(vswitch)
            .or(slow)
            .or_else(|| all.next().map(|rest| rest.why.as_str()))
    }

    /// All that is wrong, the whole account's first. What was refused is said until it has come.
    pub fn all(&self, now_ms: u64) -> Vec<Trouble> {
        let account = self.account.iter().map(|why| Trouble {
            node: None,
            vswitch: None,
            why: why.clone(),
            rests_ms: 0,
        });
        let rests = self.rests.iter().filter(|(_, rest)| !rest.why.is_empty());
        let rests = rests.map(|(scope, rest)| Trouble {
            node: scope.node(),
            vswitch: scope.vswitch(),
            why: rest.why.clone(),
            rests_ms: rest.until_ms.saturating_sub(now_ms),
        });
        // A node's first job speaks for the others, as in `why`: their words differ by the calls' ids alone.
        let slow = self.slow.iter().rev();
        let slow: BTreeMap<NodeId, &String> = slow.map(|((node, _), why)| (*node, why)).collect();
        let slow = slow.into_iter().map(|(node, why)| Trouble {
            node: Some(node),
            vswitch: None,
            why: why.clone(),
            rests_ms: 0,
        });
        account
            .chain(rests)
            .chain(self.class_troubles(now_ms))
            .chain(slow)
            .collect()
    }
}

#[cfg(test)]
mod tests;
