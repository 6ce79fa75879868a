//! Warns if an imported row gives a zone, gateway or other setting that differs from what its
//! subnet has.
//!
//! These are warnings rather than errors. Earlier releases ignored such columns, and files that
//! worked then must still import.

use std::collections::{BTreeMap, HashMap};

use berth_address::{parse, without};
use berth_proto::v1;

use super::entry::Entry;
use super::prefixes::{Rows, existing_spans, span, spans};
use crate::report::csv::Row;

/// Lets existing subnets keep their settings if an AWS export disagrees with them.
///
/// A subnet row from AWS brings a zone and AWS's reserved addresses. If these differ from the
/// existing subnet, we drop them from the row. Returns a warning for each such row.
pub(super) fn keep_existing(rows: &mut Rows, existing: &[v1::VSwitch]) -> Vec<String> {
    let by_prefix: HashMap<_, _> = existing
        .iter()
        .flat_map(|subnet| existing_spans(subnet).map(move |prefix| (prefix, subnet)))
        .collect();
    let mut warnings = Vec::new();
    for (row, entry) in rows {
        if let Some(Entry::Subnet {
            request,
            without_aws: Some(plain),
        }) = entry
            && let (Some(full), Some(rest)) = (&request.settings, &plain.settings)
            && let Some(old) = spans(rest).iter().find_map(|prefix| by_prefix.get(prefix))
            && let Some(difference) = aws_difference(full, rest, old)
        {
            warnings.push(format!(
                "{} row {}: the existing subnet {} keeps its settings: {difference}",
                row.file, row.row, old.name
            ));
            request.clone_from(plain);
        }
    }
    warnings
}

fn aws_difference(
    full: &v1::CreateVSwitchRequest,
    plain: &v1::CreateVSwitchRequest,
    old: &v1::VSwitch,
) -> Option<String> {
    let ranges = |texts: &[String]| {
        let parsed = texts.iter().filter_map(|text| parse::ranges(text).ok());
        berth_address::merge(parsed.flatten().collect::<Vec<_>>())
    };
    let kept = without(ranges(&full.exclusions), &ranges(&plain.exclusions));
    let missing = without(kept, &ranges(&old.exclusions));
    let mut parts = Vec::new();
    if plain.zone.is_empty() && !full.zone.is_empty() && full.zone != old.zone {
        parts.push(format!(
            "its zone is {}, not {} (to move it, delete it and import it again)",
            old.zone, full.zone
        ));
    }
    parts.extend(missing.iter().map(|range| {
        format!(
            "it does not exclude {range}, which AWS keeps (exclude that with `berthctl subnet set`)"
        )
    }));
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// The subnet settings that rows of single addresses give. Maps each combination of CIDR, gateway
/// and zone to the first row that contains it.
#[derive(Default)]
pub(super) struct ImpliedValues(BTreeMap<[String; 3], String>);

impl ImpliedValues {
    /// Records the CIDR, gateway and zone that an address row states. Returns the approximate
    /// memory used for that, which is 0 if they were already recorded.
    pub fn add(&mut self, row: &Row, settings: &v1::CreateVSwitchRequest) -> usize {
        let key = if settings.ipv4_cidr.is_empty() {
            [&settings.ipv6_cidr, &settings.ipv6_gateway, &settings.zone]
        } else {
            [&settings.ipv4_cidr, &settings.ipv4_gateway, &settings.zone]
        };
        let mut bytes = 0;
        self.0.entry(key.map(String::clone)).or_insert_with(|| {
            bytes = size_of::<Row>()
                + row.file.len()
                + key.iter().map(|text| text.len()).sum::<usize>();
            format!("{} row {}", row.file, row.row)
        });
        bytes
    }

    /// Returns a warning for each address row whose gateway or zone differs from what its subnet
    /// will have after the import.
    pub fn warnings(&self, rows: &Rows, existing: &[v1::VSwitch]) -> Vec<String> {
        let new = rows
            .iter()
            .filter_map(|(_, entry)| entry.as_ref()?.settings())
            .flat_map(|settings| {
                [
                    [&settings.ipv4_cidr, &settings.ipv4_gateway, &settings.zone],
                    [&settings.ipv6_cidr, &settings.ipv6_gateway, &settings.zone],
                ]
            });
        let old = existing.iter().flat_map(|existing_subnet| {
            [
                [
                    &existing_subnet.ipv4_cidr,
                    &existing_subnet.ipv4_gateway,
                    &existing_subnet.zone,
                ],
                [
                    &existing_subnet.ipv6_cidr,
                    &existing_subnet.ipv6_gateway,
                    &existing_subnet.zone,
                ],
            ]
        });
        // Insert the existing subnets last, so that their settings override those of an imported
        // row for the same subnet.
        let mut subnets = BTreeMap::new();
        subnets.extend(new.chain(old).filter_map(|values| {
            span(values[0]).map(|prefix| (prefix.first, (prefix.last, values)))
        }));
        let mut warnings = Vec::new();
        for ([cidr, gateway, zone], row) in &self.0 {
            let around = span(cidr).and_then(|prefix| {
                let (_, (last, values)) = subnets.range(..=prefix.first).next_back()?;
                (prefix.last <= *last).then_some(*values)
            });
            let Some([subnet, own_gateway, own_zone]) = around else {
                continue;
            };
            if !gateway.is_empty()
                && parse::address(gateway).ok() != parse::address(own_gateway).ok()
            {
                let own = if own_gateway.is_empty() {
                    "none"
                } else {
                    own_gateway.as_str()
                };
                warnings.push(format!("{row}: gateway {gateway} is not imported, because subnet {subnet} has {own}; correct the row, or keep pods off that address with `berthctl reservation set`"));
            }
            if !zone.is_empty() && zone != own_zone {
                let own = if own_zone.is_empty() {
                    "the zone of --zone"
                } else {
                    own_zone.as_str()
                };
                warnings.push(format!("{row}: zone {zone} is not imported, because subnet {subnet} is in {own}; give the row and its subnet the same zone"));
            }
        }
        warnings
    }
}
