//! The one gate before all calls that change the cloud, and the evidence on which a recovered ledger opens it.

use super::departures::MAY_HANG;
use super::inventory::{IDS_PER_CALL, Others};
use super::{CloudRequest, CloudState, Effect};
use berth_cloud::Call;
use berth_cloud::conductor::{Conductor, TAG_CLUSTER};
use berth_cloud::error::Cause;
use berth_cloud::id::InstanceId;
use berth_domain::command::NoteCloud;
use berth_domain::ledger::CloudGate;
use berth_domain::row::{Change, Job, NO_NODE, Step, Work};
use std::collections::BTreeSet;

/// The reports that come within this time share one audit.
const GATHER_MS: u64 = 2_000;
const ELSEWHERE: &str = "the ENI is attached to another instance, not to its node, and may be in use there, so Berth does not change it; \
    if that instance does not need it, detach it in the cloud console";
const THROTTLED: &str = "the cloud throttles assigns, so this static address stays on its ENI until the others have arrived; Berth retries by itself";

impl CloudState {
    /// Says why a request must not go out; none = it may.
    pub(super) fn objection(&self, request: &CloudRequest) -> Option<&'static str> {
        let is_allowed = match request {
            CloudRequest::Step { job, .. } => {
                let conductor = &self.conducting.get(job)?.conductor;
                if self.takes_from_another(conductor) {
                    return Some(ELSEWHERE);
                }
                let job = conductor.job();
                if job.claim.is_some()
                    && job.step == Step::UnassignIpv4
                    && self.are_arrivals_throttled()
                {
                    return Some(THROTTLED);
                }
                let node = job.from.as_ref().map_or(job.node, |from| from.node);
                let is_allowed = self.gate.may_change(node, Some(job.eni));
                if is_allowed && self.may_lock_addresses(conductor) {
                    return Some(MAY_HANG);
                }
                is_allowed
            }
            CloudRequest::Repair(eni, _) => {
                self.gate.may_change(self.enis.get(eni)?.node, Some(*eni))
            }
            other => !self.gate.is_closed() || other.call().action().only_looks(),
        };
        (!is_allowed).then_some(CloudGate::CLOSED)
    }

    /// Whether a static address waits between two ENIs, where anybody in the VPC can take it, because its assign is throttled.
    fn are_arrivals_throttled(&self) -> bool {
        self.conducting.values().any(|running| {
            let job = running.conductor.job();
            let cause = running.conductor.trouble().map(|error| error.cause);
            job.claim.is_some() && job.work == Work::Assign && cause == Some(Cause::Throttled)
        })
    }

    /// The instance of the job's node, or the last one of an ENI without a node.
    pub(super) fn instance_of(&self, job: &Job) -> Option<InstanceId> {
        let last = || InstanceId::new(self.enis.get(&job.eni)?.last_instance.as_ref()?.as_str());
        self.instances.get(&job.node).cloned().or_else(last)
    }

    /// Whether the call would take an ENI or addresses from another instance than its job names.
    fn takes_from_another(&self, conductor: &Conductor) -> bool {
        let job = conductor.job();
        let takes = matches!(
            job.step,
            Step::Detach | Step::UnassignIpv4 | Step::UnassignIpv6
        );
        let Some(seen) = conductor.seen_on().filter(|_| takes) else {
            return false;
        };
        let named = match &job.from {
            Some(from) => InstanceId::new(from.instance.as_str()),
            None => self.instance_of(job),
        };
        if named.as_ref() == Some(seen) {
            return false;
        }
        if self.gate.inherits(job.eni) {
            // A detached ENI may have gone to another node since the backup. That node's report shows that no pod uses it.
            return job.node != NO_NODE
                || job.from.is_some()
                || !self.reported_instances().contains(seen);
        }
        // A late attach of this ledger may have put a claim's own ENI on another of its nodes.
        let is_astray = job.work == Work::MoveEni
            && job.claim.is_some()
            && self.instances.values().any(|id| id == seen);
        named.is_some() && !is_astray
    }

    fn reported_instances(&self) -> BTreeSet<&InstanceId> {
        self.gate
            .reported()
            .iter()
            .filter_map(|node| self.instances.get(node))
            .collect()
    }

    /// The instances that had ENIs of this cluster at the last audit, and have not reported. ENIs that it has made since the
    /// recovery do not count.
    fn unreported_carriers(&self) -> BTreeSet<&InstanceId> {
        let uid = format!(".{:016x}", self.cluster_row.uid);
        // Another restore of the same cluster tags its ENIs with its own id, and with this uid.
        let siblings = self.audits.unowned.iter().filter(|eni| {
            eni.tags
                .get(TAG_CLUSTER)
                .is_some_and(|tag| tag.ends_with(&uid))
        });
        let newer = self
            .enis
            .values()
            .filter(|row| !self.gate.inherits(row.number));
        let newer: BTreeSet<_> = newer
            .filter_map(|row| Some(row.id.as_ref()?.as_str()))
            .collect();
        let own = self.audits.last().into_iter().flat_map(|(_, enis)| enis);
        let own = own.filter(|eni| !newer.contains(eni.id.as_str()));
        let reported = self.reported_instances();
        let carriers = own
            .chain(siblings)
            .filter_map(|eni| Some(&eni.attachment.as_ref()?.instance));
        carriers.filter(|id| !reported.contains(id)).collect()
    }

    /// The instances that keep the gate closed; none = it is open, or no audit has ended yet. One that the cloud does not show
    /// counts as running, because a released instance carries no ENI.
    pub(super) fn gate_blockers(&self) -> Option<Vec<InstanceId>> {
        self.audits.last().filter(|_| self.gate.is_closed())?;
        let may_run = |id: &&InstanceId| !self.inventories.known.is_stopped(id);
        Some(
            self.unreported_carriers()
                .into_iter()
                .filter(may_run)
                .cloned()
                .collect(),
        )
    }

    /// Runs after each audit, and asks anew whether the unreported instances run.
    pub(super) fn check_carriers(&mut self, out: &mut Vec<Effect>) {
        if !self.gate.is_closed() || self.gate.reported().is_empty() {
            return;
        }
        let carriers = Vec::from_iter(self.unreported_carriers().into_iter().cloned());
        for some in carriers.chunks(IDS_PER_CALL) {
            let instances = some.to_vec();
            self.read(Call::DescribeInstances { instances }, Others::new());
        }
        if carriers.is_empty() {
            self.take_over_if_alone(out);
        }
    }

    pub(super) fn take_over_if_alone(&self, out: &mut Vec<Effect>) {
        if !self.gate.reported().is_empty()
            && self.gate_blockers().is_some_and(|all| all.is_empty())
        {
            self.note(NoteCloud::TakeOver, out);
        }
    }

    pub(super) fn follow_gate(&mut self, change: &Change, now_ms: u64, out: &mut Vec<Effect>) {
        let was_closed = self.gate.is_closed();
        let reports = self.gate.reported().len();
        self.gate.observe(change);
        let has_widened = !self.gate.is_closed() || self.gate.reported().len() > reports;
        if was_closed
            && (has_widened
                || matches!(
                    change,
                    Change::Recovery { .. } | Change::Node { after: None, .. }
                ))
        {
            self.audits.hasten(now_ms + GATHER_MS);
        }
        if was_closed && !self.gate.is_closed() {
            out.push(Effect::Look(self.pool_of.keys().copied().collect()));
        }
    }
}
