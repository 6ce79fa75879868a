//! Computes the index keys under which a revision's events are stored in the history.

use super::holdings::{is_misleading, workload_stems};
use super::reader::Subject;
use super::tags;
use berth_domain::command::CommandKind;
use berth_domain::event::EventGroup;
use berth_domain::id::{
    ClaimName, EniId, Namespace, NodeId, NodeName, Owners, PodName, VSwitchId, VSwitchName,
};
use berth_domain::row::{AddressState, Change, Claim};
use berth_store::history::KEY_BYTES_MAX;

use std::collections::BTreeSet;
use std::net::IpAddr;

const MISLEADING_NAME: &[u8] = b"W";
/// A marker that is added to the index keys of every event. It shows that the event is also indexed
/// by namespace, workload and vSwitch. Releases up to 0.7.0 did not index events that way, and did
/// not write this marker.
pub(super) const TAGGED: &[u8] = b"T";
/// A marker like [`TAGGED`], which shows that the event also has the keys of [`mentions`]. Releases
/// up to 0.9.0 did not write those keys.
pub(super) const HAS_MENTIONS: &[u8] = b"A";
pub(super) const CLOCK_STEP: &[u8] = b"J";

/// A parsed index key of a stored event. A scan that reads every record uses these keys to decide
/// which events to decode. Keys are parsed only as far as that requires.
pub(super) enum Key<'a> {
    Address(IpAddr),
    Pod {
        namespace: &'a str,
        name: &'a str,
    },
    Claim,
    /// A pod's key that was replaced by its hash, because the name was too long.
    Digest,
    /// Marks an event about a pod whose owners cannot be guessed from its name.
    MisleadingName,
    Other,
}

impl<'a> Key<'a> {
    pub(super) fn parse(key: &'a [u8]) -> Self {
        match key {
            [b'a', octets @ ..] => <[u8; 4]>::try_from(octets)
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from))
                .map_or(Self::Other, Self::Address),
            [b'p', b'#', ..] => Self::Digest,
            [b'p', text @ ..] => str::from_utf8(text)
                .ok()
                .and_then(|text| text.split_once('/'))
                .map_or(Self::Other, |(namespace, name)| Self::Pod {
                    namespace,
                    name,
                }),
            [b'c', ..] => Self::Claim,
            MISLEADING_NAME => Self::MisleadingName,
            _ => Self::Other,
        }
    }
}

