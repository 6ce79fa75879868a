//! Runs the audit, which lists this cluster's ENIs in the cloud once a minute.
//!
//! This module also tracks Berth's own recent changes, because a listing may not show them yet. For
//! each listed ENI that is missing from the ledger, it records when the ENI was first seen.

use super::failing::OWN_ENIS;
use super::repairs::Repair;
use super::{CloudRequest, CloudState, Effect, NO_OWNER};
use crate::cloud::compare::{Audit, AuditOutcome, Harm, Inventory};
use crate::periods::PERIODS;
use crate::term::{CloudErrors, Drift};
use berth_cloud::budget::{Lane, Level};
use berth_cloud::call::{DescribeNetworkInterfaces, ENIS_BY_TAGS, ENIS_PER_CALL};
use berth_cloud::conductor::{TAG_CLUSTER, tags_of_cluster};
use berth_cloud::eni::{Eni as CloudEni, Tags};
use berth_cloud::id::EniId as CloudEniId;
use berth_cloud::reply::EniPage;
use berth_domain::id::EniNumber;
use berth_domain::row::{Eni, EniState, Job};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The interval between two audits during an outage of the cloud API.
const IN_OUTAGE_MS: u64 = 10_000;
/// The interval between two audits after a recovery, while pods may be waiting for an audit.
const AWAITED_MS: u64 = 2_000;
/// The maximum number of cluster tag values that an audit queries one by one. Each value costs one
/// API call, and each rebuild of the ledger adds two values. If there are more values than this,
/// the audit lists all ENIs of the region instead.
const OWNERS_MAX: usize = 6;

/// Returns a query for all ENIs whose cluster tag has the value `owner`.
fn query_by_cluster_tag(owner: &str) -> DescribeNetworkInterfaces {
    DescribeNetworkInterfaces {
        tags: tags_of_cluster(owner),
        ..DescribeNetworkInterfaces::default()
    }
}

/// The schedule and the latest results of the audits, which periodically list the cluster's ENIs.
#[derive(Debug, Default)]
pub(super) struct Audits {
    next_ms: u64,
    is_in_flight: bool,
    /// The ENIs that Berth has changed recently. The cloud's listings can lag behind such changes.
    /// In this map and the next four, each value is the monotonic time until which a listing may be
    /// stale.
    touched: BTreeMap<EniNumber, u64>,
    tagged: BTreeMap<EniNumber, u64>,
    moved: BTreeMap<IpAddr, u64>,
    busy: BTreeMap<EniNumber, u64>,
    forgotten: BTreeMap<String, u64>,
    pub unowned: Vec<CloudEni>,
    refused: BTreeMap<String, String>,
    /// Further values of the cluster tag to query. They were found on ENIs that may belong to this
    /// cluster.
    pub other_owners: BTreeSet<String>,
    harms: Vec<Harm>,
    last: Option<(u64, Vec<CloudEni>)>,
    pub orphans: BTreeMap<CloudEniId, u64>,
    untagged: BTreeMap<EniNumber, Tags>,
}

/// An audit (a listing of the cluster's ENIs) that is in progress.
#[derive(Debug)]
pub(super) struct Auditing {
    pub call: DescribeNetworkInterfaces,
    /// The values of the cluster tag that still have to be queried.
    pub owners: BTreeSet<String>,
    /// The length of `enis` when the current query by tag began. `None` if the audit lists all ENIs
    /// of the region.
    pub before: Option<usize>,
    pub began_ms: u64,
    pub enis: Vec<CloudEni>,
    /// The ENIs that are in the ledger but were not listed, and still have to be queried by ID.
    /// `None` until that stage begins.
    pub missing: Option<Vec<CloudEniId>>,
}

// === impl Audits ===

impl Audits {
    /// Schedules the first audit relative to `now_ms`. With `None`, no audit ever runs.
    pub fn new(now_ms: Option<u64>) -> Self {
        Self {
            next_ms: now_ms.map_or(u64::MAX, |now_ms| now_ms + PERIODS.audit.first_ms),
            ..Self::default()
        }
    }

