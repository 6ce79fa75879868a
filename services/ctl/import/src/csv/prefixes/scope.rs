//! Tells whether two prefixes belong to the same network, so that one can be the other's parent.

use std::collections::HashMap;

use berth_address::AddressRange;
use berth_proto::v1;

use super::{Entry, Rows, existing_spans, spans};
use crate::csv::columns::comparable;

/// The zone, VRF, VPC and Infoblox network view that a prefix belongs to. Each is `None` if it is
/// not specified.
pub(super) struct Scope([Option<String>; 4]);

impl Scope {
    fn new(zone: &str, tags: &HashMap<String, String>) -> Self {
        let tag = |keys: &[&str]| {
            let found = tags
                .iter()
                .filter(|(key, _)| keys.contains(&comparable(key).as_str()));
            found.map(|(_, value)| value.to_lowercase()).min()
        };
        // Treat the zone "default" as unspecified, because it spans all zones.
        let zone = (!["", "default"].contains(&zone)).then(|| zone.to_lowercase());
        Self([
            zone,
            tag(&["vrf"]),
            tag(&["vpc", "vpcid"]),
            tag(&["networkview"]),
        ])
    }

    pub fn from_entry(entry: &Entry) -> Self {
        let zone = entry
            .settings()
            .map_or("", |settings| settings.zone.as_str());
        match entry {
            Entry::Subnet { request, .. } => Self::new(zone, &request.tags),
            _ => Self::new(zone, &HashMap::new()),
        }
    }

    pub fn agrees(&self, other: &Self) -> bool {
        self.0
            .iter()
            .zip(&other.0)
            .all(|(own, other)| own.is_none() || other.is_none() || own == other)
    }
}

pub(super) fn scopes(rows: &Rows, subnets: &[v1::VSwitch]) -> HashMap<AddressRange, Scope> {
    let mut scopes = HashMap::new();
    for subnet in subnets {
        scopes.extend(
            existing_spans(subnet).map(|prefix| (prefix, Scope::new(&subnet.zone, &subnet.tags))),
        );
    }
    for entry in rows.iter().filter_map(|(_, entry)| entry.as_ref()) {
        let prefixes = entry.settings().into_iter().flat_map(spans);
        scopes.extend(prefixes.map(|prefix| (prefix, Scope::from_entry(entry))));
    }
    scopes
}
