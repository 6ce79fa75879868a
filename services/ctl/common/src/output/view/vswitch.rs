//! Displays a vSwitch with its settings and the number of its addresses in each state.

use berth_proto::json::family_name;
use berth_proto::v1;

use super::state::named_counts;
use super::{Item, yes_or_no};
use crate::output::table;

/// The address states that are summed up in the list's OTHER column.
const OTHER: [&str; 5] = [
    "reserved",
    "releasing",
    "disputed",
    "quarantined",
    "foreign",
];

/// Formats a table of address counts, with one row per state and one column per address family.
fn states(counts: &[v1::StateCounts]) -> String {
    let families = counts.iter().map(|counts| family_name(counts.family));
    let header: Vec<&str> = ["STATE"].into_iter().chain(families).collect();
    let row = |name: &str, count: &dyn Fn(&v1::StateCounts) -> String| {
        let counts = counts.iter().map(count);
        std::iter::once(name.to_owned()).chain(counts).collect()
    };
    let names = named_counts(&counts[0]);
    let states = names.iter().enumerate().map(|(at, (name, _))| {
        row(name, &|family_counts| {
            named_counts(family_counts)[at].1.to_owned()
        })
    });
    let sum = row("= size", &|family_counts| family_counts.size.clone());
    table::columns(&header, states.chain([sum]))
}

/// Formats a vSwitch's reservations. Only the first few are listed, because there may be thousands.
fn reservations(row: &v1::VSwitch) -> String {
    /// The maximum number of reservations to list.
    const NAMED_MAX: usize = 10;
    let named: Vec<String> = row
        .reservations
        .iter()
        .take(NAMED_MAX)
        .map(|reservation| format!("{} ({})", reservation.range, reservation.owner))
        .collect();
    match row.reservations.len() - named.len() {
        0 => named.join(", "),
        more => format!(
            "{} and {more} more; see `berthctl reservation list --filter vswitch={}`",
            named.join(", "),
            row.name
        ),
    }
}

/// Describes whether the vSwitch's pods are masqueraded. Returns an empty string if it has no
/// settings for outside traffic.
fn masquerade(row: &v1::VSwitch) -> String {
    let Some(outside) = &row.outside else {
        return String::new();
    };
    match (outside.masquerade, outside.announce.as_str()) {
        (Some(masquerade), _) => yes_or_no(masquerade),
        (None, "" | "none") => "as the conflist's ipMasq says".into(),
        (None, _) => "no, because it is announced".into(),
    }
}

impl Item for v1::VSwitch {
    const HEADER: &'static [&'static str] = &[
        "NAME",
        "ZONE",
        "CIDR",
        "GATEWAY",
        "SIZE",
        "FREE",
        "IDLE",
        "BOUND",
        "COOLING",
        "HELD",
        "EXCLUDED",
        "OTHER",
        "AVAILABLE",
    ];
    const NONE: &'static str = "no vSwitches (subnets) yet; create one with `berthctl vswitch create NAME --zone ZONE --cidr CIDR`";

    fn rows(&self) -> Vec<Vec<String>> {
        let row = |counts: &v1::StateCounts| {
            let (cidr, gateway) = match counts.family() {
                v1::AddressFamily::Ipv6 => (&self.ipv6_cidr, &self.ipv6_gateway),
                _ => (&self.ipv4_cidr, &self.ipv4_gateway),
            };
            let other = named_counts(counts)
                .into_iter()
                .filter(|(name, _)| OTHER.contains(name))
                .filter_map(|(_, count)| count.parse::<u128>().ok());
            vec![
                self.name.clone(),
                self.zone.clone(),
                cidr.clone(),
                gateway.clone(),
                counts.size.clone(),
                counts.free.clone(),
                counts.idle.clone(),
                counts.bound.clone(),
                counts.cooling.clone(),
                counts.held.clone(),
                counts.excluded.clone(),
                other.sum::<u128>().to_string(),
                self.available.clone(),
            ]
        };
        self.counts.iter().map(row).collect()
    }

    fn in_full(&self) -> String {
        let strangers = self
            .strangers
            .iter()
            .map(|stranger| format!("{} ({})", stranger.address, stranger.host));
        let mut tags: Vec<_> = self
            .tags
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        tags.sort();
        let outside = self.outside.clone().unwrap_or_default();
        let mut fields = vec![
            ("name", self.name.clone()),
            ("description", self.description.clone()),
            ("zone", self.zone.clone()),
            ("network", self.network_kind.clone()),
            ("cloud ID", self.cloud_id.clone()),
            ("IPv4", self.ipv4_cidr.clone()),
            ("IPv4 gateway", self.ipv4_gateway.clone()),
            ("IPv6", self.ipv6_cidr.clone()),
            ("IPv6 gateway", self.ipv6_gateway.clone()),
            ("excluded", self.exclusions.join(", ")),
            ("reservations", reservations(self)),
            ("available to pods", self.available.clone()),
            ("tags", tags.join(", ")),
            ("cooling", format!("{}s", self.cooling_ms as f64 / 1000.0)),
            ("fencing", self.fencing.clone()),
            ("masquerade", masquerade(self)),
            ("masquerade exempt", outside.masquerade_exempt.join(", ")),
            ("announce", outside.announce),
            ("interface", outside.interface),
            ("routers", outside.routers.join(", ")),
            (
                "used outside Berth",
                strangers.collect::<Vec<_>>().join(", "),
            ),
            ("revision", self.revision.to_string()),
        ];
        if !self.namespaces.is_empty() {
            fields.insert(2, ("only for namespaces", self.namespaces.join(", ")));
        }
        if self.auto_assign == Some(false) {
            fields.insert(
                2,
                (
                    "auto-assign",
                    "false: only pods that name it get its addresses".to_owned(),
                ),
            );
        }
        fields.extend(
            self.warnings
                .iter()
                .map(|warning| ("warning", warning.clone())),
        );
        let fields = table::fields(&fields);
        if self.counts.is_empty() {
            fields
        } else {
            format!("{fields}\n\n{}", states(&self.counts))
        }
    }
}