    /// Returns the start time of the last completed audit, and the ENIs that it listed.
    pub fn last(&self) -> Option<&(u64, Vec<CloudEni>)> {
        self.last.as_ref()
    }

    pub fn record_change(&mut self, eni: EniNumber, until_ms: u64) {
        let known_ms = self.touched.entry(eni).or_default();
        *known_ms = until_ms.max(*known_ms);
    }

    pub fn record_tagging(&mut self, eni: EniNumber, until_ms: u64) {
        self.tagged.insert(eni, until_ms);
    }

    /// Records that a job is changing an ENI's addresses, and that listings may not show the change
    /// before `until_ms`.
    pub fn record_address_job(&mut self, job: &Job, until_ms: u64) {
        self.busy.insert(job.eni, until_ms);
        self.moved
            .extend(job.addresses.iter().map(|at| (*at, until_ms)));
    }

    /// Records that an ENI was removed from the ledger. A stale listing may still show the ENI, and
    /// this record prevents Berth from adopting it again.
    pub fn forget(&mut self, row: &Eni, until_ms: u64) {
        self.forgotten
            .extend(row.id.as_ref().map(|id| (id.to_string(), until_ms)));
    }

    pub fn is_forgotten(&self, eni: &CloudEni) -> bool {
        self.forgotten.contains_key(eni.id.as_str())
    }

    /// Returns true if the last audit listed this ENI, and the ENI was missing from the ledger
    /// then.
    pub fn was_unknown(&self, id: &str) -> bool {
        let unowned = self.unowned.iter().map(|eni| &eni.id);
        self.orphans
            .keys()
            .chain(unowned)
            .any(|other| other.as_str() == id)
    }

    /// Makes the next audit start no later than `at_ms`, unless audits are disabled.
    pub fn schedule_by(&mut self, at_ms: u64) {
        if self.next_ms < u64::MAX {
            self.next_ms = self.next_ms.min(at_ms);
        }
    }

    pub fn is_orphan(&self, eni: &CloudEniId) -> bool {
        self.orphans.contains_key(eni)
    }

    /// Stores the affected pods and the failed adoptions that an audit found. Returns the resources
    /// that new pods must avoid. If Berth has changed an ENI since the audit began, the audit's
    /// result for it is stale, so its entry from `before` is kept.
    pub fn accept(&mut self, judged: &AuditOutcome, before: &Drift) -> Drift {
        self.harms.clone_from(&judged.harms);
        self.refused.clone_from(&judged.adoptions.refused);
        let mut drift = judged.drift.clone();
        drift.enis.retain(|eni, _| !self.touched.contains_key(eni));
        drift
            .missing
            .retain(|at, eni| !self.moved.contains_key(at) && !self.touched.contains_key(eni));
        drift.enis.extend(
            before
                .enis
                .iter()
                .filter(|(eni, _)| self.touched.contains_key(*eni)),
        );
        drift
    }

    pub fn harms(&self) -> Vec<Harm> {
        self.harms
            .iter()
            .filter(|harm| !self.touched.contains_key(&harm.eni))
            .cloned()
            .collect()
    }

    /// Forgets the recent changes that are old enough to appear in any listing that began at
    /// `began_ms`.
    fn forget_visible_changes(&mut self, began_ms: u64) {
        self.touched.retain(|_, until_ms| *until_ms >= began_ms);
        self.tagged.retain(|_, until_ms| *until_ms >= began_ms);
        self.moved.retain(|_, until_ms| *until_ms >= began_ms);
        self.busy.retain(|_, until_ms| *until_ms >= began_ms);
        self.forgotten.retain(|_, until_ms| *until_ms >= began_ms);
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        (!self.is_in_flight && self.next_ms < u64::MAX).then_some(self.next_ms)
    }

