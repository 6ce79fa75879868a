//! Decides which ENIs and addresses Berth automatically adopts, that is, copies from the cloud into
//! the ledger. It also builds the commands for that. This code does no I/O.
//!
//! A tag does not prove that an ENI belongs to this cluster. A cluster that was restored from a
//! backup has the same tag as the original. Either of these counts as proof:
//! - The agent on the ENI's instance reports to this cluster.
//! - This cluster has taken over all ENIs after its recovery.
//!
//! A recovery may lose claims. Their addresses then stay on their ENIs, attached or detached, and
//! look like unused ones. So such [unknown addresses](unknown_addresses) are never adopted
//! automatically. They are withheld from pods until an administrator claims or adopts them.

use super::{Audit, has_groups, is_worked_on};
use crate::cloud::foreign_addresses;
use berth_cloud::conductor::{TAG_CLUSTER, TAG_JOB};
use berth_cloud::eni::{Eni as CloudEni, EniAttachment, EniKind as CloudKind, EniStatus};
use berth_cloud::id::EniId as CloudEniId;
use berth_domain::Ledger;
use berth_domain::command::{AdoptEni, Command, Header, NoteForeign, Reclaim};
use berth_domain::id::{
    EniId, EniNumber, JobId, MacAddress, NodeIdentity, Revision, SecurityGroup,
};
use berth_domain::row::{AddressState, Eni, EniKind, EniState, Node};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The ENIs and addresses that an audit adopts into the ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Adoptions {
    /// The commands to propose. The ledger accepts them if they are applied in this order.
    pub commands: Vec<Command>,
    /// The reason why each ENI cannot be adopted, keyed by the ENI's cloud ID.
    pub refused: BTreeMap<String, String>,
    /// The ENIs that cannot be added to the ledger, because their primary address is withheld: it
    /// may belong to a claim that was lost in a recovery. No pod uses these ENIs, so they are
    /// detached to make room for other ENIs on the node.
    pub to_detach: Vec<(CloudEniId, EniAttachment)>,
    /// True if another audit should run soon, because it may be able to adopt more.
    pub is_pending: bool,
}

/// Returns the node that is using the ENI. Returns `None` unless the ENI is in use and attached to
/// one of our nodes.
fn node_of<'a>(ledger: &'a Ledger, eni: &CloudEni) -> Option<&'a Arc<Node>> {
    let instance = &eni
        .attachment
        .as_ref()
        .filter(|_| eni.status == EniStatus::InUse)?
        .instance;
    ledger.node_identified(&NodeIdentity::new(instance.as_str()).ok()?)
}

/// Builds the command that records an ENI in the ledger as the cloud describes it. Returns an error
/// message if the ENI cannot be adopted.
pub fn adoption(ledger: &Ledger, eni: &CloudEni) -> Result<AdoptEni, String> {
    let kind = match eni.kind {
        CloudKind::Secondary => EniKind::Secondary,
        CloudKind::Trunk => EniKind::Trunk,
        CloudKind::Member => EniKind::Member,
        CloudKind::Primary | CloudKind::Other => {
            return Err("Berth creates no ENIs of this type; remove its tag berth-cluster in the cloud console".into());
        }
    };
    let node = node_of(ledger, eni);
    if node.is_none() && eni.status != EniStatus::Available {
        return Err("it is neither detached nor in use on a node of this cluster; register its instance as a node, or detach it in the cloud console".into());
    }
    let vswitch = ledger
        .vswitch_with_cloud_id(eni.vswitch.as_str())
        .ok_or_else(|| {
            format!(
                "its vSwitch is unknown; run `berthctl vswitch create NAME --cloud-id {}`",
                eni.vswitch
            )
        })?;
    let has_pool_groups = |node: &Arc<Node>| {
        ledger
            .pool_of(node)
            .is_some_and(|pool| has_groups(eni, pool.groups_of(node)))
    };
    if node.is_some_and(|node| {
        ledger
            .pool_of(node)
            .is_some_and(|pool| pool.groups_of(node).is_empty())
    }) {
        return Err(
            "Berth has not read the security groups of its instance yet; wait a minute".into(),
        );
    }
    let follows_pool = node.map_or_else(|| ledger.nodes().any(has_pool_groups), has_pool_groups);
    let groups = eni
        .security_groups
        .iter()
        .map(|id| SecurityGroup::new(id.as_str()));
    let unreadable = |error| {
        format!(
            "the cloud's description of it is invalid ({error}); delete it in the cloud console"
        )
    };
    Ok(AdoptEni {
        id: EniId::new(eni.id.as_str()).map_err(unreadable)?,
        mac: MacAddress::new(&eni.mac).map_err(unreadable)?,
        node: node.map(|node| node.name.clone()),
        vswitch: vswitch.id,
        kind,
        security_groups: groups.collect::<Result<_, _>>().map_err(unreadable)?,
        addresses: eni.addresses().collect(),
        vlan: node.and(eni.attachment.as_ref()).and_then(|on| on.vlan),
        has_own_groups: kind == EniKind::Secondary && !follows_pool,
    })
}

