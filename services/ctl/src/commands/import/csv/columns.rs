//! The names of columns: Berth's, NetBox's, phpIPAM's, AWS', what people call them, and `--column`.

use std::collections::HashSet;

use super::infoblox::Object;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Column {
    Name,
    Cidr,
    Ipv4Cidr,
    Ipv6Cidr,
    /// AWS' list of a subnet's IPv6 CIDRs.
    Ipv6Associations,
    Mask,
    /// Infoblox' list of gateways.
    Routers,
    /// Infoblox marks rows to delete with `D`.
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
    /// One tag, whose key the header names.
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
    /// What an export has counted or noted about the moment. Nobody misses it.
    Derived,
    Unknown,
}

/// Without spaces and punctuation, in small letters.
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
    // Only with the prefix: another tool's "Interface" or "Announce" means something else.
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
    (
        Column::Derived,
        "id revision size free idle bound held excluded other state node endsin endsinms awaits awaitsms generation holder holderpod \
         lostto lostsincems releaseatms children utilization depth created lastupdated assigned \
         available availableipaddresscount availableipv4addresses mastersubnet warnings",
    ),
];

/// These count only if no column has one of the names above for the same field.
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

/// A column of a file.
#[derive(Clone, Debug)]
pub(super) struct Heading {
    pub column: Column,
    /// As it is written.
    pub text: String,
    /// The field that `--column` gives it.
    mapped_to: Option<String>,
}

/// One `--column HEADER=FIELD`.
#[derive(Clone, Debug)]
pub(super) struct Mapping {
    pub header: String,
    field: Heading,
}

impl Mapping {
    pub fn parse(text: &str) -> Result<Self, String> {
        let mapping = |header: &str, field: &str| {
            let field = match Heading::new(field.trim()) {
                _ if letters(field) == "ignore" => Heading::of(Column::Derived, field),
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
        // FIELD=HEADER is understood too, unless the header is also a field's name.
        let found = text
            .rsplit_once('=')
            .and_then(|(left, right)| mapping(left, right).or_else(|| mapping(right, left)));
        found.ok_or_else(|| "expected HEADER=FIELD, with a field such as cidr, mask, gateway, name, zone, address, end, owner, host, until, pod, description, status, tags.KEY or ignore".into())
    }
}

/// Without spaces and punctuation, in small letters.
pub(super) fn comparable(text: &str) -> String {
    text.to_lowercase()
        .chars()
        .filter(|c| c.is_alphanumeric())
        .collect()
}

/// "IP address (v4)" and "Owner *" are their first words.
pub(super) fn letters(text: &str) -> String {
    comparable(text.split('(').next().unwrap_or_default())
}

fn named(table: &[(Column, &str)], text: &str) -> Option<Column> {
    let letters = letters(text);
    let found = table
        .iter()
        .find(|(_, names)| names.split(' ').any(|name| name == letters));
    found.map(|(column, _)| *column)
}

/// What each cell of a header row means.
pub(super) fn header(
    cells: &[String],
    object: Option<Object>,
    mappings: &[Mapping],
) -> Vec<Heading> {
    let heading = |text: &String| {
        let mapping = mappings
            .iter()
            .rfind(|one| comparable(&one.header) == comparable(text));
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
    let present: HashSet<Column> = header.iter().map(|one| one.column).collect();
    let mapped: HashSet<Column> = header
        .iter()
        .filter(|one| one.mapped_to.is_some())
        .map(|one| one.column)
        .collect();
    for one in header.iter_mut().filter(|one| one.mapped_to.is_none()) {
        one.column = match one.column {
            Column::Unknown => named(OTHER_NAMES, &one.text)
                .filter(|column| !present.contains(column))
                .unwrap_or(Column::Unknown),
            // These take any number of columns. Of other fields, the mapped column replaces the usual one.
            Column::Description
            | Column::Host
            | Column::Tag
            | Column::Tags
            | Column::Exclusions
            | Column::Derived => one.column,
            column if mapped.contains(&column) => Column::Unknown,
            column => column,
        };
    }
    header
}

impl Heading {
    fn new(text: &str) -> Self {
        let lower = text.to_lowercase();
        match lower.starts_with("tags.") || lower.starts_with("tag:") {
            true => Self::of(Column::Tag, text),
            false => Self::of(named(NAMES, text).unwrap_or(Column::Unknown), text),
        }
    }

    pub fn of(column: Column, text: &str) -> Self {
        Self {
            column,
            text: text.to_owned(),
            mapped_to: None,
        }
    }

    /// Whether a header with this column can say what its rows are.
    pub fn is_key(&self) -> bool {
        use Column::{Address, Cidr, Ipv4Cidr, Ipv6Cidr, Network, Pod};
        matches!(
            self.column,
            Address | Cidr | Ipv4Cidr | Ipv6Cidr | Network | Pod
        )
    }

    /// Whether it is one of AWS' columns that earlier releases ignored.
    pub fn is_aws_only(&self) -> bool {
        let names = [
            "availabilityzone",
            "subnetid",
            "vpc",
            "vpcid",
            "ipv6cidrblock",
            "ipv6cidrblockassociationset",
        ];
        // This runs for each row, so it must not read a huge name.
        self.mapped_to.is_none()
            && self.text.len() <= 64
            && names.contains(&letters(&self.text).as_str())
    }

    /// "team" of `TAGS.TEAM`, "site" of `Site`.
    pub fn tag_key(&self) -> String {
        let lower = self.mapped_to.as_ref().unwrap_or(&self.text).to_lowercase();
        let key = ["tags.", "tag:", "ea-"]
            .into_iter()
            .find_map(|start| lower.strip_prefix(start));
        key.unwrap_or(&lower).trim().to_owned()
    }
}
