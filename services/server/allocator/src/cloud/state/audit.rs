//! Lists this cluster's ENIs once a minute. It remembers what Berth changes meanwhile, and since when it sees each orphan.

use super::repairs::Repair;
use super::{CloudRequest, CloudState, Effect, NOBODY};
use crate::cloud::compare::{Audit, Harm, Judged};
use crate::periods::PERIODS;
use crate::term::{CloudErrors, Drift};
use berth_cloud::budget::{Lane, Level};
use berth_cloud::call::{DescribeNetworkInterfaces, ENIS_BY_TAGS, ENIS_PER_CALL};
use berth_cloud::conductor::{TAG_CLUSTER, tags_of_cluster};
use berth_cloud::eni::{Eni as CloudEni, Tags};
use berth_cloud::id::EniId as CloudEniId;
use berth_cloud::reply::Page;
use berth_domain::id::EniNumber;
use berth_domain::row::{Eni, EniState, Job};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// Between two audits while the cloud fails.
const IN_OUTAGE_MS: u64 = 10_000;
/// Between two audits while pods may wait for one.
const AWAITED_MS: u64 = 2_000;
/// Each rebuild adds two values of the tag, and each costs a call. Beyond so many, one list of the region replaces them.
const OWNERS_MAX: usize = 6;

/// All ENIs whose tag has this value.
fn of_cluster(owner: &str) -> DescribeNetworkInterfaces {
    DescribeNetworkInterfaces {
        tags: tags_of_cluster(owner),
        ..DescribeNetworkInterfaces::default()
    }
}

/// Audits, and what they have shown.
#[derive(Debug, Default)]
pub(super) struct Audits {
    next_ms: u64,
    is_out: bool,
    /// What Berth has changed, each with the time until which a list may not show that; monotonic.
    touched: BTreeMap<EniNumber, u64>,
    tagged: BTreeMap<EniNumber, u64>,
    moved: BTreeMap<IpAddr, u64>,
    busy: BTreeMap<EniNumber, u64>,
    forgotten: BTreeMap<String, u64>,
    pub unowned: Vec<CloudEni>,
    refused: BTreeMap<String, String>,
    /// Further values of the tag, which ENIs that may be this cluster's have.
    pub other_owners: BTreeSet<String>,
    harms: Vec<Harm>,
    last: Option<(u64, Vec<CloudEni>)>,
    pub orphans: BTreeMap<CloudEniId, u64>,
    untagged: BTreeMap<EniNumber, Tags>,
}

/// An audit under way.
#[derive(Debug)]
pub(super) struct Auditing {
    pub call: DescribeNetworkInterfaces,
    /// The tag's other values, which are still to be asked for.
    pub owners: BTreeSet<String>,
    /// So many ENIs had come when this look by tags began; none = every ENI of the region is looked at.
    pub before: Option<usize>,
    pub began_ms: u64,
    pub enis: Vec<CloudEni>,
    /// Those that the ledger has and the cluster's tag did not show: they are asked for by name.
    pub missing: Option<Vec<CloudEniId>>,
}

// === impl Audits ===

impl Audits {
    /// From now on; none = never.
    pub fn new(now_ms: Option<u64>) -> Self {
        Self {
            next_ms: now_ms.map_or(u64::MAX, |now_ms| now_ms + PERIODS.audit.first_ms),
            ..Self::default()
        }
    }

    /// What the last one showed, and when it began.
    pub fn last(&self) -> Option<&(u64, Vec<CloudEni>)> {
        self.last.as_ref()
    }

    pub fn touch(&mut self, eni: EniNumber, until_ms: u64) {
        let known_ms = self.touched.entry(eni).or_default();
        *known_ms = until_ms.max(*known_ms);
    }

    pub fn tagged(&mut self, eni: EniNumber, until_ms: u64) {
        self.tagged.insert(eni, until_ms);
    }

    /// A job works on an ENI's addresses.
    pub fn moved(&mut self, job: &Job, until_ms: u64) {
        self.busy.insert(job.eni, until_ms);
        self.moved
            .extend(job.addresses.iter().map(|at| (*at, until_ms)));
    }

    /// An ENI has lost its row. A list that still shows it must not bring it back.
    pub fn forget(&mut self, row: &Eni, until_ms: u64) {
        self.forgotten
            .extend(row.id.as_ref().map(|id| (id.to_string(), until_ms)));
    }

    pub fn is_forgotten(&self, eni: &CloudEni) -> bool {
        self.forgotten.contains_key(eni.id.as_str())
    }

