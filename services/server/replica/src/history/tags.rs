//! Computes tags, which are keys in the history's index. Tags let a query find events by caller,
//! command, cluster, pod name or address range. Releases up to 0.8.0 did not write tags.
//!
//! A lookup by tags returns every matching event, but can return other events too. The results must
//! therefore still be filtered.

use super::vswitch_log::reserved_only_in;
use berth_conventions::change_reason;
use berth_domain::address::{AddressRange, number};
use berth_domain::command::CommandKind;
use berth_domain::event::EventGroup;
use berth_domain::row::Change;
use berth_store::history::KEY_BYTES_MAX;
use std::net::IpAddr;

/// An index key that marks an event as tagged. Every tag also starts with this byte.
pub(super) const MARKER: &[u8] = b"U";
/// The maximum number of index keys (tags) used to search for one range of addresses. Each key
/// needs a separate lookup.
const RANGE_TAGS_MAX: u128 = 16;
/// The maximum number of index keys (tags) used to search for a whole list of address ranges.
const LIST_TAGS_MAX: usize = 64;

pub(super) fn is_tag(key: &[u8]) -> bool {
    key.starts_with(MARKER)
}

/// Returns the tags under which an event group is indexed. The list may contain duplicates.
pub(super) fn of_group(group: &EventGroup) -> Vec<Vec<u8>> {
    let mut tags = vec![MARKER.to_vec(), cause(group.cause)];
    tags.extend(caller_names(group).map(caller));
    for change in &group.changes {
        match change {
            Change::Address { address, .. } => tags.extend(blocks_of(*address, *address)),
            Change::Allocation { before, after, .. } => {
                for row in before.iter().chain(after) {
                    tags.push(cluster(row.key.cluster.as_str()));
                    tags.push(pod_name(row.pod.name.as_str()));
                    tags.extend(pod_prefix(row.pod.name.as_str()));
                    tags.extend(row.addresses.iter().flat_map(|at| blocks_of(*at, *at)));
                }
            }
            Change::Claim { before, after, .. } => {
                for row in before.iter().chain(after) {
                    tags.push(cluster(row.name.cluster.as_str()));
                    tags.extend(row.name.pod().map(|pod| pod_name(pod.as_str())));
                    tags.extend(row.name.pod().and_then(|pod| pod_prefix(pod.as_str())));
                    tags.extend(row.addresses.iter().flat_map(|at| blocks_of(*at, *at)));
                }
            }
            Change::VSwitch { before, after, .. } => {
                let removed = reserved_only_in(before.as_deref(), after.as_deref());
                let added = reserved_only_in(after.as_deref(), before.as_deref());
                let ranges = removed.iter().chain(&added).map(|row| row.range);
                tags.extend(ranges.flat_map(|range| blocks_of(range.first, range.last)));
            }
            _ => {}
        }
    }
    tags
}

/// Returns the names by which a query can search for the caller that caused an event. These are the
/// caller's role and the caller's name. If the event has berthctl's default reason, "berthctl by
/// USER", then USER is returned too. Without TLS, every caller is named "local", so only USER
/// identifies the person.
pub fn caller_names(group: &EventGroup) -> impl Iterator<Item = &str> {
    let user = change_reason::user_of(group.reason.as_str());
    group.principal.as_str().splitn(2, '/').chain(user)
}

/// Returns the tags to look up for a caller that is given as a role, a name, or `role/name`.
pub fn for_caller(text: &str) -> Vec<Vec<u8>> {
    let name = text.split_once('/').map(|(_, name)| name);
    name.into_iter().chain([text]).map(caller).collect()
}

/// Returns the tags to look up for the commands whose names pass `is_wanted`.
pub fn for_causes(is_wanted: impl Fn(&str) -> bool) -> Vec<Vec<u8>> {
    let kinds = CommandKind::ALL.iter().copied();
    let wanted = kinds.filter(|kind| is_wanted(kind.as_str()));
    wanted.map(cause).collect()
}

/// Returns the tags to look up for these addresses, or `None` if that needs too many lookups.
pub fn for_ranges(ranges: &[AddressRange]) -> Option<Vec<Vec<u8>>> {
    let mut tags = vec![several_blocks()];
    for range in ranges {
        let first = number(range.first);
        let last = number(range.last);
        let needs_few_tags = |bits: &u8| (last >> bits) - (first >> bits) < RANGE_TAGS_MAX;
        let bits = block_bits(range.first).into_iter().find(needs_few_tags)?;
        tags.extend((first >> bits..=last >> bits).map(|prefix| block(bits, prefix)));
    }
    tags.sort_unstable();
    tags.dedup();
    (tags.len() <= LIST_TAGS_MAX).then_some(tags)
}

/// Returns the tag of the pods and claims that have this name, in any namespace.
pub fn pod_name(name: &str) -> Vec<u8> {
    tag(b'p', name.as_bytes())
}

/// Returns the tag for the first word of a pod's name, such as `web` in `web-0`. Returns `None` if
/// `text` has no hyphen.
pub fn pod_prefix(text: &str) -> Option<Vec<u8>> {
    let (first_word, _) = text.split_once('-')?;
    Some(tag(b'f', first_word.as_bytes()))
}

/// Returns the tag of a Kubernetes cluster's pods and claims.
pub fn cluster(name: &str) -> Vec<u8> {
    tag(b'k', name.as_bytes())
}

fn cause(kind: CommandKind) -> Vec<u8> {
    tag(b'c', kind.as_str().as_bytes())
}

fn caller(name: &str) -> Vec<u8> {
    tag(b'b', name.as_bytes())
}

/// Each address is indexed under a small and a large CIDR block. Returns the number of host bits of
/// each block. The blocks are a /24 and a /16 in IPv4, and a /120 and a /64 in IPv6.
fn block_bits(address: IpAddr) -> [u8; 2] {
    if address.to_canonical().is_ipv4() {
        [8, 16]
    } else {
        [8, 64]
    }
}

/// Returns two tags for the address range from `first` to `last`. One stands for the small CIDR
/// block that contains the range, and one for the large block (see `block_bits`). If the range does
/// not fit into one block of a size, that tag is `several_blocks()` instead.
fn blocks_of(first: IpAddr, last: IpAddr) -> [Vec<u8>; 2] {
    block_bits(first).map(|bits| {
        let prefix = number(first) >> bits;
        if prefix == number(last) >> bits {
            block(bits, prefix)
        } else {
            several_blocks()
        }
    })
}

fn block(host_bits: u8, prefix: u128) -> Vec<u8> {
    let unused_bytes = prefix.leading_zeros() as usize / 8;
    [
        MARKER,
        b"a",
        &[host_bits],
        &prefix.to_be_bytes()[unused_bytes..],
    ]
    .concat()
}

/// Returns the index key for reserved ranges that span more than one of the indexed CIDR blocks.
/// Every search by address range includes this key, so that such reservations are not overlooked.
fn several_blocks() -> Vec<u8> {
    tag(b'a', &[])
}

/// Builds a tag from a kind byte and a name, ignoring letter case. A very long name is truncated,
/// which only makes a lookup return more events.
fn tag(kind: u8, name: &[u8]) -> Vec<u8> {
    let mut tag = [MARKER, &[kind], name].concat();
    tag.truncate(KEY_BYTES_MAX);
    tag[MARKER.len()..].make_ascii_lowercase();
    tag
}