/// Decides which ENIs and addresses from the cloud's listing to add to the ledger. Each command is
/// first tried on a copy of the ledger. If the copy rejects the command, the reason is reported and
/// the command is not proposed.
pub(super) fn adoptions(ledger: &Ledger, audit: &Audit) -> Adoptions {
    let mut found = Adoptions::default();
    let rows = rows_by_id(ledger);
    let is_wanted = |eni: &&CloudEni| match rows.get(eni.id.as_str()) {
        Some(row) => is_behind(ledger, audit, row, eni),
        None => audit.orphans.contains_key(&eni.id),
    };
    let mut enis: Vec<&CloudEni> = audit
        .enis
        .iter()
        .filter(is_wanted)
        .chain(&audit.unowned)
        .collect();
    // Sort by kind, so that a trunk ENI is adopted before the member ENIs that depend on it.
    enis.sort_by_key(|eni| eni.kind);
    if ledger.is_recovering() {
        found.commands = withhold_commands(ledger, audit);
        found.is_pending = !enis.is_empty();
        return found;
    }
    let mut trial = ledger.clone();
    for eni in enis {
        let is_kept = match rows.get(eni.id.as_str()) {
            Some(row) => row.state == EniState::Kept && eni.attachment.is_none(),
            None => is_left_behind(ledger, audit, eni),
        };
        if !is_kept && !node_of(ledger, eni).is_some_and(|node| ledger.has_reported(node.id)) {
            continue;
        }
        let withheld = unknown_on(ledger, rows.get(eni.id.as_str()).copied(), eni);
        let has_pod = |at| ledger.holder(at).is_some() || ledger.strays_at(at).next().is_some();
        if let Some(on) = &eni.attachment
            && !rows.contains_key(eni.id.as_str())
            && is_dedicated(ledger, eni)
            && withheld.contains(&eni.primary.into())
            && !eni.addresses().any(has_pod)
        {
            // The ledger cannot record an ENI without its primary address, and that address must
            // stay unused. So detach the ENI instead of adopting it.
            found.to_detach.push((eni.id.clone(), on.clone()));
            found.is_pending = true;
            continue;
        }
        let mut eni = eni.clone();
        if is_kept {
            // Adopt the ENI as a detached one. If it is still attached to a stopped instance, the
            // next audit detaches it.
            eni.status = EniStatus::Available;
        }
        let is_in_a_job = |at| {
            matches!(
                ledger.address_state(at),
                Some(AddressState::Reserved { .. } | AddressState::Releasing { .. })
            )
        };
        found.is_pending |= eni.addresses().any(is_in_a_job);
        let tried = adoption(ledger, &eni).and_then(|mut command| {
            // This cluster may have been restored from a backup only as a test. The original
            // cluster would then still be running, and could be adding addresses to the same
            // detached ENIs. In that case, skip those addresses.
            let may_be_originals = is_kept && !ledger.has_taken_over();
            // Also skip addresses that a cloud job has chosen, because that job's outcome may stay
            // unknown for 15 minutes. A later audit adds them.
            let is_skipped =
                |at: &IpAddr| may_be_originals || withheld.contains(at) || is_in_a_job(*at);
            // Always keep the primary address, even if it would be skipped. That is safe, because
            // no claim can have the primary address of an ENI that several pods share.
            command.addresses.retain(|at| {
                *at == eni.primary || ledger.claim_with(*at).is_some() || !is_skipped(at)
            });
            found.try_out(&mut trial, Command::RecoverEni(command))
        });
        if let Err(why) = tried {
            found.refused.insert(eni.id.to_string(), why);
        }
    }
    found.commands.extend(withhold_commands(&trial, audit));
    found
        .commands
        .extend(reclaim_leftover_addresses(&trial, audit));
    found.is_pending |= !found.commands.is_empty();
    found
}

/// Returns true if the ENI is on a node and serves a single pod there. That pod uses the ENI's
/// primary address, so the primary address can be a static address.
fn is_dedicated(ledger: &Ledger, eni: &CloudEni) -> bool {
    node_of(ledger, eni)
        .is_some_and(|node| eni.kind == CloudKind::Member || node.addresses_per_eni == 1)
}