    /// Whether the last audit showed this ENI without a row.
    pub fn was_unknown(&self, id: &str) -> bool {
        let unowned = self.unowned.iter().map(|eni| &eni.id);
        self.orphans
            .keys()
            .chain(unowned)
            .any(|other| other.as_str() == id)
    }

    /// The next one begins by then.
    pub fn hasten(&mut self, at_ms: u64) {
        if self.next_ms < u64::MAX {
            self.next_ms = self.next_ms.min(at_ms);
        }
    }

    pub fn is_orphan(&self, eni: &CloudEniId) -> bool {
        self.orphans.contains_key(eni)
    }

    /// Keeps a verdict's harms. Returns its drift; an ENI that Berth has changed meanwhile stays as `before`.
    pub fn accept(&mut self, judged: &Judged, before: &Drift) -> Drift {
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

    /// Forgets the changes that a list from this time shows.
    fn settle(&mut self, began_ms: u64) {
        self.touched.retain(|_, until_ms| *until_ms >= began_ms);
        self.tagged.retain(|_, until_ms| *until_ms >= began_ms);
        self.moved.retain(|_, until_ms| *until_ms >= began_ms);
        self.busy.retain(|_, until_ms| *until_ms >= began_ms);
        self.forgotten.retain(|_, until_ms| *until_ms >= began_ms);
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        (!self.is_out && self.next_ms < u64::MAX).then_some(self.next_ms)
    }

    /// It failed: the next one is on its time.
    pub fn failed(&mut self) {
        self.is_out = false;
    }

    /// In an outage the scheduler holds pods back, so only an audit would find out that the cloud is back.
    pub fn probe_soon(&mut self, now_ms: u64) {
        if self.next_ms < u64::MAX {
            self.next_ms = self.next_ms.min(now_ms + IN_OUTAGE_MS);
        }
    }
}

// === impl CloudState ===

impl CloudState {
    /// Begins an audit if it is time and the cloud takes calls. When nothing goes out but probes it is one: nobody else may have anything to ask,
    /// and only answers show that the cloud is back.
    pub(super) fn audit(&mut self, now_ms: u64, troubles: &CloudErrors) {
        let is_awaited = self.gate.may_be_behind(self.clock.ledger_ms(now_ms))
            && troubles
                .unaudited
                .as_ref()
                .is_none_or(|enis| !enis.is_empty());
        if self.audits.is_out || now_ms < self.audits.next_ms {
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
        self.audits.is_out = true;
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
            auditing.call = of_cluster(self.cluster.as_str());
            auditing.before = Some(0);
        }
        self.ask(CloudRequest::Audit(auditing), Lane::Look, NOBODY);
    }

    /// After a recovery, the nodes wait until an audit has compared their ENIs.
    pub(super) fn note_audited(
        &self,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let is_left = |number: &EniNumber| {
            !troubles.is_audited(*number)
                && self.gate.inherits(*number)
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
            out.push(Effect::Look(self.pool_of.keys().copied().collect()));
        }
        troubles.unaudited = left;
    }

    /// All pages of a call have come: those that it did not show are looked for by name, a hundred at a time.
    pub(super) fn audited(
        &mut self,
        mut auditing: Auditing,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let is_cut = |before: usize| auditing.enis.len() - before >= ENIS_BY_TAGS;
        if auditing.missing.is_none() && auditing.before.is_some_and(is_cut) {
            // The cloud shows no more by tags, and does not say so: everything is looked at, and the tags are read here.
            auditing.call = DescribeNetworkInterfaces::default();
            (auditing.before, auditing.enis) = (None, Vec::new());
            return self.ask(CloudRequest::Audit(auditing), Lane::Look, NOBODY);
        }
        if auditing.before.is_none() {
            auditing.owners.clear();
        }
        if let Some(owner) = auditing.owners.pop_first() {
            auditing.call = of_cluster(&owner);
            auditing.before = Some(auditing.enis.len());
            return self.ask(CloudRequest::Audit(auditing), Lane::Look, NOBODY);
        }
        let mut missing = match auditing.missing.take() {
            Some(missing) => missing,
            None => self.missing(&auditing.enis),
        };
        if missing.is_empty() {
            return self.compared(auditing, now_ms, troubles, out);
        }
        let rest = missing.split_off(missing.len().min(ENIS_PER_CALL));
        auditing.call = DescribeNetworkInterfaces {
            enis: missing,
            ..DescribeNetworkInterfaces::default()
        };
        auditing.missing = Some(rest);
        self.ask(CloudRequest::Audit(auditing), Lane::Look, NOBODY);
    }

