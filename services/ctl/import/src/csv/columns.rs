//! Maps column headers to fields. It recognizes the headers of Berth, NetBox, phpIPAM and AWS
//! exports, common hand-written names, and mappings given with `--column`.

mod names;
mod words;

use std::collections::HashSet;

use super::infoblox::Object;
use names::{NAMES, OTHER_NAMES, RANGE_NAMES};

/// The field that a column of an imported file contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Column {
    Name,
    Cidr,
    Ipv4Cidr,
    Ipv6Cidr,
    /// The list of a subnet's IPv6 CIDRs in an AWS export.
    Ipv6Associations,
    Mask,
    /// The list of a subnet's gateways in an Infoblox export.
    Routers,
    /// Infoblox's import action column, in which `D` marks a row for deletion.
    ImportAction,
    Gateway,
    Ipv4Gateway,
    Ipv6Gateway,
    Zone,
    Exclusions,
    Cooling,
    CoolingMs,
    Network,
    CloudId,
    Fencing,
    AutoAssign,
    Masquerade,
    MasqueradeExempt,
    Announce,
    Interface,
    OutsideRouters,
    Namespaces,
    Tags,
    /// A single tag, whose key is the column's header.
    Tag,
    Address,
    /// The last address of a range.
    Last,
    /// The number of addresses in a range.
    Size,
    VSwitch,
    Owner,
    Tenant,
    Host,
    Description,
    Until,
    Status,
    Pod,
    Namespace,
    Cluster,
    Policy,
    SecurityGroups,
    EgressSelector,
    EgressDestinations,
    EgressExcept,
    EgressPortsPerNode,
    /// A computed or transient value in an export, such as a count or a state. It is ignored
    /// without a warning.
    Derived,
    Unknown,
}

/// A column's header in an imported file, with the field that it was mapped to.
#[derive(Clone, Debug)]
pub(super) struct Heading {
    pub column: Column,
    /// The header's text, as it is written in the file.
    pub text: String,
    /// The field name that a `--column` option assigned to this column, if any.
    mapped_to: Option<String>,
    /// Set if the column holds the starts of ranges, but no column holds their ends.
    pub open_start: Option<OpenStart>,
    /// True if the column is in an Infoblox export. Many object types share a header there, so a
    /// `--column` option for one type would also change the others.
    pub is_infoblox: bool,
}

/// Says where the sizes of ranges are, in a table that has their starts but not their ends.
#[derive(Clone, Copy, Debug)]
pub(super) enum OpenStart {
    InSizeColumn,
    /// The sizes may be in a column that is not recognized.
    Unknown,
}

/// A parsed `--column HEADER=FIELD` option.
#[derive(Clone, Debug)]
pub(super) struct Mapping {
    pub header: String,
    field: Heading,
}

impl Mapping {
    pub fn parse(text: &str) -> Result<Self, String> {
        let mapping = |header: &str, field: &str| {
            let field = match Heading::new(field.trim()) {
                _ if normalized_header(field) == "ignore" => Heading::of(Column::Derived, field),
                Heading {
                    column: Column::Unknown | Column::Derived,
                    ..
                } => return None,
                known => known,
            };
            Some(Self {
                header: header.trim().to_owned(),
                field,
            })
        };
        // Also accept the reverse order, FIELD=HEADER, unless the header is itself the name of a
        // field.
        let found = text
            .rsplit_once('=')
            .and_then(|(left, right)| mapping(left, right).or_else(|| mapping(right, left)));
        found.ok_or_else(|| "expected HEADER=FIELD, with a field such as cidr, mask, gateway, name, zone, address, end, size, exclude, owner, host, until, pod, description, status, tags.KEY or ignore".into())
    }
}

/// Normalizes `text` for comparison, by converting it to lowercase and removing everything but
/// letters and digits.
pub(super) fn comparable(text: &str) -> String {
    text.to_lowercase()
        .chars()
        .filter(|c| c.is_alphanumeric())
        .collect()
}

/// Normalizes a header for comparison, and drops anything from an opening parenthesis on. For
/// example, "IP address (v4)" becomes "ipaddress" and "Owner *" becomes "owner".
pub(super) fn normalized_header(text: &str) -> String {
    comparable(text.split(['(', '（']).next().unwrap_or_default())
}

fn named(table: &[(Column, &str)], text: &str) -> Option<Column> {
    let letters = normalized_header(text);
    let found = table
        .iter()
        .find(|(_, names)| names.split(' ').any(|name| name == letters));
    found.map(|(column, _)| *column)
}

