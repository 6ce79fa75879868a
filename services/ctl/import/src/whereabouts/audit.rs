//! Compares Whereabouts' pools and reservations with the addresses that the pods actually have.
//! This module does no I/O.
//!
//! If they disagree, we trust the pod's status. We use the pools for only two things: the ID of a
//! pod's sandbox, and the addresses of pods whose status does not show them yet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::definition::Definition;
use super::group::Group;
use super::records::{Entry, Records};
use crate::kubernetes_objects::{Interface, Pod};
use crate::plan::{Attachment, BerthState, Plan};
use crate::report::takeover::{Finding, Kind};

/// The closing sentence of each message about an inconsistency in Whereabouts' own records.
pub(super) const PODS_DECIDE: &str =
    "the import uses the addresses that the pods report, so no action is needed";

/// Maps "NAMESPACE/NAME" to each pod and its interfaces. If a pod's status cannot be parsed, the
/// pod is listed without interfaces. The import then uses the addresses that Whereabouts' pools
/// record for it.
pub(super) struct Pods<'a>(BTreeMap<String, (&'a Pod, Vec<Interface>)>);

/// An address that is recorded in a Whereabouts pool.
#[derive(Clone, Copy)]
struct Recorded<'a> {
    address: IpAddr,
    entry: &'a Entry,
    pool: &'a str,
    definition: &'a Definition,
}

/// The interfaces and addresses that appear in the pods' statuses.
#[derive(Default)]
struct Shown<'a> {
    /// Has an entry for each pod and interface name. The value is true if a Whereabouts pool or
    /// Berth also records an address of that interface.
    interfaces: BTreeMap<(&'a str, &'a str), bool>,
    addresses: BTreeSet<IpAddr>,
}

impl<'a> Pods<'a> {
    /// Reads the pods' interfaces, and adds a finding for each pod whose status cannot be parsed.
    pub(super) fn new(pods: &'a [Pod], findings: &mut Vec<Finding>) -> Self {
        let read = |pod: &'a Pod| {
            let interfaces = pod.interfaces().unwrap_or_else(|why| {
                findings.push(Finding {
                    kind: Kind::Mismatch,
                    address: None,
                    message: format!(
                        "{why}, so only the addresses that Whereabouts records for it are adopted; if it has others, delete the pod"
                    ),
                });
                Vec::new()
            });
            (pod.path(), (pod, interfaces))
        };
        Self(pods.iter().map(read).collect())
    }
}

/// Compares the Whereabouts pools of one group of NetworkAttachmentDefinitions with the pods. Adds
/// the pod interfaces to import to `plan`, along with any problems.
pub(super) fn compare(
    group: &Group,
    records: &Records,
    pods: &Pods,
    known: &BerthState,
    plan: &mut Plan,
) {
    let mut recorded = Vec::new();
    for pool in &group.pools {
        let definition = group.owner(pool);
        let name = pool.name.as_str();
        let entries = pool.entries.iter().filter(|(at, _)| {
            group
                .definitions
                .iter()
                .any(|definition| definition.contains(*at))
        });
        recorded.extend(entries.map(|(address, entry)| Recorded {
            address: *address,
            entry,
            pool: name,
            definition,
        }));
    }
    let mut only_reserved = compare_reservations(group, records, &recorded, plan);
    let mut left: BTreeMap<_, _> = recorded
        .iter()
        .map(|record| ((record.entry.podref.as_str(), record.address), *record))
        .collect();
    let mut shown = Shown::default();
    for (path, (pod, interfaces)) in &pods.0 {
        for interface in interfaces {
            let Some((mut attachment, definition)) = attachment(group, pod, interface) else {
                continue;
            };
            let mut is_confirmed = false;
            for address in attachment.addresses.clone() {
                shown.addresses.insert(address);
                if let Some(own) = left.remove(&(path.as_str(), address)) {
                    set_sandbox_key(&mut attachment, definition, own.entry);
                    is_confirmed = true;
                } else if known.has(&attachment.pod, address) {
                    is_confirmed = true;
                } else if !attachment.is_terminating {
                    let message = format!(
                        "{} has this address, but no IPPool records it: Whereabouts could assign it again. The import adopts \
                         the address, so no other action is needed",
                        attachment.name()
                    );
                    plan.add_finding(Kind::Untracked, Some(address), message);
                }
            }
            shown
                .interfaces
                .insert((path, &interface.name), is_confirmed);
            plan.attachments.push(attachment);
        }
    }
    // Whereabouts records each address twice, in a pool and in a reservation object. It assigns the
    // address even if it could only write the reservation. So also consider an address that has
    // only a reservation, if its pod shows no interfaces yet.
    only_reserved.retain(|record| {
        let pod = pods.0.get(&record.entry.podref);
        pod.is_some_and(|(_, interfaces)| interfaces.is_empty())
            && !shown.addresses.contains(&record.address)
    });
    compare_rest(left.into_values().chain(only_reserved), pods, &shown, plan);
}

/// Builds the attachment to import for a pod's interface. Returns `None` if the interface belongs
/// to another network, or has no address in its network's subnets.
fn attachment<'a>(
    group: &'a Group,
    pod: &Pod,
    interface: &Interface,
) -> Option<(Attachment, &'a Definition)> {
    let definition = group
        .definitions
        .iter()
        .find(|definition| definition.name == interface.network)?;
    let mut addresses = interface.addresses.clone();
    addresses.retain(|at| definition.contains(*at));
    addresses.first()?;
    let attachment = Attachment {
        space: definition.space.clone(),
        ..Attachment::without_container(pod, &interface.name, addresses)
    };
    Some((attachment, definition))
}