    /// Records that the current audit has failed. The next audit runs at its scheduled time.
    pub fn record_failure(&mut self) {
        self.is_in_flight = false;
    }

    /// Schedules an audit soon, to detect the end of a cloud outage. Pods are not scheduled during
    /// an outage, so the audit may be the only call that is made.
    pub fn probe_soon(&mut self, now_ms: u64) {
        if self.next_ms < u64::MAX {
            self.next_ms = self.next_ms.min(now_ms + IN_OUTAGE_MS);
        }
    }
}

// === impl CloudState ===

impl CloudState {
    /// Starts an audit if one is due.
    ///
    /// At the rate limiter's `Careful` level, the audit is skipped unless pods are waiting for it.
    /// At the strictest level, the limiter allows only occasional probe calls. The audit then runs
    /// as a probe, because there may be no other call to show that the cloud has recovered.
    pub(super) fn audit(&mut self, now_ms: u64, troubles: &CloudErrors) {
        let is_awaited = self.gate.may_be_behind(self.clock.ledger_ms(now_ms))
            && troubles
                .unaudited
                .as_ref()
                .is_none_or(|enis| !enis.is_empty());
        if self.audits.is_in_flight || now_ms < self.audits.next_ms {
            return;
        }
        self.audits.next_ms = now_ms
            + if is_awaited {
                AWAITED_MS
            } else {
                PERIODS.audit.every_ms
            };
        if self.budget.level() == Level::Careful && !is_awaited {
            return;
        }
        self.audits.is_in_flight = true;
        let mut auditing = Auditing {
            call: DescribeNetworkInterfaces::default(),
            owners: self.owners(),
            before: None,
            began_ms: now_ms,
            enis: Vec::new(),
            missing: None,
        };
        if auditing.owners.len() <= OWNERS_MAX {
            auditing.owners.remove(self.cluster.as_str());
            auditing.call = query_by_cluster_tag(self.cluster.as_str());
            auditing.before = Some(0);
        }
        self.enqueue(CloudRequest::Audit(auditing), Lane::Look, NO_OWNER);
    }

    /// After a recovery, a node waits until an audit has compared its old ENIs with the ledger.
    /// This method records which of those ENIs are still unchecked. If that set has changed, it
    /// makes the nodes recalculate their needs.
    pub(super) fn note_audited(
        &self,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let is_left = |number: &EniNumber| {
            !troubles.is_audited(*number)
                && self.gate.is_older_eni(*number)
                && self
                    .enis
                    .get(number)
                    .is_some_and(|row| row.state == EniState::InUse)
        };
        let left = Some(
            self.audits
                .touched
                .keys()
                .copied()
                .filter(is_left)
                .collect(),
        );
        if left != troubles.unaudited && self.gate.may_be_behind(self.clock.ledger_ms(now_ms)) {
            out.push(Effect::Replan(self.pool_of.keys().copied().collect()));
        }
        troubles.unaudited = left;
    }

    /// Continues an audit after the last page of a query. The audit has three stages:
    /// 1. Query the remaining values of the cluster tag.
    /// 2. Query by ID the ENIs that are in the ledger but were not listed, 100 at a time.
    /// 3. Evaluate the result.
    pub(super) fn continue_audit(
        &mut self,
        mut auditing: Auditing,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let is_truncated = |before: usize| auditing.enis.len() - before >= ENIS_BY_TAGS;
        if auditing.missing.is_none() && auditing.before.is_some_and(is_truncated) {
            // A query by tag is silently truncated at this many results. List all ENIs of the
            // region instead, and filter them by tag here.
            auditing.call = DescribeNetworkInterfaces::default();
            auditing.before = None;
            auditing.enis = Vec::new();
            return self.enqueue(CloudRequest::Audit(auditing), Lane::Look, NO_OWNER);
        }
        if auditing.before.is_none() {
            auditing.owners.clear();
        }
        if let Some(owner) = auditing.owners.pop_first() {
            auditing.call = query_by_cluster_tag(&owner);
            auditing.before = Some(auditing.enis.len());
            return self.enqueue(CloudRequest::Audit(auditing), Lane::Look, NO_OWNER);
        }
        let mut missing = match auditing.missing.take() {
            Some(missing) => missing,
            None => self.unlisted_eni_ids(&auditing.enis),
        };
        if missing.is_empty() {
            return self.finish_audit(auditing, now_ms, troubles, out);
        }
        let rest = missing.split_off(missing.len().min(ENIS_PER_CALL));
        auditing.call = DescribeNetworkInterfaces {
            enis: missing,
            ..DescribeNetworkInterfaces::default()
        };
        auditing.missing = Some(rest);
        self.enqueue(CloudRequest::Audit(auditing), Lane::Look, NO_OWNER);
    }