    /// In the ledger, and not shown.
    fn missing(&self, shown: &[CloudEni]) -> Vec<CloudEniId> {
        let shown: BTreeSet<&str> = shown.iter().map(|eni| eni.id.as_str()).collect();
        let rows = self.enis.values().filter_map(|row| row.id.as_ref());
        let missing = rows.filter(|id| !shown.contains(id.as_str()));
        missing
            .filter_map(|id| CloudEniId::new(id.as_str()))
            .collect()
    }

    /// A page of an audit has come. Where every ENI is looked at, only those count that are in the ledger or have the cluster's tags.
    pub(super) fn audit_page(&self, auditing: &mut Auditing, page: Page<CloudEni>) {
        auditing.call.page = page.next;
        let Some(_) = auditing.before else {
            let known = self.known_ids();
            let is_ours = |eni: &CloudEni| known.contains(eni.id.as_str()) || self.has_our_tag(eni);
            auditing.enis.extend(page.items.into_iter().filter(is_ours));
            return;
        };
        auditing.enis.extend(page.items);
    }

    /// Keeps this cluster's ENIs, each once. Returns those that may or may not be its own.
    fn sort_out(&self, enis: &mut Vec<CloudEni>) -> Vec<CloudEni> {
        let (known, mut seen) = (self.known_ids(), BTreeSet::new());
        enis.retain(|eni| seen.insert(eni.id.clone()));
        let others = enis.extract_if(.., |eni| {
            !known.contains(eni.id.as_str()) && !self.is_of_cluster(eni)
        });
        others
            .filter(|eni| self.may_be_ours(eni) && !self.audits.is_forgotten(eni))
            .collect()
    }

    /// Adds the uid to the tags of older ENIs, so that a cluster with the same id and an older release leaves them alone.
    fn mark(&mut self, shown: &[CloudEni]) {
        let old = shown.iter().filter(|eni| {
            self.cluster_row.uid != 0 && self.has_our_tag(eni) && !self.has_our_uid(eni)
        });
        let old: BTreeSet<&str> = old.map(|eni| eni.id.as_str()).collect();
        for row in self.enis.values() {
            if row.id.as_ref().is_some_and(|id| old.contains(id.as_str()))
                && self.repairs.marked.insert(row.number)
            {
                self.repairs.want(row.number, Repair::Tags);
            }
        }
    }

    /// The ENIs that lack a required tag, each with the tags that it lacks.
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

    fn compared(
        &mut self,
        mut auditing: Auditing,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        self.audits.is_out = false;
        self.audits.settle(auditing.began_ms);
        self.audits.unowned = self.sort_out(&mut auditing.enis);
        let untagged = self.untagged(&auditing.enis);
        if untagged != self.audits.untagged {
            out.push(Effect::Look(self.pool_of.keys().copied().collect()));
        }
        self.audits.untagged = untagged;
        self.mark(&auditing.enis);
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

    /// Those that no row knows and no job is making, and since when they were seen.
    fn orphans(&self, auditing: &Auditing) -> BTreeMap<CloudEniId, u64> {
        let known = self.known_ids();
        let is_known = |eni: &CloudEni| {
            known.contains(eni.id.as_str())
                || self.is_being_made(eni)
                || self.audits.is_forgotten(eni)
        };
        let unknown = auditing.enis.iter().filter(|eni| !is_known(eni));
        let since = |eni: &CloudEni| {
            let before = self.audits.orphans.get(&eni.id).copied();
            (eni.id.clone(), before.unwrap_or(auditing.began_ms))
        };
        unknown.map(since).collect()
    }

    /// A job made it, and has not said so yet.
    pub(super) fn is_being_made(&self, eni: &CloudEni) -> bool {
        let mut jobs = self.conducting.values();
        jobs.any(|conducting| conducting.conductor.has_made(eni))
    }

    /// What the last audit showed; none = there was none yet.
    pub(crate) fn last_audit(&self, troubles: &CloudErrors) -> Option<Audit> {
        let (began_ms, enis) = self.audits.last.clone()?;
        Some(Audit {
            began_ms,
            enis,
            touched: self.audits.touched.keys().copied().collect(),
            moved: self.audits.moved.keys().copied().collect(),
            unowned: self.audits.unowned.clone(),
            busy: self.audits.busy.keys().copied().collect(),
            refused: self.audits.refused.clone(),
            outdated: troubles.outdated.clone(),
            inventory: self.inventories.known.clone(),
            untagged: self.audits.untagged.clone(),
            orphans: self.audits.orphans.clone(),
        })
    }
}