/// Returns true if the ENI might hold addresses of claims that were lost in a recovery. That is
/// possible if the ENI was created before that recovery. We can tell from the ENI's job tag, which
/// names the cloud job that created the ENI. When all the ENI's addresses are known,
/// [`accounted_enis`] replaces the tag.
fn may_hold_lost_claims(ledger: &Ledger, eni: &CloudEni) -> bool {
    ledger
        .last_loss()
        .is_some_and(|began| !is_made_since(ledger, eni, began))
}

/// Returns true if the ENI may have been created by this ledger since its last recovery. The check
/// uses the ENI's job tag, which holds the ID of the cloud job that created it. If there was no
/// recovery, the ledger's whole history counts.
pub(super) fn is_of_this_history(ledger: &Ledger, eni: &CloudEni) -> bool {
    is_made_since(
        ledger,
        eni,
        ledger.recovery().map_or(Revision(0), |row| row.began),
    )
}

fn is_made_since(ledger: &Ledger, eni: &CloudEni, began: Revision) -> bool {
    let job = eni.tags.get(TAG_JOB).and_then(|text| text.parse().ok());
    let jobs = JobId::of(began, 0).0..JobId::of(Revision(ledger.revision().0 + 1), 0).0;
    jobs.contains(&job.unwrap_or(0))
}

/// Decides whether to adopt an unused ENI that the ledger does not know after a recovery. If this
/// returns true, the ENI is adopted as a detached ENI. An ENI on a stopped instance counts as
/// unused too, because no pod can be running there.
fn is_left_behind(ledger: &Ledger, audit: &Audit, eni: &CloudEni) -> bool {
    let uid = format!(".{:016x}", ledger.cluster_row().uid);
    let has_uid = eni
        .tags
        .get(TAG_CLUSTER)
        .is_some_and(|tag| tag.ends_with(&uid));
    let is_unused = match &eni.attachment {
        None => eni.status == EniStatus::Available,
        Some(on) => {
            eni.status == EniStatus::InUse
                && node_of(ledger, eni).is_none()
                && audit.inventory.is_stopped(&on.instance)
        }
    };
    let has_claim = eni.addresses().any(|at| ledger.claim_with(at).is_some());
    // Always adopt an ENI that has the address of a claim. Skip any other ENI if it may hold lost
    // claims, or if this ledger created it since the recovery. In the second case, the cleanup of
    // orphaned ENIs deletes it.
    let is_wanted =
        has_claim || !may_hold_lost_claims(ledger, eni) && !is_of_this_history(ledger, eni);
    ledger.recovery().is_some()
        && ledger.has_taken_over()
        && (has_uid || audit.orphans.contains_key(&eni.id))
        && is_unused
        && is_wanted
}

/// Returns the addresses that may belong to claims which were lost in a recovery. Each address is
/// mapped to the ENI that has it.
pub fn unknown_addresses<'a>(ledger: &Ledger, audit: &'a Audit) -> BTreeMap<IpAddr, &'a CloudEni> {
    let rows = rows_by_id(ledger);
    let mut unknown = BTreeMap::new();
    for eni in audit.enis.iter().chain(&audit.unowned) {
        let on_it = unknown_on(ledger, rows.get(eni.id.as_str()).copied(), eni);
        unknown.extend(on_it.into_iter().map(|at| (at, eni)));
    }
    unknown
}

/// Returns the addresses on one ENI that may belong to claims which were lost in a recovery. An
/// address is returned if no claim has it, no pod was reported to use it, and the ledger does not
/// record it on this ENI.
pub(super) fn unknown_on(ledger: &Ledger, row: Option<&Arc<Eni>>, eni: &CloudEni) -> Vec<IpAddr> {
    if !may_hold_lost_claims(ledger, eni) {
        return Vec::new();
    }
    let recorded = row.map_or_else(Vec::new, |row| ledger.addresses_on(row));
    let is_known = |at: IpAddr| {
        // A node may have reported the address on this ENI before the ledger has a row for the ENI.
        let state = ledger.address_state(at);
        let reported_on = state.as_ref().and_then(AddressState::on_eni);
        recorded.contains(&at)
            || reported_on.is_some_and(|(_, id)| id.as_str() == eni.id.as_str())
            || ledger.claim_with(at).is_some()
            || eni.attachment.is_some() && ledger.holder(at).is_some()
    };
    eni.addresses().filter(|at| !is_known(*at)).collect()
}