    /// Returns the IDs of the ENIs that are in the ledger but not in `shown`.
    fn unlisted_eni_ids(&self, shown: &[CloudEni]) -> Vec<CloudEniId> {
        let shown: BTreeSet<&str> = shown.iter().map(|eni| eni.id.as_str()).collect();
        let rows = self.enis.values().filter_map(|row| row.id.as_ref());
        let missing = rows.filter(|id| !shown.contains(id.as_str()));
        missing
            .filter_map(|id| CloudEniId::new(id.as_str()))
            .collect()
    }

    /// Adds one page of results to the audit. When the whole region is listed, only ENIs that are
    /// in the ledger or have the cluster's tag are kept.
    pub(super) fn audit_page(&self, auditing: &mut Auditing, page: EniPage) {
        auditing.call.page = page.next;
        let Some(_) = auditing.before else {
            let known = self.known_ids();
            let is_ours = |eni: &CloudEni| known.contains(eni.id.as_str()) || self.has_our_tag(eni);
            auditing.enis.extend(page.items.into_iter().filter(is_ours));
            return;
        };
        auditing.enis.extend(page.items);
    }

    /// Keeps only the ENIs in `enis` that certainly belong to this cluster, without duplicates.
    /// Returns the removed ENIs that might belong to this cluster.
    fn split_off_unowned(&self, enis: &mut Vec<CloudEni>) -> Vec<CloudEni> {
        let known = self.known_ids();
        let mut seen = BTreeSet::new();
        enis.retain(|eni| seen.insert(eni.id.clone()));
        let others = enis.extract_if(.., |eni| {
            !known.contains(eni.id.as_str()) && !self.is_of_cluster(eni)
        });
        others
            .filter(|eni| self.may_be_ours(eni) && !self.audits.is_forgotten(eni))
            .collect()
    }

    /// Schedules a tag update for each ENI whose cluster tag lacks the ledger's unique ID (uid).
    /// Another cluster may have the same cluster ID and run an older release of Berth. Once the tag
    /// includes the uid, that cluster leaves the ENI alone.
    fn add_uid_to_tags(&mut self, shown: &[CloudEni]) {
        let old: BTreeSet<&str> = shown
            .iter()
            .filter(|eni| {
                self.cluster_row.uid != 0 && self.has_our_tag(eni) && !self.has_our_uid(eni)
            })
            .map(|eni| eni.id.as_str())
            .collect();
        for row in self.enis.values() {
            if row.id.as_ref().is_some_and(|id| old.contains(id.as_str()))
                && self.repairs.marked.insert(row.number)
            {
                self.repairs.schedule(row.number, Repair::Tags);
            }
        }
    }

