//! The references between rows, which are like a database's foreign keys.
//!
//! [`targets`] declares them all in one place. It is used by the check after each command
//! (`apply/integrity.rs`), by invariant A20, by the repairs and by the snapshot loader.

use crate::id::*;
use crate::ledger::Ledger;
use crate::row::{AddressState, EniState, NO_NODE, Record};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// Something that a row refers to, and that must therefore exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    VSwitch(VSwitchId),
    /// An address that this vSwitch must contain and not exclude.
    Address(VSwitchId, IpAddr),
    NodePool(NodePoolId),
    Node(NodeId),
    ClaimTemplate(ClaimTemplateName),
    Claim(ClaimId),
    Allocation(Arc<AttachmentKey>),
    Eni(EniNumber),
    /// A detached ENI. References to attached ENIs are not checked, because such an ENI may
    /// legitimately have no row. It may belong to another system, or not have been added to the
    /// ledger yet after a restore.
    DetachedEni(EniId),
    Job(JobId),
}

/// Returns everything that must exist for as long as this row does. The match has no wildcard, so
/// that each new kind of row must be listed.
pub(crate) fn targets(row: &Record) -> Vec<Target> {
    let mut all = Vec::new();
    match row {
        Record::NodePool(row) => all.extend(row.vswitches.iter().copied().map(Target::VSwitch)),
        Record::PodNetworking(row) => {
            all.extend(row.spec.vswitches.iter().copied().map(Target::VSwitch))
        }
        Record::ClaimTemplate(row) => all.push(Target::VSwitch(row.vswitch)),
        Record::Node(row) => all.extend(row.pool.map(Target::NodePool)),
        Record::Session(row) => all.push(Target::Node(row.node)),
        Record::Stray(row) => all.push(Target::Node(row.node)),
        Record::Claim(row) => {
            all.push(Target::VSwitch(row.vswitch));
            if let Some(next) = &row.next {
                let target = |at: &IpAddr| Target::Address(next.vswitch, *at);
                all.extend(next.addresses.iter().map(target));
            }
            all.extend(row.name.template().map(Target::ClaimTemplate));
        }
        Record::Earmark(row) => all.push(Target::Address(row.vswitch, row.address)),
        Record::Allocation(row) | Record::Bound(row) => {
            all.extend([Target::Node(row.node), Target::VSwitch(row.vswitch)]);
            all.extend(row.claim.map(Target::Claim));
        }
        Record::Eni(row) => {
            all.extend([
                Target::VSwitch(row.vswitch),
                Target::Address(row.vswitch, row.primary),
            ]);
            all.extend((row.state != EniState::Leaving).then_some(Target::Node(row.node)));
        }
        Record::Job(row) => {
            all.push(Target::Eni(row.eni));
            all.extend(
                row.addresses
                    .iter()
                    .map(|at| Target::Address(row.vswitch, *at)),
            );
        }
        Record::Address { vswitch, state, .. } => {
            all.push(Target::VSwitch(*vswitch));
            all.extend(owner(state));
            all.extend(state.on_eni().map(|(node, eni)| match node {
                NO_NODE => Target::DetachedEni(eni.clone()),
                node => Target::Node(node),
            }));
        }
        Record::Header(_)
        | Record::Cluster(_)
        | Record::VSwitch(_)
        | Record::Tombstone(_)
        | Record::Request(_)
        | Record::Member(_)
        | Record::Recovery(_)
        | Record::Quota(_)
        | Record::Identity(_)
        | Record::Acknowledgement(_)
        | Record::Reporter(_)
        | Record::BgpPeer(_) => {}
    }
    all
}

fn owner(state: &AddressState) -> Option<Target> {
    Some(match state {
        AddressState::Bound { key, .. } => Target::Allocation(key.clone()),
        AddressState::Held { claim, .. } | AddressState::Disputed { claim } => {
            Target::Claim(*claim)
        }
        AddressState::Idle { node, .. } | AddressState::Lent { node, .. } => Target::Node(*node),
        AddressState::Reserved { job, .. } | AddressState::Releasing { job, .. } => {
            Target::Job(*job)
        }
        _ => return None,
    })
}

/// Returns the things that the row refers to but the ledger lacks.
pub(crate) fn missing<'a>(
    ledger: &'a Ledger,
    row: &Record,
) -> impl Iterator<Item = Target> + use<'a> {
    targets(row)
        .into_iter()
        .filter(|target| !target.exists(ledger))
}

