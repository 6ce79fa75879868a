//! Maps column headers to fields. It recognizes the headers of Berth, NetBox, phpIPAM and AWS
//! exports, common hand-written names, and mappings given with `--column`.

use std::collections::HashSet;

use super::infoblox::Object;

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
    Last,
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

/// The recognized headers for each field, separated by spaces. They are written in lowercase,
/// without spaces or punctuation.
const NAMES: &[(Column, &str)] = &[
    (Column::Name, "name subnetname"),
    (Column::Cidr, "cidr prefix subnet subnetcidr networkaddress"),
    (Column::Ipv4Cidr, "ipv4cidr ipv4prefix ipv4subnet"),
    (Column::Ipv6Cidr, "ipv6cidr ipv6prefix ipv6subnet"),
    (Column::Mask, "mask netmask subnetmask prefixlength"),
    (Column::Gateway, "gateway defaultgateway"),
    (Column::Ipv4Gateway, "ipv4gateway"),
    (Column::Ipv6Gateway, "ipv6gateway"),
    (Column::Zone, "zone"),
    (Column::Exclusions, "exclusions exclude"),
    (Column::Cooling, "cooling"),
    (Column::CoolingMs, "coolingms"),
    (Column::Network, "network"),
    (Column::CloudId, "cloudid"),
    (Column::Fencing, "fencing"),
    (Column::AutoAssign, "autoassign"),
    // Recognize these columns only if their header starts with `outside`, as in Berth's own export.
    // In other tools' exports, a plain "Interface" or "Announce" means something else.
    (Column::Masquerade, "outsidemasquerade"),
    (Column::MasqueradeExempt, "outsidemasqueradeexempt"),
    (Column::Announce, "outsideannounce"),
    (Column::Interface, "outsideinterface"),
    (Column::OutsideRouters, "outsiderouters"),
    (Column::Namespaces, "namespaces"),
    (Column::Tags, "tags"),
    (
        Column::Tag,
        "site scope region location role vlan vrf section subnetid vpc vpcid",
    ),
    (
        Column::Address,
        "address addresses ip ips ipaddress ipaddresses ipaddr ipv4 ipv6 ipv4address ipv6address range iprange startaddress start startip firstaddress",
    ),
    (Column::Last, "endaddress endip lastaddress end"),
    (Column::VSwitch, "vswitch"),
    (Column::Owner, "owner team contact"),
    (Column::Tenant, "tenant"),
    (Column::Host, "hostname host dnsname device"),
    (
        Column::Description,
        "description comment comments note notes",
    ),
    (Column::Until, "until expires expiry enddate validuntil"),
    (Column::Status, "status"),
    (Column::Pod, "pod podname claim"),
    (Column::Namespace, "namespace"),
    (Column::Cluster, "cluster"),
    (Column::Policy, "policy"),
    (Column::SecurityGroups, "securitygroups"),
    (Column::EgressSelector, "egressspecpodselector"),
    (Column::EgressDestinations, "egressspecdestinations"),
    (Column::EgressExcept, "egressspecexcept"),
    (Column::EgressPortsPerNode, "egressspecportspernode"),
    (
        Column::Derived,
        "id revision size free idle bound held excluded other state node endsin endsinms awaits awaitsms generation holder holderpod \
         lostto lostsincems releaseatms children utilization depth created lastupdated assigned \
         available availableipaddresscount availableipv4addresses mastersubnet warnings \
         egressannouncers egressannouncing egressisending egressissuspended egressunready isending nextvswitch nextaddresses",
    ),
];

/// Fallback headers for some fields. A fallback header counts only if the file has no column with
/// the field's usual header from `NAMES`.
const OTHER_NAMES: &[(Column, &str)] = &[
    (Column::Cidr, "cidrblock"),
    (Column::Ipv6Cidr, "ipv6cidrblock"),
    (Column::Ipv6Associations, "ipv6cidrblockassociationset"),
    (Column::Zone, "availabilityzone"),
    (Column::Host, "fqdn"),
    (
        Column::Mask,
        "length prefixlen masklength maskbits networkmask",
    ),
];

/// A column's header in an imported file, with the field that it was mapped to.
#[derive(Clone, Debug)]
pub(super) struct Heading {
    pub column: Column,
    /// The header's text, as it is written in the file.
    pub text: String,
    /// The field name that a `--column` option assigned to this column, if any.
    mapped_to: Option<String>,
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
        found.ok_or_else(|| "expected HEADER=FIELD, with a field such as cidr, mask, gateway, name, zone, address, end, owner, host, until, pod, description, status, tags.KEY or ignore".into())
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
    comparable(text.split('(').next().unwrap_or_default())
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
    for heading in header
        .iter_mut()
        .filter(|heading| heading.mapped_to.is_none())
    {
        heading.column = match heading.column {
            Column::Unknown => named(OTHER_NAMES, &heading.text)
                .filter(|column| !present.contains(column))
                .unwrap_or(Column::Unknown),
            // The fields listed here can come from several columns at once. Any other field comes
            // from only one column. If the user mapped a column to such a field with `--column`,
            // ignore the column with the field's usual header.
            Column::Description
            | Column::Host
            | Column::Tag
            | Column::Tags
            | Column::Exclusions
            | Column::Derived => heading.column,
            column if mapped.contains(&column) => Column::Unknown,
            column => column,
        };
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
        }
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
