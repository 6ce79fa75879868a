//! Reads the base chains, sets and ipsets of other programs.

use std::io;

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};

use super::listing::{DORMANT, GET_CHAIN, GET_TABLE};
use super::{Family, Nftables, TableId, is_own_table};
use crate::kernel::from_octets;
use crate::kernel::netlink::{
    Attributes, attributes, find, find_number, find_text, netfilter_body, netfilter_message,
};

const GET_SET: u16 = 0xa0a;
/// The set flag `NFT_SET_INTERVAL`.
const HAS_INTERVALS: u32 = 4;
/// The element flag `NFT_SET_ELEM_INTERVAL_END`.
const ENDS_INTERVAL: u32 = 1;
// Constants from `linux/netfilter/ipset/ip_set.h`.
const IPSET_LIST: u16 = 0x607;
const IPSET_GET_BY_INDEX: u16 = 0x60f;
const IPSET_PROTOCOL: [u8; 1] = [7];
const NET_BYTE_ORDER: u16 = 0x4000;

/// An nftables base chain that belongs to another program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignChain {
    pub table: TableId,
    pub name: String,
    pub is_nat: bool,
    pub hook: u32,
    pub priority: i32,
    /// The names of the interfaces to which the chain is attached. A trailing `+` marks a name
    /// prefix.
    pub links: Vec<String>,
    pub has_drop_policy: bool,
}

#[derive(Debug)]
pub struct ListedElement {
    pub first: Vec<u8>,
    pub last: Vec<u8>,
    /// The element's verdict, still in netlink encoding. It is empty unless the set is a verdict
    /// map.
    pub verdict: Vec<u8>,
    /// True if the element's key alone does not decide whether a packet matches. This is the case
    /// for a catch-all element, and for an element with a limit or a quota.
    pub is_conditional: bool,
    ends_interval: bool,
}

#[derive(Debug)]
pub struct IpSet {
    /// The address or network of each entry. If an entry has several components, such as an address
    /// and a port, this is the first one.
    pub networks: Vec<IpNet>,
    /// True if every packet with an address in `networks` matches the set, with no further
    /// conditions.
    pub is_exact: bool,
}

/// Returns the table that an nftables message refers to. Returns `None` for Berth's own tables, and
/// for families that do not see routed IP packets.
pub fn foreign_table(family: u8, body: &[u8]) -> Option<TableId> {
    let mut families = [Family::Inet, Family::Ip, Family::Ip6, Family::Netdev].into_iter();
    let name = find_text(body, &[1]).filter(|name| !is_own_table(name))?;
    Some(TableId::new(
        families.find(|known| *known as u8 == family)?,
        name,
    ))
}

impl ForeignChain {
    pub fn from_message(family: u8, chain: &[u8]) -> Option<Self> {
        let kind = find_text(chain, &[7])?;
        let links = attributes(find(chain, &[4, 4]).unwrap_or_default()).map(|(kind, name)| {
            // Attribute type 1 is `NFTA_DEVICE_NAME`. Any other type is `NFTA_DEVICE_PREFIX`, so
            // append a `+`.
            String::from_utf8_lossy(name)
                .trim_end_matches('\0')
                .to_owned()
                + if kind == 1 { "" } else { "+" }
        });
        Some(Self {
            table: foreign_table(family, chain)?,
            name: find_text(chain, &[3])?.to_owned(),
            is_nat: kind == "nat",
            hook: find_number(chain, &[4, 1])?,
            priority: find_number(chain, &[4, 2])?.cast_signed(),
            links: links
                .chain(find_text(chain, &[4, 3]).map(str::to_owned))
                .collect(),
            has_drop_policy: find_number(chain, &[5]) == Some(0),
        })
    }
}

impl Nftables {
    /// Returns the nftables tables of other programs, except dormant ones.
    pub fn foreign_tables(&mut self) -> io::Result<Vec<TableId>> {
        self.list(GET_TABLE, 0, Attributes::new(), |family, table| {
            foreign_table(family, table)
                .filter(|_| find_number(table, &[2]).unwrap_or(0) & DORMANT == 0)
        })
    }

    /// Returns the base chains of other programs. This can be slow, because the kernel lists all
    /// chains, including kube-proxy's for every Service.
    pub fn foreign_base_chains(&mut self) -> io::Result<Vec<ForeignChain>> {
        self.list(GET_CHAIN, 0, Attributes::new(), ForeignChain::from_message)
    }