/// Determines which field each column contains, from the `cells` of a header row and the user's
/// `--column` mappings.
pub(super) fn header(
    cells: &[String],
    object: Option<Object>,
    mappings: &[Mapping],
) -> Vec<Heading> {
    let heading = |text: &String| {
        let mapping = mappings
            .iter()
            .rfind(|mapping| comparable(&mapping.header) == comparable(text));
        match (mapping, object) {
            (Some(Mapping { field, .. }), _) => Heading {
                mapped_to: Some(field.text.clone()),
                ..Heading::of(field.column, text)
            },
            (None, Some(object)) => object.heading(text),
            (None, None) => Heading::new(text),
        }
    };
    let mut header: Vec<Heading> = cells.iter().map(heading).collect();
    let present: HashSet<Column> = header.iter().map(|heading| heading.column).collect();
    let mapped: HashSet<Column> = header
        .iter()
        .filter(|heading| heading.mapped_to.is_some())
        .map(|heading| heading.column)
        .collect();
    let has_key = header.iter().any(Heading::is_key);
    let has_start = header.iter().any(Heading::is_range_start);
    let is_berth_export = cells
        .iter()
        .any(|cell| cell.eq_ignore_ascii_case("revision"));
    for heading in header.iter_mut().filter(|heading| !heading.is_mapped()) {
        heading.column = match heading.column {
            // Beside the start of a range, "Length" may be a size or a prefix length.
            Column::Unknown if has_start && normalized_header(&heading.text) == "length" => {
                Column::Unknown
            }
            Column::Unknown => named(OTHER_NAMES, &heading.text)
                .filter(|column| !present.contains(column))
                .or_else(|| named(RANGE_NAMES, &heading.text).filter(|_| !has_key))
                .unwrap_or(Column::Unknown),
            // In Berth's own export, the state is computed.
            Column::Status if is_berth_export && heading.text == "STATE" => Column::Derived,
            // The fields listed here can come from several columns at once. Any other field comes
            // from only one column. If the user mapped a column to such a field with `--column`,
            // ignore the column with the field's usual header.
            Column::Description
            | Column::Address
            | Column::Last
            | Column::Status
            | Column::Host
            | Column::Tag
            | Column::Tags
            | Column::Exclusions
            | Column::Derived => heading.column,
            column if mapped.contains(&column) => Column::Unknown,
            column => column,
        };
    }
    let has = |column| header.iter().any(|heading| heading.column == column);
    let open_start = match (has(Column::Last), has(Column::Size)) {
        (true, _) => None,
        (false, true) => Some(OpenStart::InSizeColumn),
        (false, false) => Some(OpenStart::Unknown),
    };
    for heading in &mut header {
        heading.open_start = open_start.filter(|_| heading.is_range_start());
    }
    header
}

impl Heading {
    fn new(text: &str) -> Self {
        let lower = text.to_lowercase();
        if lower.starts_with("tags.") || lower.starts_with("tag:") {
            Self::of(Column::Tag, text)
        } else {
            Self::of(named(NAMES, text).unwrap_or(Column::Unknown), text)
        }
    }

    pub fn of(column: Column, text: &str) -> Self {
        Self {
            column,
            text: text.to_owned(),
            mapped_to: None,
            open_start: None,
            is_infoblox: false,
        }
    }

    /// Returns true if the user chose this column's field with `--column`.
    pub fn is_mapped(&self) -> bool {
        self.mapped_to.is_some()
    }

    /// Returns true if the import does not read this column, and the user has not asked for that.
    pub fn is_unread(&self) -> bool {
        matches!(self.column, Column::Unknown | Column::Derived) && !self.is_mapped()
    }

    pub fn is_range_start(&self) -> bool {
        self.column == Column::Address && self.names_a_start()
    }

    /// Tells the user how to map this column to `field`, such as `add --column 'Last IP=end'`.
    pub fn mapping_advice(&self, field: &str) -> String {
        if self.text.len() > 100 || comparable(&self.text).is_empty() {
            return format!("give the column a short header, and add --column 'HEADER={field}'");
        }
        // A leading hyphen would start another option. Headers match without their punctuation.
        let header = self.text.trim_start_matches('-').replace('\'', r"'\''");
        format!("add --column '{header}={field}'")
    }

    /// Returns true if this column identifies what a row describes: an address, a subnet or a pod.
    /// A header row needs at least one such column.
    pub fn is_key(&self) -> bool {
        use Column::{Address, Cidr, Ipv4Cidr, Ipv6Cidr, Network, Pod};
        matches!(
            self.column,
            Address | Cidr | Ipv4Cidr | Ipv6Cidr | Network | Pod
        )
    }

    /// Returns true if this is one of the AWS-specific columns, which earlier releases of berthctl
    /// ignored.
    pub fn is_aws_only(&self) -> bool {
        let names = [
            "availabilityzone",
            "subnetid",
            "vpc",
            "vpcid",
            "ipv6cidrblock",
            "ipv6cidrblockassociationset",
        ];
        // Check the length first. This function runs for every row, and normalizing a huge header
        // each time would be slow.
        self.mapped_to.is_none()
            && self.text.len() <= 64
            && names.contains(&normalized_header(&self.text).as_str())
    }

    /// Returns the tag key for this column, such as "team" for the header `TAGS.TEAM` or "site" for
    /// `Site`.
    pub fn tag_key(&self) -> String {
        let lower = self.mapped_to.as_ref().unwrap_or(&self.text).to_lowercase();
        let key = ["tags.", "tag:", "ea-"]
            .into_iter()
            .find_map(|start| lower.strip_prefix(start));
        key.unwrap_or(&lower).trim().to_owned()
    }
}
