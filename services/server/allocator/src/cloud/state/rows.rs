//! Keeps the cloud actor's state in step with the ledger. It tracks cloud jobs as they start,
//! advance and end, and the nodes, pools, vSwitches and ENIs that their calls refer to.

use super::{CloudState, Effect, RunningJob};
use crate::term::{CloudErrors, LedgerView};
use berth_cloud::conductor::{Conductor, Moment, Setting, UNKNOWN_INSTANCE};
use berth_cloud::eni::Tags;
use berth_cloud::id::{CloudVSwitchId, EniId, InstanceId};
use berth_domain::capacity::NodeMode;
use berth_domain::id::*;
use berth_domain::row::{
    Cause, Change, Eni, EniKind, Job, NO_NODE, Node, NodePool, Step, VSwitch, Work,
};
use std::collections::BTreeMap;
use std::sync::Arc;

// === impl CloudState ===

impl CloudState {
    pub(super) fn resume(&mut self, view: &LedgerView, now_ms: u64) {
        for pool in view.pools() {
            self.pools.insert(pool.id, Arc::clone(pool));
        }
        view.nodes().for_each(|node| self.record_node(node));
        view.vswitches().for_each(|row| self.record_vswitch(row));
        for eni in view.enis() {
            self.enis.insert(eni.number, Arc::clone(eni));
        }
        self.nodes = view
            .nodes()
            .map(|node| (node.id, Arc::clone(node)))
            .collect();
        self.regroup_all(None);
        let moment = self.moment(now_ms);
        for job in view.jobs() {
            self.start_conductor(job, moment, Conductor::resumed);
        }
    }

    fn record_node(&mut self, node: &Node) {
        if self.lacks_groups(node) {
            self.want_groups();
        }
        match node.pool {
            Some(pool) => {
                let row = self.pools.get(&pool);
                let has_trunk = row.is_some_and(|row| row.mode == NodeMode::SharedTrunk);
                self.types.want(&node.instance_type, has_trunk);
                self.pool_of.insert(node.id, pool)
            }
            None => self.pool_of.remove(&node.id),
        };
        if let Some(instance) = InstanceId::new(node.identity.as_str()) {
            self.instances.insert(node.id, instance);
        }
    }

    pub(super) fn record_vswitch(&mut self, row: &VSwitch) {
        if let Some(cloud) = row
            .cloud
            .as_ref()
            .and_then(|id| CloudVSwitchId::new(id.as_str()))
        {
            self.vswitches.insert(row.id, cloud);
        }
    }

    fn start_conductor(
        &mut self,
        job: &Arc<Job>,
        moment: Moment,
        conductor: fn(Setting, Arc<Job>, Arc<berth_domain::row::Eni>, Moment) -> Conductor,
    ) {
        let Some(eni) = self.enis.get(&job.eni).cloned() else {
            // This cannot happen, because every job's ENI exists in the ledger (invariant A20).
            return;
        };
        let setting = self.setting(job);
        let conducting = RunningJob {
            own_class: setting.has_own_class.then(|| eni.security_groups.clone()),
            conductor: conductor(setting, Arc::clone(job), eni, moment),
            lane: RunningJob::lane(job),
            reporting: None,
            refused: None,
        };
        self.conducting.insert(job.id, conducting);
    }

    fn setting(&self, job: &Job) -> Setting {
        let instance = self.instance_of(job);
        let vswitch = self.vswitches.get(&job.vswitch).cloned();
        Setting {
            cluster: self.cluster.to_string(),
            instance: instance.unwrap_or_else(|| {
                // The name is a short constant, so it is always valid.
                InstanceId::new(UNKNOWN_INSTANCE).expect("a name")
            }),
            vswitch: vswitch.unwrap_or_else(|| {
                // The name is a short constant, so it is always valid.
                CloudVSwitchId::new("vsw-unknown").expect("a name")
            }),
            has_own_class: self
                .enis
                .get(&job.eni)
                .is_some_and(|eni| self.has_own_class(eni)),
            tags: self.tags_of(job),
            trunk: self.trunk(job),
            outlives_instance: job.node == NO_NODE || job.claim.is_some(),
            is_inherited: self.gate.is_older_eni(job.eni),
        }
    }