/// Returns all rows that refer to other rows, except allocations and addresses. The returned rows
/// are few enough to scan while a command is applied.
pub(crate) fn small_tables(ledger: &Ledger) -> impl Iterator<Item = Record> {
    (ledger.node_pools().cloned().map(Record::NodePool))
        .chain(ledger.pod_networkings().cloned().map(Record::PodNetworking))
        .chain(ledger.claim_templates().cloned().map(Record::ClaimTemplate))
        .chain(ledger.nodes().cloned().map(Record::Node))
        .chain(
            ledger
                .sessions_from(NodeId(0))
                .cloned()
                .map(Record::Session),
        )
        .chain(ledger.strays().cloned().map(Record::Stray))
        .chain(ledger.claims().cloned().map(Record::Claim))
        .chain(ledger.enis().cloned().map(Record::Eni))
        .chain(ledger.jobs().cloned().map(Record::Job))
}

/// Returns all rows that have references. The order of the allocations differs between replicas.
pub(crate) fn all_tables(ledger: &Ledger) -> impl Iterator<Item = Record> {
    let allocations = ledger
        .attachments
        .iter()
        .filter_map(|(_, row)| row.allocation());
    let addresses = ledger.vswitches().flat_map(|row| {
        let vswitch = row.id;
        ledger
            .addresses(vswitch)
            .map(move |(address, state)| Record::Address {
                vswitch,
                address,
                state,
            })
    });
    small_tables(ledger)
        .chain(allocations.cloned().map(Record::Allocation))
        .chain(addresses)
}

/// Returns two texts for an error message: a description of the row, and advice on how to get rid
/// of the row's references.
pub(crate) fn describe(row: &Record) -> (String, &'static str) {
    const REPAIR: &str = "run `berthctl check --repair`";
    match row {
        Record::NodePool(row) => (
            format!("node pool {}", row.name),
            "remove it from the pool's vSwitches",
        ),
        Record::PodNetworking(row) => (
            format!("PodNetworking {}", row.name),
            "remove it from that rule's vSwitches",
        ),
        Record::ClaimTemplate(row) => (
            format!("claim template {}", row.name),
            "delete the template",
        ),
        Record::Node(row) => (format!("node {}", row.name), "remove the pool's nodes"),
        Record::Claim(row) => (format!("claim {}", row.name), "delete the claim"),
        Record::Session(row) => (format!("session {}", row.epoch), "no address depends on it"),
        Record::Stray(row) => (
            format!("pod interface {}", row.key),
            "release it once its pod is gone",
        ),
        Record::Allocation(row) | Record::Bound(row) => (format!("allocation {}", row.key), REPAIR),
        Record::Eni(row) => match &row.id {
            Some(id) => (format!("ENI {id}"), REPAIR),
            None => (format!("ENI {}", row.number), REPAIR),
        },
        Record::Job(row) => (format!("cloud job {}", row.id), REPAIR),
        Record::Address { address, .. } => (format!("address {address}"), REPAIR),
        _ => ("a row".to_owned(), REPAIR),
    }
}

impl Target {
    pub(crate) fn exists(&self, ledger: &Ledger) -> bool {
        match self {
            Self::VSwitch(id) => ledger.vswitch(*id).is_some(),
            Self::Address(id, at) => ledger
                .vswitch(*id)
                .is_some_and(|row| row.contains(*at) && !row.excludes(*at)),
            Self::NodePool(id) => ledger.node_pool(*id).is_some(),
            Self::Node(id) => *id == NO_NODE || ledger.node(*id).is_some(),
            Self::ClaimTemplate(name) => ledger.claim_template(name).is_some(),
            Self::Claim(id) => ledger.claim(*id).is_some(),
            Self::Allocation(key) => ledger.allocation(key).is_some(),
            Self::Eni(number) => ledger.eni(*number).is_some(),
            Self::DetachedEni(id) => ledger.eni_named(NO_NODE, id).is_some(),
            Self::Job(id) => ledger.job(*id).is_some(),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::VSwitch(id) => write!(f, "the vSwitch with ID {id}"),
            Self::Address(_, address) => write!(f, "the address {address}"),
            Self::NodePool(id) => write!(f, "the node pool with ID {id}"),
            Self::Node(id) => write!(f, "the node with ID {id}"),
            Self::ClaimTemplate(name) => write!(f, "claim template {name}"),
            Self::Claim(id) => write!(f, "the claim with ID {id}"),
            Self::Allocation(key) => write!(f, "allocation {key}"),
            Self::Eni(number) => write!(f, "ENI {number}"),
            Self::DetachedEni(id) => write!(f, "ENI {id}"),
            Self::Job(id) => write!(f, "cloud job {id}"),
        }
    }
}