/// If the pool `entry` has a container ID, gives `attachment` that ID and the real network name.
///
/// Berth then knows the interface under the same key as the container runtime does. So a CNI DEL,
/// or a newer sandbox of the pod, releases the addresses immediately.
fn set_sandbox_key(attachment: &mut Attachment, definition: &Definition, entry: &Entry) {
    if !entry.id.is_empty() {
        attachment.network.clone_from(&definition.network);
        attachment.container_id.clone_from(&entry.id);
    }
}

/// Handles the pool entries whose address does not appear in any pod's status. Each such entry is
/// either a leak, or an address of a sandbox that is still being set up.
fn compare_rest<'a>(
    rest: impl Iterator<Item = Recorded<'a>>,
    pods: &Pods,
    shown: &Shown,
    plan: &mut Plan,
) {
    let mut starting: BTreeMap<(&str, &str, &str), Attachment> = BTreeMap::new();
    for Recorded {
        address,
        entry,
        pool,
        definition,
    } in rest
    {
        let Entry { id, podref, ifname } = entry;
        let mut leak = |why: &str| {
            plan.add_finding(
                Kind::Leak,
                Some(address),
                format!(
                    "IPPool {pool} allocates this address to pod {podref}, which {why}; the import ignores this entry, so no action is needed"
                ),
            )
        };
        let Some((pod, _)) = pods.0.get(podref) else {
            leak("is gone");
            continue;
        };
        let mut own = shown
            .interfaces
            .range((podref.as_str(), "")..)
            .take_while(|((path, _), _)| *path == podref);
        if own.any(|((_, name), is_confirmed)| {
            (ifname.is_empty() || *name == ifname)
                && (*is_confirmed || shown.addresses.contains(&address))
        }) {
            leak("has a different address");
            continue;
        }
        let attachment = starting.entry((podref, id, ifname)).or_insert_with(|| {
            let mut attachment = Attachment::without_container(
                pod,
                if ifname.is_empty() { "unknown" } else { ifname },
                vec![address],
            );
            if !ifname.is_empty() {
                set_sandbox_key(&mut attachment, definition, entry);
            }
            Attachment {
                space: definition.space.clone(),
                addresses: Vec::new(),
                ..attachment
            }
        });
        attachment.addresses.push(address);
    }
    for attachment in starting.into_values() {
        let name = attachment.name();
        let address = Some(attachment.addresses[0]);
        // Skip a dual-stack sandbox that has got only one of its two addresses. The import has
        // frozen Whereabouts' pools, so the sandbox cannot get the second address and will never
        // start.
        if attachment.addresses.len() < plan.subnets.len() && !plan.is_impossible {
            plan.add_finding(
                Kind::Leak,
                address,
                format!("Whereabouts allocated this address to {name}, but none of the other IP family, so the pod cannot start with it; \
                         it is not imported, and the pod gets new addresses once its network uses Berth"),
            );
            continue;
        }
        plan.add_finding(
            Kind::Starting,
            address,
            format!(
                "Whereabouts allocated this address to {name}, which does not report it yet; the import assumes that the pod has \
                 it, so no action is needed"
            ),
        );
        plan.attachments.push(attachment);
    }
}

/// Records in `plan` where Whereabouts' reservations disagree with its pools. Returns the reserved
/// addresses that no pool contains.
fn compare_reservations<'a>(
    group: &'a Group,
    records: &'a Records,
    recorded: &[Recorded],
    plan: &mut Plan,
) -> Vec<Recorded<'a>> {
    let spaces: BTreeMap<&str, &Definition> = group
        .definitions
        .iter()
        .map(|definition| (definition.space.as_str(), definition))
        .collect();
    let mut only_reserved = Vec::new();
    for (space, definition) in spaces {
        let mut reserved = records.reservations(space);
        reserved.retain(|at, _| {
            group
                .definitions
                .iter()
                .any(|candidate| candidate.contains(*at))
        });
        let own = recorded
            .iter()
            .filter(|record| record.definition.space == space);
        for record in own.clone() {
            let pool = record.pool;
            let pod = &record.entry.podref;
            let why = match reserved.get(&record.address) {
                Some(other) if other.podref != *pod => {
                    format!(
                        "its OverlappingRangeIPReservation names pod {}",
                        other.podref
                    )
                }
                None if record.definition.has_reservations => {
                    "it has no OverlappingRangeIPReservation".to_owned()
                }
                _ => continue,
            };
            plan.add_finding(
                Kind::Mismatch,
                Some(record.address),
                format!(
                    "IPPool {pool} allocates this address to pod {pod}, but {why}; {PODS_DECIDE}"
                ),
            );
        }
        for record in own {
            reserved.remove(&record.address);
        }
        for (address, entry) in reserved {
            plan.add_finding(
                Kind::Mismatch,
                Some(address),
                format!(
                    "an OverlappingRangeIPReservation holds this address for pod {}, but no IPPool records it; {PODS_DECIDE}",
                    entry.podref
                ),
            );
            only_reserved.push(Recorded {
                address,
                entry,
                pool: "",
                definition,
            });
        }
    }
    only_reserved
}
