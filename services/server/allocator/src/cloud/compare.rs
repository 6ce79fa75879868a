//! Compares the cloud's list of ENIs with the ledger, and returns the differences. This code does
//! no I/O.
//!
//! While a cloud job changes an ENI or an address, the cloud and the ledger may differ briefly. The
//! comparison therefore skips anything that a job is changing, or has changed since the listing
//! began. A missing tag is always reported.

mod adoption;
mod inventory;
mod judge;
mod kind;

use adoption::unknown_on;
pub use adoption::{Adoptions, adoption, unknown_addresses};
pub use inventory::Inventory;
pub(crate) use judge::judge;
pub use judge::{AuditOutcome, Harm, is_address_unused};
pub use kind::Kind;

use berth_cloud::eni::{Eni as CloudEni, EniStatus, Tags};
use berth_cloud::id::EniId as CloudEniId;
use berth_domain::Ledger;
use berth_domain::id::{EniNumber, SecurityGroup};
use berth_domain::row::{AddressState, Claim, Eni, EniState, Job, Work};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The message for an address that the ledger does not know after a recovery. No pod gets such an
/// address, because it may belong to a claim (a reserved static address) that was lost.
const WITHHELD: &str = "withheld, because the recovery may have lost a claim";

/// The result of an audit, which is the periodic listing of all of this cluster's ENIs in the
/// cloud.
#[derive(Clone, Debug, Default)]
pub struct Audit {
    /// The monotonic time at which the listing began.
    pub began_ms: u64,
    /// All ENIs of this cluster, as the cloud listed them.
    pub enis: Vec<CloudEni>,
    /// The ENIs that Berth has changed since the listing began. Changes of their addresses do not
    /// count.
    pub touched: BTreeSet<EniNumber>,
    /// The ENIs that lack a required tag, each with the tags that it lacks.
    pub untagged: BTreeMap<EniNumber, Tags>,
    /// The listed ENIs that are missing from the ledger, each with the monotonic time at which it
    /// was first seen.
    pub orphans: BTreeMap<CloudEniId, u64>,
    /// The addresses for which the listing may be out of date. A cloud job changed them either
    /// after the listing began, or shortly before.
    pub moved: BTreeSet<IpAddr>,
    /// The ENIs whose addresses a cloud job has changed recently. These are the ENIs of the
    /// addresses in `moved`.
    pub busy: BTreeSet<EniNumber>,
    /// The ENIs whose owner is uncertain. They are in Berth's vSwitches or on its nodes. However,
    /// their tag does not show whether they belong to this cluster or to an earlier installation.
    pub unowned: Vec<CloudEni>,
    /// The reason why each ENI could not be adopted (added to the ledger), keyed by the ENI's cloud
    /// ID.
    pub refused: BTreeMap<String, String>,
    /// For each ENI whose security groups Berth cannot update, the reason why.
    pub outdated: BTreeMap<EniNumber, String>,
    pub inventory: Inventory,
}

/// One difference between the cloud and the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub kind: Kind,
    /// The cloud's ID of the affected ENI or other resource.
    pub eni: String,
    /// The affected address, or `None` if the difference concerns the resource as a whole.
    pub address: Option<IpAddr>,
    /// A human-readable description of the difference.
    pub what: String,
}

/// Returns true if the job changes the ENI itself, and does not just assign or unassign addresses.
pub(super) fn changes_eni(job: &Job) -> bool {
    !matches!(job.work, Work::Assign | Work::Unassign)
}

/// Returns true if Berth is changing the ENI, or has changed it since the audit began. Jobs that
/// only change addresses do not count. A busy ENI has such a job every minute, so counting them
/// would exclude it from every comparison.
fn is_worked_on(ledger: &Ledger, audit: &Audit, eni: &Eni) -> bool {
    let mut jobs = ledger.jobs_of(eni.node);
    audit.touched.contains(&eni.number) || jobs.any(|job| job.eni == eni.number && changes_eni(job))
}

/// Returns the security groups that the ENI should have. If the ENI takes its settings from its
/// node's pool, these are the pool's current groups. Any other ENI keeps the groups that it was
/// created with.
fn wanted_groups<'a>(ledger: &'a Ledger, eni: &'a Eni) -> &'a [SecurityGroup] {
    let node = ledger.node(eni.node).filter(|_| eni.follows_pool());
    let of_pool = node.and_then(|node| Some(ledger.pool_of(node)?.groups_of(node)));
    of_pool
        .filter(|groups| !groups.is_empty())
        .unwrap_or(&eni.security_groups)
}

fn has_groups(there: &CloudEni, groups: &[SecurityGroup]) -> bool {
    let shown: BTreeSet<&str> = there.security_groups.iter().map(|id| id.as_str()).collect();
    shown == groups.iter().map(|id| id.as_str()).collect::<BTreeSet<_>>()
}