/// Returns all index keys of an event group, such as those of its addresses, pods, nodes, claims
/// and vSwitches.
pub(super) fn keys(group: &EventGroup) -> Vec<Vec<u8>> {
    let mut keys = tags::of_group(group);
    keys.push(TAGGED.to_vec());
    keys.push(HAS_MENTIONS.to_vec());
    keys.extend(mentions(group).into_iter().map(mention));
    if is_clock_step(group) {
        keys.push(CLOCK_STEP.to_vec());
    }
    for change in &group.changes {
        // Do not index the cleanup of a free address's row. The address stays free, so its history
        // should not show this event.
        if let Change::Address { after: None, .. } = change
            && group.cause == CommandKind::Forget
        {
            continue;
        }
        add_tags(change, &mut keys);
        match change {
            Change::Address {
                address: at,
                before,
                after,
                ..
            } => {
                keys.push(address(*at));
                keys.extend(before.iter().chain(after).filter_map(eni_of).map(eni));
                keys.extend(
                    [before, after]
                        .into_iter()
                        .flatten()
                        .filter_map(AddressState::node)
                        .map(node),
                );
            }
            Change::Allocation { before, after, .. } => {
                for row in [before, after].into_iter().flatten() {
                    keys.push(pod(&row.pod.namespace, &row.pod.name));
                    keys.push(node(row.node));
                    keys.extend(row.eni.as_ref().map(eni));
                    if let Some(owners) = &row.owners
                        && is_misleading(row.pod.name.as_str(), owners)
                    {
                        keys.push(MISLEADING_NAME.to_vec());
                    }
                }
            }
            Change::Claim { before, after, .. } => {
                keys.extend(
                    [before, after]
                        .into_iter()
                        .flatten()
                        .flat_map(|row| claim_keys(row)),
                );
            }
            Change::PortBlocks(change) => keys.push(claim(&change.name)),
            Change::Node { id, before, after } => {
                let [old, new] =
                    [before, after].map(|row| Some(&row.as_ref()?.endpoint.as_ref()?.addresses));
                if old != new || after.is_none() {
                    keys.push(node_addresses());
                }
                keys.push(node(*id));
                keys.extend(
                    [before, after]
                        .into_iter()
                        .flatten()
                        .map(|row| node_name(&row.name)),
                );
            }
            Change::VSwitch { before, after, .. } => {
                keys.push(vswitches());
                keys.extend(
                    [before, after]
                        .into_iter()
                        .flatten()
                        .map(|row| vswitch(&row.name)),
                );
            }
            Change::Session { node: id, .. } | Change::OwedReport { node: id, .. } => {
                keys.push(node(*id));
            }
            Change::Eni { before, after, .. } => {
                for row in [before, after].into_iter().flatten() {
                    keys.push(node(row.node));
                    keys.extend(row.id.as_ref().map(eni));
                }
            }
            Change::Job { before, after, .. } => {
                let rows = [before, after].into_iter().flatten();
                keys.extend(rows.map(|row| node(row.node)));
            }
            Change::Stray {
                node: id,
                before,
                after,
                ..
            } => {
                keys.push(node(*id));
                for row in [before, after].into_iter().flatten() {
                    keys.push(pod(&row.pod.namespace, &row.pod.name));
                    keys.extend(row.addresses.iter().map(|at| address(*at)));
                }
            }
            Change::Tombstone { .. }
            | Change::Request { .. }
            | Change::Identity { .. }
            | Change::BgpPeer { .. }
            | Change::Acknowledgement { .. }
            | Change::Earmark { .. }
            | Change::Reporter { .. }
            | Change::Quota { .. }
            | Change::Member { .. }
            | Change::Cluster { .. }
            | Change::NodePool { .. }
            | Change::PodNetworking { .. }
            | Change::ClaimTemplate { .. }
            | Change::Recovery { .. } => {}
        }
    }
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// Returns the addresses whose claim or pod an event changes, although their state stays the same.
/// For example, the deletion of a running pod's IPClaim changes only the claim's row.
pub(super) fn mentions(group: &EventGroup) -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    for change in &group.changes {
        match change {
            Change::Claim { before, after, .. } => {
                for row in before.iter().chain(after) {
                    addresses.extend(&row.addresses);
                    addresses.extend(row.next.iter().flat_map(|next| &next.addresses));
                }
            }
            // The target of a live migration shares an address without changing its state.
            Change::Allocation { before, after, .. } if before.is_none() || after.is_none() => {
                addresses.extend(before.iter().chain(after).flat_map(|row| &row.addresses));
            }
            Change::Earmark { address, .. } if group.cause != CommandKind::Forget => {
                addresses.push(*address)
            }
            _ => {}
        }
    }
    if !addresses.is_empty() {
        let changed = BTreeSet::from_iter(group.changes.iter().filter_map(|change| match change {
            Change::Address { address, .. } => Some(*address),
            _ => None,
        }));
        addresses.retain(|address| !changed.contains(address));
    }
    addresses
}

/// Returns the index key of the events that mention an address (see [`mentions`]). It differs from
/// the address's own key, because the lookups of holders want only changes of state.
pub(super) fn mention(at: IpAddr) -> Vec<u8> {
    [HAS_MENTIONS, &address(at.to_canonical())].concat()
}

pub(super) fn is_clock_step(group: &EventGroup) -> bool {
    group.cause == CommandKind::NoteClockStep
}

/// Adds the index keys for the vSwitch, the namespace and the workload that a change concerns.
fn add_tags(change: &Change, keys: &mut Vec<Vec<u8>>) {
    keys.extend(vswitch_of(change).map(vswitch_id));
    let mut add = |pod_namespace: &Namespace, pod: &str, owners: Option<&Owners>| {
        keys.push(namespace(pod_namespace.as_str()));
        keys.extend(workload_stems(pod, owners).map(workload));
    };
    match change {
        Change::Allocation { before, after, .. } => {
            for row in before.iter().chain(after) {
                add(
                    &row.pod.namespace,
                    row.pod.name.as_str(),
                    row.owners.as_ref(),
                );
            }
        }
        Change::Claim { before, after, .. } => {
            for row in before.iter().chain(after) {
                let pod = row.name.pod().map_or("", PodName::as_str);
                add(&row.name.namespace, pod, row.owners());
            }
        }
        Change::Stray { before, after, .. } => {
            for row in before.iter().chain(after) {
                add(&row.pod.namespace, "", None);
            }
        }
        Change::PortBlocks(change) => add(&change.name.namespace, "", None),
        Change::ClaimTemplate { name, .. } => add(&name.namespace, "", None),
        _ => {}
    }
}

