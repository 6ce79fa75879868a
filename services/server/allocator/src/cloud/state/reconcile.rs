//! Acts on the outcome of an audit of the cloud. It also reacts to ledger changes that require ENIs
//! to be updated, or that make an audit's results obsolete.

use super::repairs::Repair;
use super::{CloudRequest, CloudState, Effect, NO_OWNER};
use crate::cloud::compare::{AuditOutcome, changes_eni};
use crate::term::{CloudErrors, Drift, Flaw};
use berth_cloud::Call;
use berth_cloud::budget::Lane;
use berth_cloud::call::Attachment;
use berth_cloud::conductor::SETTLE_MS;
use berth_cloud::eni::EniAttachment;
use berth_cloud::id::EniId as CloudEniId;
use berth_domain::command::{BeginJob, Command, NoteCloud, Plan};
use berth_domain::id::JobId;
use berth_domain::row::{Change, Job, NO_NODE, NodePool};
use std::sync::Arc;

/// The interval between two audits while `berthctl cloud release` is waiting for all ENIs to be
/// deleted.
const RELEASING_EVERY_MS: u64 = 5_000;

/// Returns the effect that starts a cloud job for an ENI that belongs to no node.
fn begin(plan: Plan) -> Effect {
    let node = NO_NODE;
    Effect::propose(Command::BeginJob(BeginJob { node, plan }), JobId(0))
}

fn detach_call(eni: &CloudEniId, on: &EniAttachment) -> Call {
    Call::DetachNetworkInterface(Attachment {
        eni: eni.clone(),
        instance: on.instance.clone(),
        trunk: on.trunk.clone(),
    })
}

// === impl CloudState ===

impl CloudState {
    /// Reacts to one change of the ledger. It schedules any repairs and audits that are now needed,
    /// and discards audit results that are now obsolete. The caller must first apply the change to
    /// the maps of ENIs and pools.
    pub(super) fn reconcile(
        &mut self,
        change: &Change,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        match change {
            Change::Cluster { after, .. } => {
                self.cluster_row = *after;
                self.identify(out);
                if after.is_released {
                    self.audits.schedule_by(now_ms);
                }
            }
            Change::Recovery {
                before,
                after: Some(after),
            } if before.as_ref().is_none_or(|row| row.began != after.began) => {
                troubles.unaudited = None;
                self.audits.schedule_by(now_ms + SETTLE_MS);
            }
            Change::VSwitch {
                id, after: None, ..
            } => drop(self.vswitches.remove(id)),
            Change::VSwitch { id, .. } if troubles.bad_vswitch(*id).is_some() => {
                self.audits.schedule_by(now_ms)
            }
            Change::VSwitch { .. } => self.identify(out),
            Change::NodePool {
                before: Some(before),
                after: Some(after),
                ..
            } => self.follow_pool(before, after),
            Change::Node {
                id, after: None, ..
            } => self.forget_node(*id),
            Change::Node {
                id,
                after: Some(row),
                ..
            } => match self.nodes.insert(*id, Arc::clone(row)) {
                Some(old) if old.security_groups != row.security_groups => {
                    self.regroup_all(Some(*id))
                }
                Some(old) if (old.pool, old.eni_slots) == (row.pool, row.eni_slots) => {}
                _ => self.count_others(*id),
            },
            Change::Eni {
                number,
                before,
                after,
            } => {
                self.audits.record_change(*number, now_ms);
                // Forget the flaw that the audit found on this ENI, since the ENI has changed. The
                // exception is wrong security groups, which stay wrong when the ENI merely moves.
                let [old, new] =
                    [before, after].map(|row| row.as_ref().map(|row| &row.security_groups));
                if old != new || troubles.drift.enis.get(number) != Some(&Flaw::Regrouped) {
                    troubles.drift.enis.remove(number);
                }
                troubles.outdated.remove(number);
                if let Some(row) = after {
                    // Give a new ENI some time before its tags are checked. An import stores its
                    // ENIs in the ledger first, and tags them afterwards.
                    if let (None, Some(id)) = (before, &row.id) {
                        self.audits.record_tagging(*number, now_ms + SETTLE_MS);
                        if self.audits.was_unknown(id.as_str()) {
                            self.repairs.schedule(*number, Repair::Tags);
                        }
                    }
                    self.regroup(row);
                    self.count_as_ours(row, out);
                } else if let Some(row) = before {
                    self.repairs
                        .retained
                        .retain(|id| Some(id) != row.id.as_ref());
                    self.audits.forget(row, now_ms + SETTLE_MS);
                }
            }
            Change::Allocation {
                after: Some(pod), ..
            } => self.retain_eni_of(pod),
            Change::Job { before, after, .. } => {
                for job in before.iter().chain(after) {
                    self.follow_job(job, now_ms, troubles);
                }
            }
            _ => {}
        }
    }

    fn follow_pool(&mut self, before: &NodePool, after: &NodePool) {
        self.regroup_all(None);
        if after
            .eni_tags
            .iter()
            .any(|tag| !before.eni_tags.contains(tag))
        {
            for eni in self
                .enis
                .values()
                .filter(|eni| self.pool_of.get(&eni.node) == Some(&after.id))
            {
                self.repairs.schedule(eni.number, Repair::Tags);
            }
        }
    }

    fn follow_job(&mut self, job: &Job, now_ms: u64, troubles: &mut CloudErrors) {
        for address in &job.addresses {
            troubles.drift.missing.remove(address);
            self.withdraw_repair(job.eni, *address);
        }
        if changes_eni(job) {
            self.audits.record_change(job.eni, now_ms)
        } else {
            // A job that only changes addresses may finish as soon as the cloud answers, before
            // listings show its effect. So distrust listings of those addresses for a while longer.
            self.audits.record_address_job(job, now_ms + SETTLE_MS)
        }
    }