/// Returns a difference if the ENI has the wrong security groups in the cloud. An empty list from
/// the cloud is ignored, because every ENI has at least one group.
fn security_group_difference(
    ledger: &Ledger,
    audit: &Audit,
    eni: &Eni,
    there: &CloudEni,
) -> Option<Difference> {
    let wanted = wanted_groups(ledger, eni);
    if there.security_groups.is_empty() || has_groups(there, wanted) {
        return None;
    }
    let has: Vec<&str> = there.security_groups.iter().map(|id| id.as_str()).collect();
    let wanted: Vec<&str> = wanted.iter().map(|id| id.as_str()).collect();
    let why = audit
        .outdated
        .get(&eni.number)
        .map(|why| format!("; Berth cannot change them: {why}"));
    let what = format!(
        "has the security groups {}, but should have {}{}",
        has.join(", "),
        wanted.join(", "),
        why.unwrap_or_default()
    );
    Some(of_resource(Kind::Groups, &there.id, what))
}

fn outdated_vswitch_difference(ledger: &Ledger, eni: &Eni) -> Option<Difference> {
    let pool = ledger.pool_of(ledger.node(eni.node)?)?;
    let mut rules = ledger.pod_networkings();
    let pods = ledger
        .node_allocations(eni.node)
        .filter(|row| row.eni == eni.id);
    let mut addresses = pods.flat_map(|row| &row.addresses);
    if pool.vswitches.contains(&eni.vswitch)
        || rules.any(|rule| rule.spec.vswitches.contains(&eni.vswitch))
        || addresses.all(|at| ledger.claim_with(*at).is_some())
    {
        return None;
    }
    let what = format!(
        "is in vSwitch {}, which pool {} no longer has, and no PodNetworking names",
        ledger.vswitch(eni.vswitch)?.name,
        pool.name
    );
    Some(of_resource(Kind::Outdated, eni.id.as_ref()?, what))
}

fn of_resource(kind: Kind, id: impl ToString, what: String) -> Difference {
    Difference {
        kind,
        eni: id.to_string(),
        address: None,
        what,
    }
}

/// Returns all differences between the audit's listing and the ledger. They are sorted by kind,
/// starting with the ENIs that are missing from the ledger.
pub fn compare(ledger: &Ledger, audit: &Audit) -> Vec<Difference> {
    let cloud: BTreeMap<&str, &CloudEni> = audit
        .enis
        .iter()
        .map(|eni| (eni.id.as_str(), eni))
        .collect();
    let mut found = orphans(ledger, audit);
    found.extend(inventory::differences(ledger, audit));
    found.extend(
        ledger
            .claims_lost()
            .filter_map(|claim| lost_address_difference(claim)),
    );
    for eni in ledger.enis() {
        // Report missing tags even if a job is working on the ENI, because that job is blocked
        // until the tags are restored.
        if let Some(there) = eni.id.as_ref().and_then(|id| cloud.get(id.as_str()))
            && let Some(lacking) = audit.untagged.get(&eni.number)
        {
            found.push(missing_tags_difference(there, lacking));
        }
        let (Some(id), false) = (&eni.id, is_worked_on(ledger, audit, eni)) else {
            continue;
        };
        match cloud.get(id.as_str()) {
            None => found.push(vanished_eni_difference(ledger, eni, id.as_str())),
            Some(there) => {
                found.extend(attachment_differences(ledger, eni, there));
                found.extend(address_differences(ledger, audit, eni, there));
                found.extend(security_group_difference(ledger, audit, eni, there));
                found.extend(outdated_vswitch_difference(ledger, eni));
            }
        }
    }
    found.sort_by(|left, right| {
        (left.kind, &left.eni, left.address).cmp(&(right.kind, &right.eni, right.address))
    });
    found
}

fn orphans(ledger: &Ledger, audit: &Audit) -> Vec<Difference> {
    let known: BTreeSet<&str> = ledger
        .enis()
        .filter_map(|eni| Some(eni.id.as_ref()?.as_str()))
        .collect();
    let orphans = audit
        .enis
        .iter()
        .filter(|eni| audit.orphans.contains_key(&eni.id))
        .map(|eni| (Kind::Orphan, eni));
    let unowned = audit.unowned.iter().map(|eni| (Kind::Unowned, eni));
    orphans
        .chain(unowned)
        .filter(|(_, eni)| !known.contains(eni.id.as_str()))
        .map(|(kind, eni)| of_resource(kind, &eni.id, describe_unknown_eni(ledger, audit, eni)))
        .collect()
}