    /// Returns the tags for the job's ENI. The account's access policy (RAM) may require pool tags
    /// on every ENI. So if the ENI has no node, it gets the tags of some pool, preferably one that
    /// uses the ENI's vSwitch.
    fn tags_of(&self, job: &Job) -> Tags {
        let mut tags = self.all_tags(job.node);
        let pools = self.pools.values().filter(|_| job.node == NO_NODE);
        if let Some(pool) = pools.min_by_key(|pool| !pool.vswitches.contains(&job.vswitch)) {
            let own = pool.eni_tags.iter();
            tags.extend(own.map(|tag| (tag.key.to_string(), tag.value.to_string())));
        }
        tags
    }

    /// Returns true if the ENI has a different vSwitch or different security groups than its node's
    /// pool specifies. This happens when a PodNetworking rule or a claim chose them.
    fn has_own_class(&self, eni: &Eni) -> bool {
        let home = self.pool(eni.node).zip(self.nodes.get(&eni.node));
        home.is_some_and(|(pool, node)| {
            !pool.vswitches.contains(&eni.vswitch)
                || !eni.follows_pool() && pool.groups_of(node) != eni.security_groups
        })
    }

    /// Returns the ID of the node's trunk ENI if the job's ENI is a member of that trunk. Otherwise
    /// returns `None`.
    fn trunk(&self, job: &Job) -> Option<EniId> {
        let eni = self.enis.get(&job.eni)?;
        let is_trunk = |row: &&Arc<Eni>| row.node == job.node && row.kind == EniKind::Trunk;
        let mut enis = self.enis.values();
        let trunk = enis.find(|row| eni.kind == EniKind::Member && is_trunk(row))?;
        EniId::new(trunk.id.as_ref()?.as_str())
    }

    pub(super) fn pool(&self, node: NodeId) -> Option<&Arc<NodePool>> {
        self.pool_of.get(&node).and_then(|id| self.pools.get(id))
    }

    /// Returns the tags that the node's pool requires on its ENIs, in addition to Berth's own tags.
    pub(super) fn tags(&self, node: NodeId) -> Tags {
        let tags = { self.pool(node).into_iter() }.flat_map(|pool| &pool.eni_tags);
        tags.map(|tag| (tag.key.to_string(), tag.value.to_string()))
            .collect()
    }

    /// Handles a batch of applied ledger changes in order, and then advances the cloud jobs that
    /// they affect.
    pub(crate) fn on_changed(
        &mut self,
        changes: &[Change],
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let mut jobs: BTreeMap<JobId, Option<Arc<Job>>> = BTreeMap::new();
        for change in changes {
            match change {
                Change::Node {
                    after: Some(row), ..
                } => self.record_node(row),
                Change::Node {
                    id, after: None, ..
                } => {
                    self.pool_of.remove(id);
                    self.departures.note_removal(*id, changes);
                    troubles.forget(*id);
                }
                Change::NodePool { id, after, .. } => {
                    self.want_groups();
                    match after {
                        Some(row) => self.pools.insert(*id, Arc::clone(row)),
                        None => self.pools.remove(id),
                    };
                }
                Change::VSwitch {
                    after: Some(row), ..
                } => self.record_vswitch(row),
                Change::Eni { number, after, .. } => {
                    for (id, job) in self.working_on(*number) {
                        jobs.entry(id).or_insert(Some(job));
                    }
                    match after {
                        Some(row) => self.enis.insert(*number, Arc::clone(row)),
                        None => self.enis.remove(number),
                    };
                }
                Change::Job { id, after, .. } => {
                    jobs.insert(*id, after.clone());
                }
                _ => {}
            }
            self.follow_gate(change, now_ms, out);
            self.reconcile(change, now_ms, troubles, out);
        }
        for (id, job) in jobs {
            match job {
                Some(job) => self.on_job_changed(&job, now_ms, troubles),
                None => self.on_job_ended(id, now_ms, troubles, out),
            }
            self.drive(id, now_ms, troubles, out);
        }
        self.send(now_ms, troubles, out);
    }

    fn working_on(&self, eni: EniNumber) -> Vec<(JobId, Arc<Job>)> {
        let jobs = self
            .conducting
            .values()
            .map(|conducting| conducting.conductor.job());
        jobs.filter(|job| job.eni == eni)
            .map(|job| (job.id, Arc::clone(job)))
            .collect()
    }

