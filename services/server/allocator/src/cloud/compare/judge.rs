//! Decides what Berth does about the differences between the cloud and the ledger. This code does
//! no I/O.

use super::adoption::{
    Adoptions, accounted_enis, adoptions, is_of_this_history, unknown_addresses,
};
use super::{Audit, Difference, Kind, compare, has_groups, inventory, is_worked_on, wanted_groups};
use crate::eni_model::named_groups;
use crate::term::{Drift, Flaw};
use berth_cloud::eni::{Eni as CloudEni, EniAttachment, EniKind, EniStatus};
use berth_cloud::id::EniId as CloudEniId;
use berth_domain::Ledger;
use berth_domain::command::Command;
use berth_domain::id::{EniNumber, JobId, SecurityGroup, VSwitchId};
use berth_domain::row::{AddressState, Allocation, Eni, EniState, NO_NODE, Node};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of affected pods that one audit reports. Each report becomes a Kubernetes
/// event. If even more pods are affected, they probably share a cause, so further events would not
/// help.
const HARMS_MAX: usize = 250;

/// The result of comparing the cloud's ENIs with the ledger. It lists the problems that Berth
/// handles automatically, without an administrator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditOutcome {
    pub drift: Drift,
    pub adoptions: Adoptions,
    /// The ENIs that are missing from the ledger and that no pod uses. Each comes with its
    /// attachment, if it is attached to one of our nodes. The list is empty during a recovery,
    /// because the nodes have not yet reported their pods.
    pub unused: Vec<(CloudEniId, Option<EniAttachment>)>,
    /// The ENIs that a delayed API call has attached to an instance by mistake. Each of them should
    /// stay detached until a pod uses its static address.
    pub astray: Vec<EniNumber>,
    /// The ENIs that the cloud would delete together with their instance, although they must be
    /// kept. They have static addresses, or addresses that may belong to claims lost in a recovery.
    pub to_retain: Vec<EniNumber>,
    /// The ENIs that were checked after a recovery, and hold no address of a lost claim. Each ENI
    /// comes with a new value for its job tag in the cloud. That value marks the ENI as checked.
    pub accounted: Vec<(EniNumber, JobId)>,
    /// The addresses that pods are using, but that are missing from their ENIs in the cloud.
    pub needed: Vec<IpAddr>,
    /// The ENIs that already have the desired security groups in the cloud, while the ledger still
    /// records other groups.
    pub regrouped: Vec<(EniNumber, Vec<SecurityGroup>)>,
    /// New security groups for detached ENIs. Each of these ENIs still has a group that Berth no
    /// longer uses, which prevents that group from being deleted.
    pub detached_groups: BTreeMap<EniNumber, Vec<SecurityGroup>>,
    pub harms: Vec<Harm>,
    /// The security groups that are used by PodNetworking rules or by claims. The periodic check of
    /// cloud resources must query these groups too.
    pub own_groups: Vec<SecurityGroup>,
}

/// A running pod that is affected by a difference between the cloud and the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Harm {
    pub allocation: Arc<Allocation>,
    pub eni: EniNumber,
    /// A message that gives the cause and the remedy.
    pub message: String,
}