    /// Returns the ENIs that lack a required tag, each with the missing tags.
    fn untagged(&self, shown: &[CloudEni]) -> BTreeMap<EniNumber, Tags> {
        let shown: BTreeMap<&str, &CloudEni> =
            shown.iter().map(|eni| (eni.id.as_str(), eni)).collect();
        let lacking = |row: &Arc<Eni>| {
            let there = shown.get(row.id.as_ref()?.as_str())?;
            if self.repairs.is_tagging(row.number) || self.audits.tagged.contains_key(&row.number) {
                return None;
            }
            let mut tags = self.all_tags(row.node);
            if self.has_our_tag(there) {
                tags.remove(TAG_CLUSTER);
            }
            tags.retain(|key, value| there.tags.get(key) != Some(&*value));
            (!tags.is_empty()).then_some((row.number, tags))
        };
        self.enis.values().filter_map(lacking).collect()
    }

    /// Finishes an audit: stores what it listed, and requests the comparison with the ledger.
    fn finish_audit(
        &mut self,
        mut auditing: Auditing,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        self.audits.is_in_flight = false;
        self.failing_lists.record_success(OWN_ENIS);
        self.audits.forget_visible_changes(auditing.began_ms);
        self.audits.unowned = self.split_off_unowned(&mut auditing.enis);
        let untagged = self.untagged(&auditing.enis);
        if untagged != self.audits.untagged {
            out.push(Effect::Replan(self.pool_of.keys().copied().collect()));
        }
        self.audits.untagged = untagged;
        self.add_uid_to_tags(&auditing.enis);
        troubles.leave_alone(self.audits.untagged.keys().copied().collect());
        let orphans = self.orphans(&auditing);
        for eni in orphans.keys() {
            if !self.audits.orphans.contains_key(eni) {
                tracing::warn!(%eni, "found an ENI that has this cluster's tag but is not in the ledger; see `berthctl check --cloud`");
            }
        }
        self.audits.orphans = orphans;
        self.withhold_unknown(&auditing.enis, troubles, out);
        self.audits.last = Some((auditing.began_ms, auditing.enis));
        out.extend(
            self.last_audit(troubles)
                .map(|audit| Effect::Judge(Box::new(audit))),
        );
        self.send(now_ms, troubles, out);
    }

    /// Returns the orphans: the listed ENIs that are missing from the ledger. ENIs that a job is
    /// still creating, or that were recently removed, do not count. Each orphan comes with the time
    /// at which it was first seen.
    fn orphans(&self, auditing: &Auditing) -> BTreeMap<CloudEniId, u64> {
        let known = self.known_ids();
        let is_known = |eni: &CloudEni| {
            known.contains(eni.id.as_str())
                || self.is_being_created(eni)
                || self.audits.is_forgotten(eni)
        };
        let unknown = auditing.enis.iter().filter(|eni| !is_known(eni));
        let since = |eni: &CloudEni| {
            let before = self.audits.orphans.get(&eni.id).copied();
            (eni.id.clone(), before.unwrap_or(auditing.began_ms))
        };
        unknown.map(since).collect()
    }

    /// Returns true if a cloud job that is still running has created this ENI. The ledger may not
    /// have the ENI's ID yet.
    pub(super) fn is_being_created(&self, eni: &CloudEni) -> bool {
        let mut jobs = self.conducting.values();
        jobs.any(|conducting| conducting.conductor.has_created(eni))
    }

    /// Returns the result of the last audit, or `None` if no audit has finished yet.
    pub(crate) fn last_audit(&self, troubles: &CloudErrors) -> Option<Audit> {
        let (began_ms, enis) = self.audits.last.clone()?;
        let failing = self.failing_lists.lasting();
        let inventory = Inventory {
            unchecked: failing
                .map(|list| (list.error.action, list.to_string()))
                .collect(),
            ..self.inventories.known.clone()
        };
        Some(Audit {
            began_ms,
            enis,
            touched: self.audits.touched.keys().copied().collect(),
            moved: self.audits.moved.keys().copied().collect(),
            unowned: self.audits.unowned.clone(),
            busy: self.audits.busy.keys().copied().collect(),
            refused: self.audits.refused.clone(),
            outdated: troubles.outdated.clone(),
            inventory,
            untagged: self.audits.untagged.clone(),
            orphans: self.audits.orphans.clone(),
        })
    }
}