    /// Handles a new or updated cloud job. If the job is not yet known, this leader must have
    /// started it. All older jobs were loaded when this server became the leader.
    fn on_job_changed(&mut self, job: &Arc<Job>, now_ms: u64, troubles: &mut CloudErrors) {
        let moment = self.moment(now_ms);
        let Some(conducting) = self.conducting.get_mut(&job.id) else {
            self.start_conductor(job, moment, Conductor::begun);
            return self.prioritize_if_urgent(job.id);
        };
        let before = Arc::clone(conducting.conductor.job());
        if before.node != job.node {
            // The job's node has changed, because the cloud refused to attach the ENI to the old
            // node. Clear the old node's warning about a slow job.
            troubles.set_job_delay(&before, None);
        }
        let is_report = (job.step, job.attempt) != (before.step, before.attempt);
        if is_report {
            conducting.on_report_applied(&before, now_ms, troubles);
        }
        conducting.reporting = None;
        if let Some(eni) = self.enis.get(&job.eni) {
            if job.work == Work::CreateEni && job.claim.is_some() {
                self.repairs.retained.extend(eni.id.clone());
            }
            conducting
                .conductor
                .on_rows_changed(Arc::clone(job), Arc::clone(eni), moment);
            if is_report {
                // The job has moved on to a new step or attempt, so cancel the requests that are
                // still queued for the old one.
                self.withdraw(job.id);
            }
        }
    }

    fn on_job_ended(
        &mut self,
        id: JobId,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        self.withdraw(id);
        if let Some(mut conducting) = self.conducting.remove(&id) {
            let job = Arc::clone(conducting.conductor.job());
            let was_refused = conducting.on_report_applied(&job, now_ms, troubles);
            if !was_refused {
                if !job.work.adds_addresses() {
                    let freed = troubles.record_removed(&job);
                    out.extend((!freed.is_empty()).then_some(Effect::Replan(freed)));
                } else if is_forward_step(job.step) {
                    // A job that ends on any other step was rejected earlier, and has now finished
                    // rolling back. It has no success to record.
                    troubles.record_added(&job);
                    if let Some(groups) = conducting.own_class {
                        troubles.record_class_success(job.vswitch, groups);
                    }
                }
            }
            troubles.set_job_delay(&job, None);
        }
    }
}

/// For a job that adds an ENI or addresses, returns true if `step` is one of the normal forward
/// steps. At any other step, the job is rolling back.
fn is_forward_step(step: Step) -> bool {
    matches!(
        step,
        Step::Create | Step::Attach | Step::AwaitAttached | Step::AssignIpv4 | Step::AssignIpv6
    )
}

/// Returns true if the cloud's rejection may be caused by the ENI's vSwitch or security groups.
/// ENIs with other settings may then still work on the same node.
fn is_of_class(cause: Cause, step: Step) -> bool {
    match cause {
        Cause::SecurityGroup | Cause::Other => true,
        // A create call names no instance, so at that step the mismatch cannot be caused by the
        // node.
        Cause::Elsewhere => step == Step::Create,
        _ => false,
    }
}

// === impl RunningJob ===

impl RunningJob {
    /// Called when the ledger has applied the job's last progress report. Returns true if that
    /// report said that the cloud rejected a call. The error is then recorded, so that retries are
    /// delayed.
    fn on_report_applied(&mut self, job: &Job, now_ms: u64, troubles: &mut CloudErrors) -> bool {
        match self.refused.take() {
            // Delay the node's retries only if adding an ENI or addresses failed. A slow detach is
            // the fault of the ENI's old instance, so it must not delay the node that the ENI is
            // moving to.
            Some((cause, why, at_quota))
                if job.work.adds_addresses()
                    && job.step != Step::AwaitDetached
                    && !job.only_detaches() =>
            {
                tracing::warn!(job = %job.id, node = %job.node, %cause, why, "the cloud rejected a request for an ENI or addresses \
                    for the node with this ID; Berth retries after a pause. If this repeats, fix the cause; see `berthctl cloud status`");
                match &self.own_class {
                    Some(groups) if is_of_class(cause, job.step) => {
                        troubles.record_class_refusal(job.vswitch, groups, why, now_ms)
                    }
                    _ => troubles.record_refusal(cause, job, why, now_ms),
                }
                if at_quota {
                    troubles.reach_quota(job.node, now_ms);
                }
                true
            }
            Some(_) => true,
            None => false,
        }
    }
}