/// Finds the ENIs that no longer need to be checked for lost claims. Such an ENI was created before
/// a recovery that lost claims, but all its addresses are known by now.
///
/// Each ENI is returned with a new value for its job tag, the cloud tag that shows when the ENI was
/// created. The new value makes the ENI count as created after the loss.
///
/// This result must be stored in the cloud, because the ledger may later be rebuilt from the
/// operator's copy, which has no ENI rows. Without the new tags, Berth would then withhold these
/// ENIs' unused addresses from pods again.
pub(super) fn accounted_enis(ledger: &Ledger, audit: &Audit) -> Vec<(EniNumber, JobId)> {
    let Some(loss) = ledger.last_loss().filter(|_| !ledger.is_recovering()) else {
        return Vec::new();
    };
    let rows = rows_by_id(ledger);
    let accounted = |eni: &CloudEni| {
        let row = *rows.get(eni.id.as_str())?;
        let is_accounted = may_hold_lost_claims(ledger, eni)
            && ledger.may_change(row.node, Some(row.number))
            && !is_worked_on(ledger, audit, row)
            && unknown_on(ledger, Some(row), eni).is_empty();
        is_accounted.then_some((row.number, JobId::of(loss, 0)))
    };
    audit.enis.iter().filter_map(accounted).collect()
}

/// Protects addresses that may belong to claims which were lost in a recovery. If the ledger lists
/// such an address as free, the returned commands mark it as foreign (used outside Berth). No cloud
/// job or new claim can then choose it.
fn withhold_commands(ledger: &Ledger, audit: &Audit) -> Vec<Command> {
    let unknown = unknown_addresses(ledger, audit);
    let notes = ledger.vswitches().map(|row| NoteForeign {
        vswitch: row.id,
        come: foreign_addresses::free_among(
            ledger,
            row.id,
            unknown.keys().filter(|at| !audit.moved.contains(at)),
        ),
        gone: Vec::new(),
    });
    notes
        .flat_map(|note| foreign_addresses::commands(&note))
        .collect()
}

fn rows_by_id(ledger: &Ledger) -> BTreeMap<&str, &Arc<Eni>> {
    ledger
        .enis()
        .filter_map(|row| Some((row.id.as_ref()?.as_str(), row)))
        .collect()
}

impl Adoptions {
    /// Applies the command to the `trial` copy of the ledger, and keeps the command if it changes
    /// anything. Returns the reason if the ledger rejects it.
    fn try_out(&mut self, trial: &mut Ledger, command: Command) -> Result<(), String> {
        let header = Header {
            ledger_time_ms: trial.ledger_time_ms(),
            wall_time_ms: trial.wall_time_ms(),
        };
        let applied = trial.apply(&header, vec![crate::cloud::proposal(command.clone())]);
        self.commands
            .extend((!applied.groups.is_empty()).then_some(command));
        let refusal = applied
            .answers
            .into_iter()
            .find_map(|answer| answer.result.err());
        refusal.map_or(Ok(()), |refusal| Err(refusal.to_string()))
    }
}

/// Returns true if the ledger's row for an ENI is out of date because changes were lost in a
/// recovery. If there was no recovery, this always returns false. In that case any difference was
/// caused outside Berth, and Berth only reports it.
fn is_behind(ledger: &Ledger, audit: &Audit, row: &Eni, there: &CloudEni) -> bool {
    let Some(recovery) = ledger.recovery() else {
        return false;
    };
    if is_worked_on(ledger, audit, row)
        || audit.busy.contains(&row.number)
        || audit.untagged.contains_key(&row.number)
    {
        return false;
    }
    let is_in_place = match row.state {
        EniState::Kept => there.status == EniStatus::Available,
        _ => node_of(ledger, there).is_some_and(|node| node.id == row.node),
    };
    if !is_in_place {
        return recovery.is_older_eni(row.number)
            && (row.state == EniState::InUse || ledger.has_unlisted_pod(row));
    }
    let on_it: BTreeSet<IpAddr> = ledger.addresses_on(row).into_iter().collect();
    there.addresses().any(|at| !on_it.contains(&at))
        || row.state == EniState::InUse
            && there.attachment.as_ref().and_then(|on| on.vlan) != row.vlan
}

/// Returns commands that free warm (pre-allocated) addresses whose ENI exists neither in the ledger
/// nor in the cloud. This applies only after a recovery.
fn reclaim_leftover_addresses(ledger: &Ledger, audit: &Audit) -> Vec<Command> {
    let shown: BTreeSet<&str> = audit
        .enis
        .iter()
        .chain(&audit.unowned)
        .map(|eni| eni.id.as_str())
        .collect();
    let nodes = ledger
        .nodes()
        .filter(|node| node.pool.is_some() && ledger.recovery().is_some());
    let reclaim = |(address, state)| match state {
        AddressState::Idle {
            node,
            eni: Some(eni),
        } if !shown.contains(eni.as_str()) && ledger.eni_named(node, &eni).is_none() => {
            Some(Command::Reclaim(Reclaim {
                vswitch: ledger.vswitch_containing(address)?.id,
                node,
                addresses: vec![address],
            }))
        }
        _ => None,
    };
    nodes
        .flat_map(|node| ledger.node_unbound_addresses(node.id))
        .filter_map(reclaim)
        .collect()
}
