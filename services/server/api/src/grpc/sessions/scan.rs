//! Decodes the list of addresses that an agent has found on its node, which is sent with a session
//! renewal. Invalid entries never make the renewal fail.

use berth_domain::address::parse;
use berth_proto::v1::{AddressScan, SeenAddress, SeenAddressKind};
use berthd_facts::audit::{Kind, Sighting};
use berthd_leader::auditor::Scan;

/// The length at which the description of an address's user is truncated.
const USER_BYTES_MAX: usize = 160;
/// The length at which the reason for an incomplete scan is truncated.
const REASON_BYTES_MAX: usize = 500;

pub(super) fn decode(scan: AddressScan) -> Scan {
    Scan {
        sightings: scan.addresses.into_iter().filter_map(sighting).collect(),
        incomplete: printable(scan.incomplete, REASON_BYTES_MAX),
        is_urgent: scan.is_urgent,
    }
}

fn sighting(seen: SeenAddress) -> Option<Sighting> {
    Some(Sighting {
        address: parse::address(&seen.address).ok()?,
        sandbox: seen.sandbox,
        kind: match seen.kind() {
            SeenAddressKind::Unspecified => Kind::Foreign,
            SeenAddressKind::Assigned => Kind::Assigned,
            SeenAddressKind::Released => Kind::Released,
            SeenAddressKind::Silent => Kind::Silent,
            SeenAddressKind::Host => Kind::Host,
        },
        user: printable(seen.user, USER_BYTES_MAX),
    })
}

/// Truncates a text from a node and removes its control characters, because it will be shown on
/// terminals and in events.
fn printable(mut text: String, bytes_max: usize) -> String {
    text.truncate(text.floor_char_boundary(bytes_max));
    text.retain(|character| !character.is_control());
    text
}