    /// Acts on the comparison of the last audit with the ledger. It schedules repairs, publishes
    /// the resources that new pods must avoid, and adopts or removes unknown ENIs.
    pub(crate) fn on_judged(
        &mut self,
        judged: &AuditOutcome,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let drift = self.audits.accept(judged, &troubles.drift);
        for address in &judged.needed {
            if let Some(eni) = drift.missing.get(address) {
                self.repairs.schedule(*eni, Repair::Address(*address));
            }
        }
        for eni in &judged.to_retain {
            self.repairs.schedule(*eni, Repair::Retain);
        }
        for (eni, job) in &judged.accounted {
            self.repairs.schedule(*eni, Repair::JobTag(*job));
        }
        if drift != troubles.drift {
            if drift != Drift::default() {
                tracing::warn!(
                    enis = drift.enis.len(),
                    addresses = drift.missing.len() + drift.unknown.values().flatten().count(),
                    vswitches = drift.vswitches.len(),
                    security_groups = drift.groups.len(),
                    "some resources were changed in the cloud, or are unknown after a recovery, so new pods do not get them; see `berthctl check --cloud`"
                );
            }
            out.push(Effect::Replan(self.pool_of.keys().copied().collect()));
            troubles.drift = drift;
        }
        for (eni, security_groups) in judged.regrouped.iter().cloned() {
            self.propose_note(
                NoteCloud::Groups {
                    eni,
                    security_groups,
                },
                out,
            );
        }
        self.repairs
            .detached_groups
            .clone_from(&judged.detached_groups);
        self.regroup_all(None);
        self.identify(out);
        self.watch_groups(&judged.own_groups);
        self.adopt(judged, now_ms, out);
        self.uncount_detached(out);
        self.note_audited(now_ms, troubles, out);
        self.check_unreported_instances(out);
        self.remove_orphans(judged, now_ms);
        out.extend(
            judged
                .astray
                .iter()
                .map(|eni| begin(Plan::KeepEni { eni: *eni })),
        );
        if self.cluster_row.is_released
            && self.audits.last().is_some_and(|(_, enis)| !enis.is_empty())
        {
            self.audits.schedule_by(now_ms + RELEASING_EVERY_MS);
        }
        self.send(now_ms, troubles, out);
    }

    /// Proposes the commands that adopt unknown ENIs and addresses into the ledger. If a proposal
    /// is lost, the next audit repeats it.
    fn adopt(&mut self, judged: &AuditOutcome, now_ms: u64, out: &mut Vec<Effect>) {
        let adoptions = &judged.adoptions;
        let free = adoptions.commands.iter().flat_map(|command| match command {
            Command::NoteForeign(note) => &note.come[..],
            _ => &[],
        });
        self.withheld.update(
            judged.drift.unknown.values().flatten(),
            &free.copied().collect(),
            now_ms,
        );
        let listed_ms = self.audits.last().map_or(0, |(began_ms, _)| *began_ms);
        for mut command in adoptions.commands.iter().cloned() {
            if let Command::NoteForeign(note) = &mut command {
                note.come.retain(|at| self.withheld.is_due(at, listed_ms));
            }
            if let Command::RecoverEni(eni) = &command {
                tracing::info!(eni = %eni.id, "adopting an ENI, or addresses on it, that the ledger lacks");
            }
            out.push(Effect::propose(command, JobId(0)));
        }
        // Queue the detach calls only if the budget for cloud API calls allows sending them now.
        // `remove_orphans` follows the same rule.
        if self.budget.level().serves(Lane::Reclaim) {
            for (eni, on) in &adoptions.to_detach {
                tracing::info!(%eni, "detaching an unused ENI whose address is withheld; see `berthctl check --cloud`");
                let call = Box::new(detach_call(eni, on));
                self.enqueue(CloudRequest::Remove(call), Lane::Reclaim, NO_OWNER);
            }
        }
        if adoptions.is_pending {
            self.audits.schedule_by(now_ms + SETTLE_MS);
        }
    }

    fn remove_orphans(&mut self, judged: &AuditOutcome, now_ms: u64) {
        // Queue removals only if they can be sent now. If a removal had to wait, the ENI might be
        // in use by the time it is sent. If the ENI stays unused, a later audit finds it again.
        let may_go = self.budget.level().serves(Lane::Reclaim) && !self.gate.is_closed();
        let after_ms = self
            .cluster_row
            .is_released
            .then_some(0)
            .or(self.orphan_after_ms)
            .filter(|_| may_go);
        for (eni, on) in &judged.unused {
            let since_ms = self.audits.orphans.get(eni);
            let goes_at_ms = since_ms.and_then(|since_ms| since_ms.checked_add(after_ms?));
            if goes_at_ms.is_none_or(|goes_at_ms| now_ms < goes_at_ms) {
                continue;
            }
            let call = match on {
                Some(on) => detach_call(eni, on),
                None => Call::DeleteNetworkInterface { eni: eni.clone() },
            };
            tracing::warn!(%eni, call = call.action().name(), "removing an ENI that is not in the ledger and that no pod uses; \
                no action is needed (berthd --orphan-after-s 0 turns this cleanup off)");
            self.enqueue(
                CloudRequest::Remove(Box::new(call)),
                Lane::Reclaim,
                NO_OWNER,
            );
        }
    }
}
