//! Records the requests that the cloud has recently rejected. Planners use this to pause such
//! requests for a while, and to explain why a node is waiting.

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

/// The pause after the cloud's first rejection of a request. It doubles with each consecutive
/// rejection.
const REST_FIRST_MS: u64 = 2_000;
/// The longest pause after repeated rejections by the cloud.
const REST_MAX_MS: u64 = 60_000;
/// The number of consecutive unanswered calls that counts as an outage of the cloud API.
const OUTAGE_CALLS: u32 = 3;

/// The kind of requests that are paused after a rejection by the cloud.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// All requests for addresses from this vSwitch.
    VSwitch(VSwitchId),
    /// This node's requests for addresses from this vSwitch.
    Pair(NodeId, VSwitchId),
    /// Requests for new ENIs for this node.
    Enis(NodeId),
    /// Requests for more addresses on this ENI of this node.
    Eni(NodeId, EniNumber),
    /// All requests for ENIs or addresses for this node.
    Node(NodeId),
}

/// The cloud's recent errors and the audits' results. The cloud actor writes them, and the other
/// actors read them when they plan.
#[derive(Clone, Debug, Default)]
pub struct CloudErrors {
    rests: BTreeMap<Scope, Backoff>,
    /// The combinations of vSwitch and security groups that the cloud has rejected, and that some
    /// PodNetworking rule or claim requires. Requests for such a combination are paused on all
    /// nodes. Pods with other settings are not delayed.
    classes: BTreeMap<(VSwitchId, Vec<SecurityGroup>), Backoff>,
    /// For each vSwitch, how often an address turned out to be used by a resource that the cloud
    /// does not list.
    pub(crate) hidden_conflicts: BTreeMap<VSwitchId, u32>,
    /// The IPv6 prefixes and CIDR reservations of other cloud resources. They are kept here because
    /// they contain too many addresses to record one by one in the ledger.
    pub(crate) ipv6_blocks: BTreeMap<VSwitchId, Arc<[IpNet]>>,
    /// Maps each address on Berth's ENIs that has an elastic IP (EIP) to that EIP. A new pod gets
    /// such an address only if it is the static address of the pod's claim.
    pub(crate) eips: BTreeMap<IpAddr, String>,
    /// The cloud's error message for each job that is not making progress, by node and job.
    slow: BTreeMap<(NodeId, JobId), String>,
    /// The nodes whose last request for an ENI failed because of the account's quota, each with the
    /// time of that failure.
    at_quota: BTreeMap<NodeId, u64>,
    /// The ENIs that have lost a required tag, and that Berth therefore does not change.
    pub(crate) left_alone: BTreeSet<EniNumber>,
    pub(crate) drift: Drift,
    /// The attached ENIs that are older than the last recovery, and that no audit of the cloud has
    /// checked yet. `None` if no audit has run since this server became the leader, or since the
    /// last recovery.
    pub(crate) unaudited: Option<BTreeSet<EniNumber>>,
    /// The address ranges that an administrator wants removed from the ENIs, each with the
    /// monotonic time at which that request expires.
    pub(crate) wanted: Vec<(AddressRange, u64)>,
    /// For each ENI that Berth cannot switch to its pool's security groups, the reason why.
    pub(crate) outdated: BTreeMap<EniNumber, String>,
    /// The allocations whose instances have certainly stopped, and whose static addresses other
    /// pods are waiting for.
    off: BTreeSet<Holder>,
    /// The error that makes all cloud API calls fail, such as invalid credentials, if there is one.
    account: Option<String>,
    /// The number of consecutive calls that got no answer.
    unanswered: u32,
    level: Level,
}

/// Identifies an allocation whose static address another pod is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder {
    pub node: NodeId,
    /// The allocation's generation, which distinguishes it from other allocations of the same
    /// address.
    pub generation: Generation,
}

/// One cloud problem, for display to users. If it has neither a node nor a vSwitch, it affects all
/// calls to the cloud.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// The node that the problem delays, if it is specific to one.
    pub node: Option<NodeId>,
    /// The vSwitch whose addresses the problem affects, if it is specific to one.
    pub vswitch: Option<VSwitchId>,
    /// The cloud's error message.
    pub why: String,
    /// The remaining pause before Berth retries. 0 means that it retries as soon as needed.
    pub rests_ms: u64,
}