/// Compares an audit with the ledger, and decides what to avoid, repair, adopt or delete.
pub(crate) fn judge(ledger: &Ledger, audit: &Audit) -> AuditOutcome {
    let cloud: BTreeMap<&str, &CloudEni> = audit
        .enis
        .iter()
        .map(|eni| (eni.id.as_str(), eni))
        .collect();
    let differences = compare(ledger, audit);
    let mut by_id: BTreeMap<&str, Vec<&Difference>> = BTreeMap::new();
    for found in &differences {
        by_id.entry(&found.eni).or_default().push(found);
    }
    let mut judged = AuditOutcome::default();
    judged.drift.vswitches = inventory::bad_vswitches(ledger, audit);
    for id in inventory::own_groups(ledger).into_keys() {
        if let Some(problem) = inventory::group_problem(audit, &id) {
            let why = format!(
                "security group {id} cannot be used: {problem}; see `berthctl check --cloud`"
            );
            judged.drift.groups.insert(id.clone(), why);
        }
        judged.own_groups.push(id);
    }
    judged.detached_groups = detached_groups(ledger, &judged.drift);
    for (address, eni) in unknown_addresses(ledger, audit) {
        let on_it = judged.drift.unknown.entry(eni.id.to_string());
        on_it.or_default().push(address);
    }
    for eni in ledger
        .enis()
        .filter(|eni| !is_worked_on(ledger, audit, eni))
    {
        let Some(id) = &eni.id else { continue };
        let there = cloud.get(id.as_str()).copied();
        let vswitch = ledger
            .vswitch(eni.vswitch)
            .and_then(|row| row.cloud.as_ref());
        let ids = [Some(id.as_str()), vswitch.map(|id| id.as_str())];
        for found in ids.into_iter().filter_map(|id| by_id.get(id?)).flatten() {
            judged.record_difference(ledger, eni, there, found);
            let room = HARMS_MAX - judged.harms.len();
            judged
                .harms
                .extend(harms(ledger, eni, found).into_iter().take(room));
        }
        let is_mortal = |there: &CloudEni| {
            there.delete_on_release == Some(true)
                && (judged.drift.has_unknown(eni)
                    || there.addresses().any(|at| ledger.claim_with(at).is_some()))
        };
        if eni.state == EniState::InUse && there.is_some_and(is_mortal) {
            judged.to_retain.push(eni.number);
        }
        let wanted = judged
            .detached_groups
            .get(&eni.number)
            .map_or(wanted_groups(ledger, eni), Vec::as_slice);
        if wanted != eni.security_groups && there.is_some_and(|there| has_groups(there, wanted)) {
            judged.regrouped.push((eni.number, wanted.to_vec()));
        }
    }
    judged.adoptions = adoptions(ledger, audit);
    judged.accounted = accounted_enis(ledger, audit);
    judged.unused = unused(ledger, audit);
    judged.unused.retain(|(id, _)| {
        let adopts_it = |command: &Command| matches!(command, Command::RecoverEni(eni) if eni.id.as_str() == id.as_str());
        !judged.adoptions.commands.iter().any(adopts_it)
    });
    judged
}

fn detached_groups(ledger: &Ledger, drift: &Drift) -> BTreeMap<EniNumber, Vec<SecurityGroup>> {
    let named: BTreeSet<_> = named_groups(ledger, VSwitchId(0)).flatten().collect();
    let is_usable =
        |groups: &&[SecurityGroup]| groups.iter().all(|id| !drift.groups.contains_key(id));
    let retired = ledger
        .enis_of(NO_NODE)
        .filter(|eni| !eni.security_groups.iter().all(|id| named.contains(id)));
    retired
        .filter_map(|eni| {
            Some((
                eni.number,
                named_groups(ledger, eni.vswitch).find(is_usable)?.to_vec(),
            ))
        })
        .collect()
}

// === impl Judged ===

impl AuditOutcome {
    /// Records what Berth must do about one difference between the cloud and the ledger. Only the
    /// first flaw of each ENI is kept, because the differences arrive with the worst one first.
    fn record_difference(
        &mut self,
        ledger: &Ledger,
        eni: &Eni,
        there: Option<&CloudEni>,
        found: &Difference,
    ) {
        let flaw = match (found.kind, there, found.address) {
            (Kind::Vanished, ..) => Flaw::Deleted,
            (Kind::Elsewhere, ..) if eni.state == EniState::Kept => {
                return self.astray.extend(
                    ledger
                        .may_change(eni.node, Some(eni.number))
                        .then_some(eni.number),
                );
            }
            (Kind::Elsewhere, Some(there), _) if there.status == EniStatus::Available => {
                Flaw::Detached
            }
            // This also covers an ENI that is still being attached or detached. The next audit
            // shows where it ends up.
            (Kind::Elsewhere, ..) => Flaw::Moved,
            (Kind::Groups, Some(there), _) if !has_groups(there, &eni.security_groups) => {
                Flaw::Regrouped
            }
            (Kind::Missing, _, Some(at)) => {
                self.drift.missing.insert(at, eni.number);
                let is_needed = ledger.holder(at).is_some() && !ledger.is_recovering();
                return self.needed.extend(is_needed.then_some(at));
            }
            _ => return,
        };
        self.drift.enis.entry(eni.number).or_insert(flaw);
    }
}