    pub fn elements(&mut self, table: &TableId, set: &str) -> io::Result<Vec<ListedElement>> {
        let filter = Attributes::new().text(1, &table.name).text(2, set);
        let request = netfilter_message(GET_SET, NLM_F_ACK, table.family as u8, 0, &filter.0);
        let flags = self.0.exchange(&request, |message| {
            find_number(netfilter_body(message)?.1, &[3])
        })?;
        let mut has_key_ends = false;
        let elements = self.list_elements(table, set, |listed| {
            has_key_ends |= find(listed, &[10]).is_some();
            Some(element(listed))
        })?;
        // An interval set lists the start and the end of a range as separate elements. The
        // exception is a concatenated set (`NFT_SET_CONCAT`, 0x80), in which each element has both
        // ends.
        let has_boundaries = flags
            .first()
            .is_some_and(|flags| flags & (HAS_INTERVALS | 0x80) == HAS_INTERVALS);
        Ok(if has_boundaries && !has_key_ends {
            intervals(elements)
        } else {
            elements
        })
    }

    pub fn ip_set_name(&mut self, index: u16) -> Option<String> {
        let filter = Attributes::new()
            .bytes(1, &IPSET_PROTOCOL)
            .bytes(11 | NET_BYTE_ORDER, &index.to_be_bytes());
        let request = netfilter_message(
            IPSET_GET_BY_INDEX,
            NLM_F_ACK,
            Family::Ip as u8,
            0,
            &filter.0,
        );
        let names = self.0.exchange(&request, |message| {
            Some(find_text(netfilter_body(message)?.1, &[2])?.to_owned())
        });
        names.ok()?.pop()
    }

    /// Reads the ipset called `name`. Returns `None` if it cannot be read, or if its entries do not
    /// start with an address.
    pub fn ip_set(&mut self, name: &str) -> Option<IpSet> {
        let filter = Attributes::new().bytes(1, &IPSET_PROTOCOL).text(2, name);
        let request = netfilter_message(IPSET_LIST, NLM_F_DUMP, Family::Ip as u8, 0, &filter.0);
        let parts = self
            .0
            .exchange(&request, |message| {
                Some(netfilter_body(message)?.1.to_vec())
            })
            .ok()?;
        let header = parts.first()?;
        // Give up on a set with `IPSET_ATTR_BITMASK` or `IPSET_ATTR_NETMASK`, because its entries
        // match more addresses than they list.
        if find(header, &[7, 12]).or(find(header, &[7, 20])).is_some() {
            return None;
        }
        let mut set = IpSet {
            networks: Vec::new(),
            is_exact: !find_text(header, &[3])?.contains(','),
        };
        for (_, entry) in parts
            .iter()
            .filter_map(|part| find(part, &[8]))
            .flat_map(attributes)
        {
            let address = find(entry, &[1, 1]).or(find(entry, &[1, 2]))?;
            let host = IpNet::from(from_octets(address)?);
            let bits = find(entry, &[3]).and_then(<[u8]>::first).copied();
            set.networks
                .push(IpNet::new(host.addr(), bits.unwrap_or(host.prefix_len())).ok()?);
            // If an entry has flags, such as `nomatch`, a packet's address alone no longer decides
            // whether it matches.
            set.is_exact &= find(entry, &[8]).is_none();
        }
        Some(set)
    }
}

fn element(listed: &[u8]) -> ListedElement {
    let first = find(listed, &[1, 1]).unwrap_or_default();
    ListedElement {
        first: first.to_vec(),
        last: find(listed, &[10, 1]).unwrap_or(first).to_vec(),
        verdict: find(listed, &[2, 2]).unwrap_or_default().to_vec(),
        is_conditional: first.is_empty()
            || find(listed, &[11]).is_some()
            || find_text(listed, &[7, 1]).is_some_and(|name| name != "counter"),
        ends_interval: find_number(listed, &[3]).is_some_and(|flags| flags & ENDS_INTERVAL != 0),
    }
}

/// Converts the boundary elements of an interval set into ranges. Each range ends just before the
/// next boundary.
fn intervals(mut boundaries: Vec<ListedElement>) -> Vec<ListedElement> {
    boundaries.sort_by(|left, right| {
        left.first
            .cmp(&right.first)
            .then(right.ends_interval.cmp(&left.ends_interval))
    });
    let mut next = None;
    for boundary in boundaries.iter_mut().rev() {
        boundary.last = next
            .replace(boundary.first.clone())
            .unwrap_or_else(|| vec![0; boundary.first.len()]);
        for byte in boundary.last.iter_mut().rev() {
            *byte = byte.wrapping_sub(1);
            if *byte != u8::MAX {
                break;
            }
        }
    }
    boundaries.retain(|boundary| !boundary.ends_interval);
    boundaries
}