/// The backoff state for one kind of request that the cloud has rejected.
#[derive(Clone, Debug, Default)]
struct Backoff {
    until_ms: u64,
    in_a_row: u32,
    /// The cloud's error message. It is empty if nothing is waiting because of this error any more.
    why: String,
}

impl Backoff {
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
    /// Returns which requests to pause after the cloud has rejected a job that adds ENIs or
    /// addresses.
    fn by(cause: Cause, job: &Job) -> Self {
        match cause {
            Cause::VSwitchFull => Self::VSwitch(job.vswitch),
            Cause::Elsewhere | Cause::AddressTaken => Self::Pair(job.node, job.vswitch),
            Cause::Quota if brings_an_eni(job) => Self::Enis(job.node),
            // The ENI is full although the ledger shows room on it, so something else has added
            // addresses to it.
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
    /// Records that the cloud has rejected a job that adds ENIs or addresses, and pauses similar
    /// requests.
    pub fn record_refusal(&mut self, cause: Cause, job: &Job, why: String, now_ms: u64) {
        let rest = self.rests.entry(Scope::by(cause, job)).or_default();
        rest.extend(why, now_ms);
        // Retry at once after the first address conflict. The conflicting addresses have been
        // recorded by now, and others may be free.
        if cause == Cause::AddressTaken && rest.in_a_row == 1 {
            rest.until_ms = now_ms;
        }
    }

    /// Records that a job has successfully added its ENI or addresses, and clears the related
    /// errors.
    pub(crate) fn record_added(&mut self, job: &Job) {
        self.rests.remove(&Scope::VSwitch(job.vswitch));
        self.rests.remove(&Scope::Pair(job.node, job.vswitch));
        self.rests.remove(&Scope::Node(job.node));
        self.rests.remove(&Scope::Eni(job.node, job.eni));
        if brings_an_eni(job) {
            self.rests.remove(&Scope::Enis(job.node));
            self.at_quota.remove(&job.node);
        }
        // Clear the error messages of the node's other ENIs. The addresses that did not fit on them
        // are now on this ENI, so nothing is waiting any more. Requests for those ENIs stay paused.
        let others = self.rests.range_mut(Scope::each_eni(job.node));
        others.for_each(|(_, rest)| rest.why.clear());
    }

    /// Records that a job has removed addresses or an ENI, which makes room. If it deleted an ENI,
    /// returns the nodes that had hit the ENI quota and may now retry.
    pub(crate) fn record_removed(&mut self, job: &Job) -> BTreeSet<NodeId> {
        self.rests.remove(&Scope::Eni(job.node, job.eni));
        let freed = self.at_quota.keys().filter(|_| job.work == Work::DeleteEni);
        for node in freed.clone() {
            self.rests
                .entry(Scope::Enis(*node))
                .and_modify(|rest| rest.until_ms = 0);
        }
        freed.copied().collect()
    }

    /// Records that this node's request for an ENI failed because of the account's quota.
    pub(crate) fn reach_quota(&mut self, node: NodeId, now_ms: u64) {
        self.at_quota.insert(node, now_ms);
    }

    /// Returns when this node last hit the account's ENI quota, or `None` if it has got an ENI
    /// since or never hit it.
    pub(crate) fn quota_reached_ms(&self, node: NodeId) -> Option<u64> {
        self.at_quota.get(&node).copied()
    }

    /// Records why a job is not making progress. `None` clears the entry.
    pub(crate) fn set_job_delay(&mut self, job: &Job, why: Option<String>) {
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

    /// Sets the error that makes all cloud API calls fail, or clears it with `None`.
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

    /// Returns the reason if all cloud API calls are currently failing. The outage ends with the
    /// first successful answer, whereas the rate limiter's `level` recovers more slowly.
    pub(crate) fn outage(&self) -> Option<&str> {
        let silence =
            (self.unanswered >= OUTAGE_CALLS).then_some("the cloud's API does not answer");
        self.account.as_deref().or(silence)
    }

    /// Drops all errors that were recorded for a node, for example because it was removed.
    pub fn forget(&mut self, node: NodeId) {
        self.rests.retain(|scope, _| scope.node() != Some(node));
        self.at_quota.remove(&node);
    }

    pub(crate) fn leave_alone(&mut self, enis: BTreeSet<EniNumber>) {
        self.left_alone = enis;
    }

    /// Returns true if the ENI has lost a required tag. Berth then neither adds to it nor changes
    /// it.
    pub(crate) fn is_left_alone(&self, eni: EniNumber) -> bool {
        self.left_alone.contains(&eni)
    }

    /// Returns the reason why a pod in this vSwitch would have no working network, or `None` if the
    /// vSwitch is fine.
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

    /// Returns true if the cloud has reported this allocation's instance as stopped or released
    /// since the allocation was made.
    pub(crate) fn is_off(&self, bind: Holder) -> bool {
        self.off.contains(&bind)
    }

    pub(crate) fn set_level(&mut self, level: Level) {
        self.level = level;
    }

    /// Returns how strictly Berth currently limits its own calls in response to failures of the
    /// cloud API.
    pub(crate) fn level(&self) -> Level {
        self.level
    }

    /// If requests of this scope are paused at `now_ms`, returns the end of the pause and the error
    /// that caused it.
    pub(crate) fn pause_of(&self, scope: Scope, now_ms: u64) -> Option<(u64, &str)> {
        let rest = self.rests.get(&scope)?;
        (now_ms < rest.until_ms).then_some((rest.until_ms, rest.why.as_str()))
    }

    /// Returns true if a request of this scope was rejected and none has succeeded since, even if
    /// the pause is over.
    pub(crate) fn was_refused(&self, what: Scope) -> bool {
        self.rests.contains_key(&what)
    }

    /// Returns true if the cloud has rejected this node's request for addresses from this vSwitch.
    /// A request for a single address may still succeed.
    pub(crate) fn is_tight(&self, node: NodeId, vswitch: VSwitchId) -> bool {
        self.was_refused(Scope::VSwitch(vswitch)) || self.was_refused(Scope::Pair(node, vswitch))
    }

    /// Returns true if the cloud currently refuses to store unused static addresses on detached
    /// ENIs. That is the case if the last attempt failed for a reason that would affect every
    /// attempt.
    pub(crate) fn is_parking_refused(&self) -> bool {
        self.was_refused(Scope::Enis(NO_NODE)) || self.was_refused(Scope::Node(NO_NODE))
    }

    /// Returns the earliest time at which a pause that affects this node ends, or `None` if there
    /// is no such pause.
    pub(crate) fn next_end_ms(&self, node: NodeId, now_ms: u64) -> Option<u64> {
        let first = VSwitchId(0);
        let last = VSwitchId(u64::MAX);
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

    /// Returns the cloud error that keeps a node from getting addresses of this vSwitch, if one is
    /// known. An error is reported until a request succeeds, including during retries.
    pub fn why(&self, node: NodeId, vswitch: VSwitchId) -> Option<&str> {
        let scopes = [
            Scope::Node(node),
            Scope::Enis(node),
            Scope::Pair(node, vswitch),
            Scope::VSwitch(vswitch),
        ];
        let own = scopes.iter().filter_map(|what| self.rests.get(what));
        let enis = self.rests.range(Scope::each_eni(node));
        let mut all = own
            .chain(enis.map(|(_, rest)| rest))
            .filter(|rest| !rest.why.is_empty());
        let slow = self
            .slow
            .range((node, JobId(0))..=(node, JobId(u64::MAX)))
            .next()
            .map(|(_, why)| why.as_str());
        self.bad_vswitch(vswitch)
            .or(slow)
            .or_else(|| all.next().map(|rest| rest.why.as_str()))
    }

    /// Returns all current cloud problems, starting with any that affects the whole account. An
    /// error is reported until a request succeeds.
    pub fn all(&self, now_ms: u64) -> Vec<Trouble> {
        let account = self.account.iter().map(|why| Trouble {
            node: None,
            vswitch: None,
            why: why.clone(),
            rests_ms: 0,
        });
        let rests = self
            .rests
            .iter()
            .filter(|(_, rest)| !rest.why.is_empty())
            .map(|(scope, rest)| Trouble {
                node: scope.node(),
                vswitch: scope.vswitch(),
                why: rest.why.clone(),
                rests_ms: rest.until_ms.saturating_sub(now_ms),
            });
        // Report only the first delayed job of each node, as `why` does. The messages of its other
        // jobs differ only in their request IDs.
        let slow_by_node: BTreeMap<NodeId, &String> = self
            .slow
            .iter()
            .rev()
            .map(|((node, _), why)| (*node, why))
            .collect();
        let slow = slow_by_node.into_iter().map(|(node, why)| Trouble {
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
