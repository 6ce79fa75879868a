//! Converts one row of an imported file to a subnet, a reservation or a claim.

mod cells;
mod claim;
mod date;
mod egress;
pub(super) mod implied;
mod ranges;
mod reservation;
mod status;
mod subnet;

use std::collections::BTreeSet;

use berth_address::AddressRange;
use berth_proto::v1;
use prost::Message;

use super::columns::{Column, Heading, normalized_header};
use super::infoblox::Object;
use super::prefixes::spans;
use super::sheet::is_address;
use super::titles::Titles;
use super::unread::{Sightings, UnreadColumn};
use super::values::is_blank;
use crate::report::csv::ObjectKind;
use cells::Cells;
use claim::claim;
use implied::Origin;
use reservation::reservations;
use subnet::{label, subnet};

/// An object that a row of an imported file describes.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Entry {
    Subnet {
        request: Box<v1::ImportSubnetRequest>,
        /// For a row from an AWS export, the same request without the settings that are specific to
        /// AWS. It is used instead of `request` if those settings conflict with an existing subnet.
        without_aws: Option<Box<v1::ImportSubnetRequest>>,
    },
    /// A subnet that has no row of its own. It is inferred from an address row, or from a title
    /// above the table.
    Implied(Box<v1::CreateVSwitchRequest>, Origin),
    Reservation(Reservation),
    Claim {
        request: v1::ImportClaimRequest,
        /// A note for the report, which is shown only if the claim does not exist yet.
        note_if_new: Option<String>,
    },
    Skipped {
        kind: ObjectKind,
        name: String,
        cause: String,
        /// The subnet's CIDRs if the skipped row describes a subnet, and otherwise empty.
        prefixes: Vec<AddressRange>,
        /// True if the row says that pods must not get any address of these prefixes.
        is_withheld: bool,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Reservation {
    pub request: v1::ImportReservationRequest,
    pub range: AddressRange,
    /// True if the row's owner must be the only owner of the address. That is the case if the row
    /// names an owner, and has no tag such as a role, VRF or section. Such a tag could explain why
    /// another row has the same address.
    pub is_exclusive: bool,
    pub is_dns_record: bool,
    /// True if the row's mask is that of a loopback address or a point-to-point link.
    pub is_link: bool,
    /// True if the row has a single address, and nothing in its other cells shows that the address
    /// is used: no status, no end date, and no text in an unrecognized column. The owner and the
    /// comment are checked separately.
    pub is_bare: bool,
    /// True if the row comes from an export that lists only addresses that are in use.
    pub is_exported_as_used: bool,
}

/// The program that exported a file, for programs whose exports need special handling.
#[derive(Clone, Copy, PartialEq)]
enum Source {
    Berth,
    Aws,
    Infoblox(Object),
    PhpIpam,
    Other,
}

/// Parses the rows below one header. The cost of parsing a row does not grow with the size of the
/// header.
pub(super) struct Reader {
    header: Vec<Heading>,
    cluster: String,
    source: Source,
    is_claim_export: bool,
    /// The indexes of the columns that contained a value which was not imported.
    unused: BTreeSet<usize>,
    unread: Sightings,
}

impl Reader {
    pub fn new(header: Vec<Heading>, object: Option<Object>, cluster: &str) -> Self {
        let has = |column| header.iter().any(|heading| heading.column == column);
        let names = |name: &str| {
            header
                .iter()
                .any(|heading| normalized_header(&heading.text) == name)
        };
        let source = match object {
            Some(object) => Source::Infoblox(object),
            None if has(Column::Name) && names("revision") => Source::Berth,
            None if names("availabilityzone") => Source::Aws,
            None if names("ipaddress")
                && (names("tag") || names("ipstate") || names("section")) =>
            {
                Source::PhpIpam
            }
            None => Source::Other,
        };
        Self {
            is_claim_export: source == Source::Berth && has(Column::Policy),
            header,
            cluster: cluster.to_owned(),
            source,
            unused: BTreeSet::new(),
            unread: Sightings::default(),
        }
    }

    /// Corrects the fields of the columns by the values in the `sample` rows.
    pub fn inspect(&mut self, sample: &[Vec<String>], titles: &Titles) {
        let has_mapped_address = self
            .header
            .iter()
            .any(|heading| heading.column == Column::Address && heading.is_mapped());
        let has_mask = self
            .header
            .iter()
            .any(|heading| heading.column == Column::Mask);
        for (index, heading) in self.header.iter_mut().enumerate() {
            let values = sample.iter().filter_map(|row| row.get(index));
            let mut values = values.filter(|cell| !is_blank(cell)).peekable();
            if heading.is_mapped() || heading.is_infoblox || values.peek().is_none() {
                continue;
            }
            let is_netmask = |cell: &String| cell.starts_with("255.") && is_address(cell);
            heading.column = match heading.column {
                // The user has mapped the real addresses, and this column has street addresses.
                Column::Address if has_mapped_address && !values.any(|cell| is_address(cell)) => {
                    Column::Unknown
                }
                Column::Unknown if !has_mask && values.all(is_netmask) => Column::Mask,
                column => column,
            };
        }
        self.detect_subnets(sample, titles);
    }

    /// Detects a table that lists subnets under a header such as "Address". If every address in the
    /// `sample` rows is the network address for its row's mask, the address column is treated as a
    /// column of CIDRs.
    fn detect_subnets(&mut self, sample: &[Vec<String>], titles: &Titles) {
        let rows = sample
            .iter()
            .filter_map(|row| Cells::new(&self.header, row, self.source, titles).ok());
        let networks: Vec<bool> = rows
            .filter_map(|cells| implied::is_network(&cells))
            .collect();
        if matches!(self.source, Source::Other | Source::PhpIpam)
            && !networks.is_empty()
            && !networks.contains(&false)
        {
            for heading in self
                .header
                .iter_mut()
                .filter(|heading| heading.column == Column::Address)
            {
                heading.column = Column::Cidr;
            }
        }
    }

    /// Pads the header with unnamed columns until it has at least `width` columns.
    pub fn widen(&mut self, width: usize) {
        let width = width.max(self.header.len());
        self.header.resize(width, Heading::of(Column::Unknown, ""));
    }

    pub fn read(&mut self, cells: &[String], titles: &Titles) -> Result<Vec<Entry>, String> {
        let mut extra = cells.iter().skip(self.header.len());
        if extra.any(|cell| !cell.is_empty()) {
            return Err("the row has more cells than the header; put quotes around any text that contains the separator".into());
        }
        let mut cells = Cells::new(&self.header, cells, self.source, titles)?;
        let action = cells.one(Column::ImportAction)?.to_uppercase();
        if !["", "I", "M", "O", "IM", "IO", "D"].contains(&action.as_str()) {
            return Err(format!(
                "the import action {action:.64} is unknown; write I to import the row, or D to skip it"
            ));
        }
        let entries = if action == "D" {
            vec![skipped(
                ObjectKind::Unknown,
                String::new(),
                "it is marked for deletion, and an import deletes nothing".into(),
            )]
        } else if self.is_claim_export || cells.has(Column::Pod) {
            claim(&mut cells, &self.cluster, self.is_claim_export)?
        } else if cells
            .peek(Column::Address)
            .is_some_and(|text| normalized_header(text) == "dhcp")
        {
            let cause = "its address comes from DHCP; reserve that server's range";
            vec![skipped(
                ObjectKind::Reservation,
                String::new(),
                cause.into(),
            )]
        } else if cells.has(Column::Address) {
            reservations(&mut cells)?
        } else if self.source == Source::Infoblox(Object::DnsRecord) {
            vec![skipped(
                ObjectKind::Reservation,
                String::new(),
                "the record lists no address itself".into(),
            )]
        } else {
            vec![subnet(&mut cells)?]
        };
        if !matches!(entries.last(), Some(Entry::Skipped { .. })) {
            // Record the columns whose cells were not imported. These cells are in the same order
            // as the header, so a single pass finds each one's column index.
            let mut header = self.header.iter().enumerate();
            for (left, _) in cells.left {
                self.unused.extend(
                    header
                        .find(|(_, heading)| std::ptr::eq(*heading, left))
                        .map(|(place, _)| place),
                );
            }
        }
        Ok(entries)
    }

    /// Records the addresses in those `cells` of row `number` that the import does not read.
    /// `entries` is what the row describes.
    pub fn note_unread(&mut self, number: usize, cells: &[String], entries: &[Entry]) {
        if self.source != Source::Berth {
            self.unread.add(number, &self.header, cells, entries);
        }
    }

    pub fn into_unread_columns(self) -> Vec<UnreadColumn> {
        self.unread.into_columns(&self.header)
    }

    pub fn unused_columns(&self) -> Vec<String> {
        let unused = self.unused.iter().map(|place| &self.header[*place]);
        let name = |heading: &Heading| match heading.text.as_str() {
            "" => "(unnamed column)".to_owned(),
            name => format!("{name:.64}"),
        };
        unused
            .filter(|heading| heading.column != Column::Derived)
            .map(name)
            .collect()
    }
}

fn split_list(text: &str) -> Vec<String> {
    let items = text.split([',', ';', ' ']).filter(|item| !item.is_empty());
    items.map(str::to_owned).collect()
}

pub(super) fn skipped(kind: ObjectKind, name: String, cause: String) -> Entry {
    Entry::Skipped {
        kind,
        name,
        cause,
        prefixes: Vec::new(),
        is_withheld: false,
    }
}

impl Entry {
    /// Returns the entry's kind and name, as shown in the import report.
    pub fn label(&self) -> (ObjectKind, String) {
        match self {
            Self::Subnet { .. } | Self::Implied(..) => (
                ObjectKind::Subnet,
                self.settings().map(label).unwrap_or_default(),
            ),
            Self::Reservation(inner) => (ObjectKind::Reservation, inner.request.range.clone()),
            Self::Claim { request, .. } => (ObjectKind::Claim, request.name.clone()),
            Self::Skipped { kind, name, .. } => (*kind, name.clone()),
        }
    }

    /// Returns the subnet's settings, or `None` if this entry is not a subnet or was skipped.
    pub fn settings(&self) -> Option<&v1::CreateVSwitchRequest> {
        match self {
            Self::Subnet {
                request: subnet, ..
            } => subnet.settings.as_ref(),
            Self::Implied(settings, _) => Some(settings),
            _ => None,
        }
    }

    /// Returns the CIDRs if this entry is a subnet, even a skipped one.
    pub fn prefixes(&self) -> Vec<AddressRange> {
        match self {
            Self::Skipped { prefixes, .. } => prefixes.clone(),
            _ => self.settings().map(spans).unwrap_or_default(),
        }
    }

    /// Returns a lower bound for the number of bytes that this entry adds to the import request.
    pub fn size_bytes(&self) -> usize {
        let mut request = v1::ImportRowsRequest::default();
        self.clone().add_to(&mut request, 0);
        request.encoded_len()
    }

    pub fn add_to(self, request: &mut v1::ImportRowsRequest, row: u32) {
        match self {
            Self::Subnet { request: inner, .. } => request
                .subnets
                .push(v1::ImportSubnetRequest { row, ..*inner }),
            Self::Implied(settings, _) => request.subnets.push(v1::ImportSubnetRequest {
                row,
                settings: Some(*settings),
                ..Default::default()
            }),
            Self::Reservation(inner) => request.reservations.push(v1::ImportReservationRequest {
                row,
                ..inner.request
            }),
            Self::Claim { request: inner, .. } => {
                request.claims.push(v1::ImportClaimRequest { row, ..inner })
            }
            Self::Skipped { .. } => {}
        }
    }
}
