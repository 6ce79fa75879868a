//! Supports the CSV format of Infoblox NIOS. Each row starts with its object type, and each type
//! has its own header row, such as `header-network`.

use super::columns::{Column, Heading, normalized_header};

/// The Infoblox object types that contain addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Object {
    Network,
    Container,
    Addresses,
    /// A DNS record. Its address may be in any network, even one outside the organization.
    DnsRecord,
}

/// Returns the object type if `cells` is an Infoblox header row, such as "network" for
/// `Header-Network`.
pub(super) fn header_type(cells: &[String]) -> Option<String> {
    let first = cells.first()?.to_lowercase();
    first.strip_prefix("header-").map(str::to_owned)
}

impl Object {
    pub fn named(name: &str) -> Option<Self> {
        Some(match name.trim_start_matches("ipv6") {
            "network" => Self::Network,
            "networkcontainer" => Self::Container,
            "fixedaddress" | "hostaddress" | "dhcprange" | "reservedrange" | "bulkhost" => {
                Self::Addresses
            }
            "hostrecord" | "arecord" | "aaaarecord" => Self::DnsRecord,
            _ => return None,
        })
    }

    /// Maps a column header of this Infoblox object type to a field. Several headers have a
    /// different meaning in Infoblox than in other files.
    pub fn heading(self, text: &str) -> Heading {
        let is_network = matches!(self, Self::Network | Self::Container);
        let lower = text.to_lowercase();
        let name = normalized_header(text);
        let column = match name.as_str() {
            "address" if is_network => Column::Cidr,
            "netmask" | "cidr" if is_network => Column::Mask,
            "routers" if is_network => Column::Routers,
            "address" | "addresses" | "ipv6addresses" | "ipaddress" | "startaddress" => {
                Column::Address
            }
            "endaddress" => Column::Last,
            "fqdn" | "parent" | "name" => Column::Host,
            "comment" => Column::Description,
            "importaction" => Column::ImportAction,
            "eaowner" => Column::Owner,
            "networkview" => Column::Tag,
            _ if lower.starts_with("ea-") => Column::Tag,
            _ if lower.starts_with("header-") || lower.starts_with("eainherited-") => {
                Column::Derived
            }
            _ => Column::Unknown,
        };
        heading(column, text)
    }
}

/// Returns the heading of a column in an Infoblox export.
pub(super) fn heading(column: Column, text: &str) -> Heading {
    let mut heading = Heading::of(column, text);
    heading.is_infoblox = true;
    heading
}