/// Describes an ENI that is missing from the ledger, so that an administrator can decide whether to
/// adopt or delete it.
fn describe_unknown_eni(ledger: &Ledger, audit: &Audit, eni: &CloudEni) -> String {
    let mut what = match &eni.attachment {
        Some(on) => format!("attached to instance {}", on.instance),
        None => "not attached".to_owned(),
    };
    what += &format!(", primary address {}", eni.primary);
    let claims = eni
        .addresses()
        .filter(IpAddr::is_ipv4)
        .filter_map(|at| ledger.claim_with(at));
    for claim in claims {
        what += &format!(", has the address of claim {}", claim.name);
    }
    let withheld = Vec::from_iter(unknown_on(ledger, None, eni).iter().map(IpAddr::to_string));
    if !withheld.is_empty() {
        what += &format!("; {WITHHELD}: {}", withheld.join(", "));
    }
    if let Some(why) = audit.refused.get(eni.id.as_str()) {
        what += &format!("; Berth cannot adopt it: {why}");
    }
    what
}

fn lost_address_difference(claim: &Claim) -> Option<Difference> {
    let lost = claim.lost.as_ref()?;
    Some(Difference {
        kind: Kind::Lost,
        eni: String::new(),
        address: claim.addresses.first().copied(),
        what: format!(
            "belongs to claim {}, but is in use by {}",
            claim.name, lost.owner
        ),
    })
}

fn vanished_eni_difference(ledger: &Ledger, eni: &Eni, id: &str) -> Difference {
    let on_it = ledger.addresses_on(eni);
    let bound = on_it
        .iter()
        .filter(|at| ledger.holder(**at).is_some())
        .count();
    Difference {
        kind: Kind::Vanished,
        eni: id.to_owned(),
        address: None,
        what: format!(
            "no longer exists in the cloud; it had {} addresses, {bound} of them in use by pods",
            on_it.len()
        ),
    }
}

fn missing_tags_difference(there: &CloudEni, lacking: &Tags) -> Difference {
    let tags = lacking.iter().map(|(key, value)| format!("{key}={value}"));
    Difference {
        kind: Kind::Untagged,
        eni: there.id.to_string(),
        address: None,
        what: format!(
            "lacks required tags: {}",
            tags.collect::<Vec<_>>().join(", ")
        ),
    }
}

fn attachment_differences(ledger: &Ledger, eni: &Eni, there: &CloudEni) -> Vec<Difference> {
    let mut found = Vec::new();
    let id = there.id.to_string();
    let on = there.attachment.as_ref().map(|on| on.instance.as_str());
    let node = ledger.node(eni.node).map(|node| node.identity.as_str());
    let is_here = on == node && there.status == EniStatus::InUse;
    if eni.state == EniState::Kept && on.is_some() {
        found.push(Difference {
            kind: Kind::Elsewhere,
            eni: id.clone(),
            address: None,
            what: format!(
                "is attached to {}, but should stay detached until its claim has a pod; Berth detaches it automatically",
                on.unwrap_or_default()
            ),
        });
    }
    if eni.state == EniState::InUse && !is_here {
        found.push(Difference {
            kind: Kind::Elsewhere,
            eni: id.clone(),
            address: None,
            what: match (on, node.unwrap_or("its node")) {
                (None, node) => format!("is detached, but should be attached to {node}"),
                (Some(on), node) if on == node => {
                    format!("is attached to {on}, but the cloud does not report it as in use")
                }
                (Some(on), node) => {
                    format!("is attached to {on}, but should be attached to {node}")
                }
            },
        });
    }
    found
}

fn address_differences(
    ledger: &Ledger,
    audit: &Audit,
    eni: &Arc<Eni>,
    there: &CloudEni,
) -> Vec<Difference> {
    let id = there.id.to_string();
    let mut found = Vec::new();
    let here: BTreeSet<IpAddr> = ledger.addresses_on(eni).into_iter().collect();
    let cloud: BTreeSet<IpAddr> = there.addresses().collect();
    let new_difference = |kind, address: &IpAddr, what| Difference {
        kind,
        eni: id.clone(),
        address: Some(*address),
        what,
    };
    let withheld = unknown_on(ledger, Some(eni), there);
    let state = |at: &IpAddr| match ledger.address_state(*at) {
        _ if withheld.contains(at) => WITHHELD.to_owned(),
        Some(AddressState::Bound { .. }) => "held by a pod".to_owned(),
        Some(_) => "not held by a pod".to_owned(),
        None => "not assigned by Berth".to_owned(),
    };
    found.extend(
        here.difference(&cloud)
            .map(|at| new_difference(Kind::Missing, at, state(at))),
    );
    found.extend(
        cloud
            .difference(&here)
            .map(|at| new_difference(Kind::Extra, at, state(at))),
    );
    let is_moving = |at: IpAddr| {
        let mut jobs = ledger.jobs_of(eni.node);
        audit.moved.contains(&at) || jobs.any(|job| job.addresses.contains(&at))
    };
    found.retain(|difference| !difference.address.is_some_and(is_moving));
    found
}

#[cfg(test)]
mod tests;