/// Returns the vSwitch that the changed row belongs to, or `None` if that kind of row has no
/// vSwitch.
pub fn vswitch_of(change: &Change) -> Option<VSwitchId> {
    Some(match change {
        Change::Address { vswitch: id, .. } | Change::VSwitch { id, .. } => *id,
        Change::Allocation { before, after, .. } => after.as_ref().or(before.as_ref())?.vswitch,
        Change::Claim { before, after, .. } => after.as_ref().or(before.as_ref())?.vswitch,
        Change::ClaimTemplate { before, after, .. } => after.as_ref().or(before.as_ref())?.vswitch,
        Change::Eni { before, after, .. } => after.as_ref().or(before.as_ref())?.vswitch,
        Change::PortBlocks(change) => change.vswitch,
        _ => return None,
    })
}

pub(super) fn namespace(name: &str) -> Vec<u8> {
    text_key(b's', &[&name.to_ascii_lowercase()])
}

pub(super) fn workload(name: &str) -> Vec<u8> {
    text_key(b'w', &[&name.to_ascii_lowercase()])
}

pub(super) fn vswitch_id(id: VSwitchId) -> Vec<u8> {
    [&b"i"[..], &id.0.to_be_bytes()].concat()
}

/// Returns the index key of a subject, or `None` if the subject does not map to a single key.
pub(super) fn subject_key(subject: &Subject) -> Option<Vec<u8>> {
    match subject {
        Subject::All
        | Subject::Node(..)
        | Subject::AddressAndReservation(_)
        | Subject::Tagged(_) => None,
        Subject::NodeId(id) => Some(node(*id)),
        Subject::Address(at) => Some(address(*at)),
        Subject::Pod { namespace, name } => Some(pod(namespace, name)),
        Subject::Claim(name) => Some(claim(name)),
        Subject::VSwitch(name) => Some(vswitch(name)),
        Subject::Eni(id) => Some(eni(id)),
    }
}

/// Returns the index key of a node id. Allocations and addresses refer to their node by id, not by
/// name.
pub(super) fn node(id: NodeId) -> Vec<u8> {
    [&b"n"[..], &id.0.to_be_bytes()].concat()
}

/// Returns the index key of a node name. Changes to a node's own row are indexed by both its name
/// and its id. Those events can therefore be used to find out which ids a name has had.
pub(super) fn node_name(name: &NodeName) -> Vec<u8> {
    text_key(b'N', &[name.as_str()])
}

fn claim_keys(row: &Claim) -> impl Iterator<Item = Vec<u8>> {
    let own = row.name.pod().map(|name| pod(&row.name.namespace, name));
    std::iter::once(claim(&row.name)).chain(own)
}

fn eni_of(state: &AddressState) -> Option<&EniId> {
    match state {
        AddressState::Idle { eni, .. }
        | AddressState::Lent { eni, .. }
        | AddressState::Cooling { eni, .. } => eni.as_ref(),
        AddressState::Held { on, .. } => on.as_ref().map(|on| &on.eni),
        _ => None,
    }
}

fn eni(id: &EniId) -> Vec<u8> {
    text_key(b'e', &[id.as_str()])
}

fn address(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(four) => [&b"a"[..], &four.octets()].concat(),
        IpAddr::V6(six) => [&b"a"[..], &six.octets()].concat(),
    }
}

pub(super) fn pod(namespace: &Namespace, name: &PodName) -> Vec<u8> {
    text_key(b'p', &[namespace.as_str(), name.as_str()])
}

pub(super) fn claim(name: &ClaimName) -> Vec<u8> {
    text_key(
        b'c',
        &[
            name.cluster.as_str(),
            name.namespace.as_str(),
            &name.identity.to_string(),
        ],
    )
}

/// Returns the index key shared by all changes to vSwitch rows. It is used to read those
/// changes into memory.
pub(super) fn vswitches() -> Vec<u8> {
    b"V".to_vec()
}

/// Returns the index key of the events that change a node's own addresses or remove the node.
/// Releases up to 0.4.0 did not write this key.
pub(super) fn node_addresses() -> Vec<u8> {
    b"E".to_vec()
}

fn vswitch(name: &VSwitchName) -> Vec<u8> {
    text_key(b'v', &[name.as_str()])
}

/// Builds an index key from a kind byte and some names. The names are joined by slashes, which is
/// unambiguous because no name contains one. If the key would exceed `KEY_BYTES_MAX`, its hash is
/// used instead.
fn text_key(kind: u8, parts: &[&str]) -> Vec<u8> {
    let mut key = Vec::with_capacity(parts.iter().map(|part| 1 + part.len()).sum());
    for part in parts {
        key.push(if key.is_empty() { kind } else { b'/' });
        key.extend_from_slice(part.as_bytes());
    }
    if key.len() > KEY_BYTES_MAX {
        let digest = blake3::hash(&key);
        key.truncate(1);
        key.push(b'#');
        key.extend(digest.as_bytes());
    }
    key
}