fn harms(ledger: &Ledger, eni: &Eni, found: &Difference) -> Vec<Harm> {
    let id = &found.eni;
    let what = &found.what;
    let cause = match (found.kind, found.address) {
        (Kind::Missing, Some(at)) => format!("its address {at} was unassigned from ENI {id}"),
        (Kind::Vanished | Kind::Elsewhere | Kind::Groups, _) => format!("its ENI {id} {what}"),
        (Kind::VSwitch, _) => what.clone(),
        _ => return Vec::new(),
    };
    let is_affected = |row: &&Arc<Allocation>| {
        row.eni == eni.id && found.address.is_none_or(|at| row.addresses.contains(&at))
    };
    let harm = |row: &Arc<Allocation>| Harm {
        allocation: Arc::clone(row),
        eni: eni.number,
        message: format!(
            "pod {}/{}: {cause}; {}",
            row.pod.namespace,
            row.pod.name,
            found.kind.repair()
        ),
    };
    ledger
        .node_allocations(eni.node)
        .filter(is_affected)
        .map(harm)
        .collect()
}

fn unused(ledger: &Ledger, audit: &Audit) -> Vec<(CloudEniId, Option<EniAttachment>)> {
    let orphans = audit
        .enis
        .iter()
        .filter(|eni| audit.orphans.contains_key(&eni.id))
        .filter(|eni| ledger.cluster_row().is_released || is_of_this_history(ledger, eni));
    let unused = orphans.filter(|eni| {
        !ledger.is_recovering() && eni.addresses().all(|at| is_address_unused(ledger, at))
    });
    unused.filter_map(|eni| removable(ledger, eni)).collect()
}

/// Decides whether Berth may remove an ENI that is missing from the ledger. If so, returns the
/// ENI's ID and attachment.
///
/// An attached ENI may be removed only if it is on one of our nodes, and that node has reported its
/// pods. On any other instance, the ledger cannot tell whether the ENI is in use. Berth never
/// removes a kind of ENI that it does not create, regardless of its tags.
fn removable(ledger: &Ledger, eni: &CloudEni) -> Option<(CloudEniId, Option<EniAttachment>)> {
    let on = eni.attachment.clone();
    let is_ours = |on: &EniAttachment| {
        let is_it = |node: &Arc<Node>| node.identity.as_str() == on.instance.as_str();
        ledger.nodes().any(is_it) && !ledger.unreported_nodes().any(is_it)
    };
    match eni.status {
        _ if matches!(eni.kind, EniKind::Primary | EniKind::Other) => None,
        EniStatus::Available => Some((eni.id.clone(), None)),
        EniStatus::InUse if on.as_ref().is_some_and(is_ours) => Some((eni.id.clone(), on)),
        _ => None,
    }
}

/// Returns true if the address is neither used by a pod nor reserved for one. This includes a check
/// of the running pods that nodes reported after a restore. The addresses of those pods may be
/// outside every known vSwitch.
pub fn is_address_unused(ledger: &Ledger, at: IpAddr) -> bool {
    if ledger.strays_at(at).next().is_some() {
        return false;
    }
    match ledger.address_state(at) {
        None
        | Some(AddressState::Free { .. } | AddressState::Cooling { .. } | AddressState::Foreign) => {
            true
        }
        Some(_) => false,
    }
}
