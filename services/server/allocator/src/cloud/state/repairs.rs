//! Repairs ENIs so that the cloud matches the ledger. It applies a pool's new security groups and
//! tags, and restores addresses that were unassigned from running pods.
//!
//! These calls need no cloud job in the ledger. They never give an address to a different pod, they
//! are safe to repeat, and the next audit shows their result.

use super::{CloudRequest, CloudState, Effect, NO_OWNER};
use crate::term::{CloudErrors, Flaw};
use berth_cloud::Call;
use berth_cloud::budget::Lane;
use berth_cloud::conductor::{SETTLE_MS, TAG_JOB};
use berth_cloud::eni::Tags;
use berth_cloud::error::{Cause, Error};
use berth_cloud::id::{EniId, SecurityGroupId};
use berth_cloud::token::ClientToken;
use berth_domain::command::NoteCloud;
use berth_domain::id::{EniNumber, JobId, NodeId, SecurityGroup};
use berth_domain::row::{Allocation, Eni, EniState};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The delay before a repair is retried, after a transient error or while the ENI is not ready.
const RETRY_MS: u64 = 2_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Repair {
    Groups(Vec<SecurityGroup>),
    Tags,
    /// Replaces the ENI's job tag. See [`crate::cloud::compare::AuditOutcome::accounted`].
    JobTag(JobId),
    /// Stops the cloud from deleting the ENI together with its instance, because the ENI has a
    /// static address.
    Retain,
    Address(IpAddr),
}

#[derive(Debug, Default)]
pub(super) struct Repairs {
    /// The pending repairs, each with the monotonic time at which it is due.
    due: BTreeMap<(EniNumber, Repair), u64>,
    /// The repair that is queued or in flight for each ENI. There is only one at a time, so that an
    /// older call cannot take effect after a newer one.
    in_flight: BTreeMap<EniNumber, Repair>,
    /// The security groups that detached ENIs should be switched to. See
    /// [`crate::cloud::compare::AuditOutcome::detached_groups`].
    pub detached_groups: BTreeMap<EniNumber, Vec<SecurityGroup>>,
    /// The ENIs whose cluster tag this leader has already tried to extend with the ledger's unique
    /// ID.
    pub marked: BTreeSet<EniNumber>,
    /// The ENIs that need no further [`Repair::Retain`]. Either this leader has already scheduled
    /// that repair, or it created the ENI for a claim, with the setting already in place.
    pub retained: BTreeSet<berth_domain::id::EniId>,
}

// === impl Repairs ===

impl Repairs {
    pub fn schedule(&mut self, eni: EniNumber, repair: Repair) {
        // Skip a security group update that is already queued or in flight. Duplicates are common:
        // every audit requests the update again, and in a large pool the calls wait a long time for
        // the rate limiter.
        if !matches!(repair, Repair::Groups(_)) || self.in_flight.get(&eni) != Some(&repair) {
            self.due.insert((eni, repair), 0);
        }
    }

    pub fn due_ms(&self) -> Option<u64> {
        self.due.values().copied().min()
    }

    pub fn is_tagging(&self, eni: EniNumber) -> bool {
        self.due.contains_key(&(eni, Repair::Tags))
            || self.in_flight.get(&eni) == Some(&Repair::Tags)
    }
}

fn is_transient(cause: Cause) -> bool {
    use Cause::{Conflict, Internal, NotSent, Throttled, Unknown, WrongState};
    matches!(
        cause,
        Conflict | Internal | NotSent | Throttled | Unknown | WrongState
    )
}

// === impl CloudState ===

impl CloudState {
    /// Returns the security groups that the ENI should be switched to, or `None` if the groups
    /// recorded in the ledger need no change.
    fn new_groups(&self, eni: &Eni) -> Option<Vec<SecurityGroup>> {
        if eni.state == EniState::Kept {
            let wanted = self.repairs.detached_groups.get(&eni.number);
            return wanted
                .filter(|groups| **groups != eni.security_groups)
                .cloned();
        }
        let wanted = self.pool(eni.node)?.groups_of(self.nodes.get(&eni.node)?);
        let follows_pool = eni.follows_pool() && eni.state == EniState::InUse;
        (follows_pool && !wanted.is_empty() && wanted != eni.security_groups)
            .then(|| wanted.to_vec())
    }

    pub(super) fn regroup(&mut self, eni: &Eni) {
        if let Some(groups) = self.new_groups(eni) {
            self.repairs.schedule(eni.number, Repair::Groups(groups));
        }
    }

    /// Handles a new pod with a static address. Schedules a call that stops the cloud from deleting
    /// the pod's ENI together with its instance. This is done right away, without waiting for the
    /// next audit.
    pub(super) fn retain_eni_of(&mut self, pod: &Allocation) {
        if let Some(id) = &pod.eni
            && !self.repairs.retained.contains(id)
            && let Some(eni) = self.enis.values().find(|row| row.id == pod.eni)
        {
            self.repairs.retained.insert(id.clone());
            self.repairs.schedule(eni.number, Repair::Retain);
        }
    }

    /// Schedules security group updates for the ENIs of `node` that need one. With `None`, the ENIs
    /// of all nodes are checked.
    pub(super) fn regroup_all(&mut self, node: Option<NodeId>) {
        let enis = self
            .enis
            .values()
            .filter(|eni| node.is_none_or(|node| eni.node == node));
        for eni in enis.cloned().collect::<Vec<_>>() {
            self.regroup(&eni);
        }
    }

