//! The gate: a check that every modifying cloud API call must pass before it is sent.
//!
//! After a recovery from a backup, the original cluster may still be running and using its ENIs.
//! The gate therefore allows changes only for nodes whose agents have reported to this cluster.
//! This module also decides when it is safe to open the gate for all ENIs.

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

/// The delay between a node's first report after a recovery and the audit that this triggers. All
/// nodes that report within this time share one audit.
const GATHER_MS: u64 = 2_000;
const ELSEWHERE: &str = "the ENI is attached to another instance, not to its node, and may be in use there, so Berth does not change it; \
    if that instance does not need it, detach it in the cloud console";
const THROTTLED: &str = "the cloud throttles assigns, so this static address stays on its ENI until the others have arrived; Berth retries by itself";

impl CloudState {
    /// Returns the reason why the request must not be sent, or `None` if it is allowed.
    pub(super) fn objection(&self, request: &CloudRequest) -> Option<&'static str> {
        let is_allowed = match request {
            CloudRequest::Step { job, .. } => {
                let conductor = &self.conducting.get(job)?.conductor;
                if self.removes_from_unexpected_instance(conductor) {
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
            CloudRequest::Remove(call) if let Call::DetachNetworkInterface(on) = &**call => {
                !self.gate.is_closed() || self.reported_instances().contains(&on.instance)
            }
            other => !self.gate.is_closed() || other.call().action().is_read_only(),
        };
        (!is_allowed).then_some(CloudGate::CLOSED)
    }

    /// Returns true if the cloud is throttling a call that assigns a static address. Until that
    /// call succeeds, the address is on no ENI, so any resource in the VPC could take it.
    fn are_arrivals_throttled(&self) -> bool {
        self.conducting.values().any(|running| {
            let job = running.conductor.job();
            let cause = running.conductor.trouble().map(|error| error.cause);
            job.claim.is_some() && job.work == Work::Assign && cause == Some(Cause::Throttled)
        })
    }

    /// Returns the instance of the job's node. If the job has no node, returns the instance that
    /// its ENI was last attached to.
    pub(super) fn instance_of(&self, job: &Job) -> Option<InstanceId> {
        let last = || InstanceId::new(self.enis.get(&job.eni)?.last_instance.as_ref()?.as_str());
        self.instances.get(&job.node).cloned().or_else(last)
    }

    /// Returns true if the job's next call would detach the ENI or unassign its addresses, but the
    /// ENI is attached to an unexpected instance.
    fn removes_from_unexpected_instance(&self, conductor: &Conductor) -> bool {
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
        if self.gate.is_older_eni(job.eni) {
            // The ENI is older than the last recovery, so the ledger may be out of date. An ENI
            // that the ledger lists as detached may have been attached to a node since the backup.
            // Allow the call only for such an ENI, and only if that node has reported its pods. The
            // report shows that no pod uses the ENI.
            return job.node != NO_NODE
                || job.from.is_some()
                || !self.reported_instances().contains(seen);
        }
        // If the ENI is dedicated to a claim, allow moving it away from any of our nodes. One of
        // our own delayed attach calls may have put it there.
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

    /// Returns the instances that had ENIs of this cluster at the last audit, but whose agents have
    /// not reported since the recovery. ENIs that were created after the recovery do not count.
    fn unreported_instances(&self) -> BTreeSet<&InstanceId> {
        let uid = format!(".{:016x}", self.cluster_row.uid);
        // Include the ENIs of other restored copies of the same cluster. Their tags have a
        // different cluster ID, but the same uid.
        let siblings = self.audits.unowned.iter().filter(|eni| {
            eni.tags
                .get(TAG_CLUSTER)
                .is_some_and(|tag| tag.ends_with(&uid))
        });
        let newer: BTreeSet<_> = self
            .enis
            .values()
            .filter(|row| !self.gate.is_older_eni(row.number))
            .filter_map(|row| Some(row.id.as_ref()?.as_str()))
            .collect();
        let own = self
            .audits
            .last()
            .into_iter()
            .flat_map(|(_, enis)| enis)
            .filter(|eni| !newer.contains(eni.id.as_str()));
        let reported = self.reported_instances();
        let carriers = own
            .chain(siblings)
            .filter_map(|eni| Some(&eni.attachment.as_ref()?.instance));
        carriers.filter(|id| !reported.contains(id)).collect()
    }

    /// Returns the instances that prevent a recovered cluster from taking control of all its ENIs.
    /// These instances may still be running, but their agents have not reported. Returns `None` if
    /// the gate is already open, or if no audit has finished yet.
    ///
    /// An instance that the cloud does not list counts as running. It still has an ENI attached, so
    /// it cannot have been released.
    pub(super) fn gate_blockers(&self) -> Option<Vec<InstanceId>> {
        self.audits.last().filter(|_| self.gate.is_closed())?;
        let may_run = |id: &&InstanceId| !self.inventories.known.is_stopped(id);
        Some(
            self.unreported_instances()
                .into_iter()
                .filter(may_run)
                .cloned()
                .collect(),
        )
    }

    /// Called after each audit while the cluster is recovering control of its ENIs. Some instances
    /// may have ENIs of this cluster although their agents have not reported. This method asks the
    /// cloud whether those instances are still running. If there are no such instances, it proposes
    /// to take control of all ENIs.
    pub(super) fn check_unreported_instances(&mut self, out: &mut Vec<Effect>) {
        if !self.gate.is_closed() || self.gate.reported().is_empty() {
            return;
        }
        let carriers = Vec::from_iter(self.unreported_instances().into_iter().cloned());
        for some in carriers.chunks(IDS_PER_CALL) {
            let instances = some.to_vec();
            self.queue_inventory_call(Call::DescribeInstances { instances }, Others::new());
        }
        if carriers.is_empty() {
            self.take_over_if_alone(out);
        }
    }

    pub(super) fn take_over_if_alone(&self, out: &mut Vec<Effect>) {
        if !self.gate.reported().is_empty()
            && self.gate_blockers().is_some_and(|all| all.is_empty())
        {
            self.propose_note(NoteCloud::TakeOver, out);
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
            self.audits.schedule_by(now_ms + GATHER_MS);
        }
        if was_closed && !self.gate.is_closed() {
            out.push(Effect::Replan(self.pool_of.keys().copied().collect()));
        }
    }
}