    /// Queues the API calls for the repairs that are due.
    pub(super) fn repair(&mut self, now_ms: u64, troubles: &mut CloudErrors) {
        for ((number, repair), due_ms) in std::mem::take(&mut self.repairs.due) {
            let Some(eni) = self.enis.get(&number).cloned() else {
                continue;
            };
            if now_ms < due_ms || eni.id.is_none() || self.repairs.in_flight.contains_key(&number) {
                let due_ms = if now_ms < due_ms {
                    due_ms
                } else {
                    now_ms + RETRY_MS
                };
                self.repairs.due.insert((number, repair), due_ms);
            } else if let Some(call) = self.repair_call(&eni, &repair, troubles, now_ms) {
                self.repairs.in_flight.insert(number, repair);
                self.enqueue(
                    CloudRequest::Repair(number, Box::new(call)),
                    Lane::Refill,
                    NO_OWNER,
                );
            }
        }
    }

    /// Builds the API call for a repair. Returns `None` if the repair is no longer needed. Also
    /// returns `None` if someone else has changed the ENI, because Berth must then leave it alone.
    fn repair_call(
        &self,
        row: &Eni,
        repair: &Repair,
        troubles: &CloudErrors,
        now_ms: u64,
    ) -> Option<Call> {
        let forbids = |flaw: &Flaw| *flaw != Flaw::Regrouped || matches!(repair, Repair::Groups(_));
        if troubles.is_left_alone(row.number)
            || troubles.drift.enis.get(&row.number).is_some_and(forbids)
        {
            return None;
        }
        let eni = EniId::new(row.id.as_ref()?.as_str())?;
        // Use a new idempotency token for every call. With a repeated token, the cloud would return
        // its earlier answer and do nothing.
        let ledger_ms = self.clock.ledger_ms(now_ms);
        let token = ClientToken::of_step(
            self.cluster.as_str(),
            ledger_ms,
            self.cluster_row.uid,
            0,
            self.number as u32,
        );
        Some(match repair {
            Repair::Groups(groups) if self.new_groups(row).as_ref() != Some(groups) => return None,
            Repair::Groups(groups) => Call::ModifyNetworkInterfaceAttribute {
                eni,
                security_groups: groups
                    .iter()
                    .filter_map(|id| SecurityGroupId::new(id.as_str()))
                    .collect(),
                delete_on_release: None,
            },
            Repair::Retain => Call::ModifyNetworkInterfaceAttribute {
                eni,
                security_groups: Vec::new(),
                delete_on_release: Some(false),
            },
            Repair::Tags => Call::TagResources {
                eni,
                tags: self.all_tags(row.node),
            },
            Repair::JobTag(job) => Call::TagResources {
                eni,
                tags: Tags::from([(TAG_JOB.to_owned(), job.to_string())]),
            },
            Repair::Address(at) if !troubles.drift.missing.contains_key(at) => return None,
            Repair::Address(IpAddr::V4(at)) => Call::AssignPrivateIpAddresses {
                eni,
                addresses: vec![*at],
                token,
            },
            Repair::Address(IpAddr::V6(at)) => Call::AssignIpv6Addresses {
                eni,
                addresses: vec![*at],
                token,
            },
        })
    }

    /// Cancels the queued call that would restore this address to the ENI, because a cloud job is
    /// now responsible for the address.
    pub(super) fn withdraw_repair(&mut self, eni: EniNumber, address: IpAddr) {
        let is_it =
            |request: &CloudRequest| matches!(request, CloudRequest::Repair(of, _) if *of == eni);
        if self.repairs.in_flight.get(&eni) == Some(&Repair::Address(address))
            && let Some((&ticket, _)) = self.queued.iter().find(|(_, request)| is_it(request))
        {
            self.queued.remove(&ticket);
            self.budget.withdraw(ticket);
            self.repairs.in_flight.remove(&eni);
        }
    }

    pub(super) fn on_repaired(
        &mut self,
        eni: EniNumber,
        error: Option<Error>,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let Some(repair) = self.repairs.in_flight.remove(&eni) else {
            return;
        };
        match (repair, error) {
            (repair, Some(error)) if is_transient(error.cause) => {
                self.repairs.due.insert((eni, repair), now_ms + RETRY_MS);
            }
            (repair, Some(error)) => {
                tracing::warn!(%eni, ?repair, %error, "cannot repair the ENI with this number; see `berthctl check --cloud`");
                if let (Repair::Groups(_), Some(row)) = (repair, self.enis.get(&eni)) {
                    troubles.outdated.insert(eni, error.to_string());
                    out.push(Effect::Replan([row.node].into()));
                }
            }
            (Repair::Groups(security_groups), None) => {
                self.audits.record_change(eni, now_ms + SETTLE_MS);
                self.propose_note(
                    NoteCloud::Groups {
                        eni,
                        security_groups,
                    },
                    out,
                );
            }
            (Repair::Retain | Repair::JobTag(_), None) => {}
            (Repair::Tags, None) => self.audits.record_tagging(eni, now_ms + SETTLE_MS),
            (Repair::Address(address), None) => {
                tracing::warn!(%eni, %address, "a pod's address had been unassigned in the cloud; Berth assigned it again");
                self.audits.schedule_by(now_ms + SETTLE_MS);
            }
        }
    }
}
