//! Reads nftables tables, rules and set elements from the kernel. Rules are decoded only as far as
//! Berth needs.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use netlink_packet_core::NLM_F_DUMP;

use super::expression::data;
use super::transaction::SUBSYSTEM;
use super::{Element, Nftables, Set, SetKind, Table, TableId, Transaction};
use crate::kernel::from_octets;
use crate::kernel::netlink::{
    Attributes, attributes, find, find_text, netfilter_body, netfilter_message,
};

pub(super) const GET_TABLE: u16 = 1;
pub(super) const GET_CHAIN: u16 = 4;
const GET_RULE: u16 = 7;
const GET_ELEMENTS: u16 = 13;
pub(super) const DORMANT: u32 = 1;
/// When a table is verified, the elements of a plain set are counted only if it has at most this
/// many. Larger sets are skipped, because the time that the kernel needs to list a set grows
/// quadratically with its size.
const COUNTED_MAX: usize = 1_024;

/// An nftables rule as the kernel listed it, still in netlink encoding.
#[derive(Debug)]
pub struct ListedRule(pub Vec<u8>);

/// A connection that an nftables rule has recorded in a set, decoded from the element's key. Fields
/// that the set's key does not include are 0 or empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordedFlow {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub protocol: u8,
    pub port: u16,
    /// The name of the interface through which the packet left.
    pub link: String,
}

/// An element that an nftables rule has added to a set, with its packet counter.
#[derive(Debug)]
pub struct CountedElement {
    pub key: Vec<u8>,
    pub packets: u64,
    pub expires_in: Duration,
}

/// One element of an nftables map, as the kernel listed it. The element's value is data, such as an
/// address, and not a verdict.
#[derive(Debug)]
pub struct ListedEntry<'a> {
    pub key: &'a [u8],
    pub data: &'a [u8],
}

impl Nftables {
    pub(super) fn list<T>(
        &mut self,
        kind: u16,
        family: u8,
        filter: Attributes,
        mut read: impl FnMut(u8, &[u8]) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let request = netfilter_message(SUBSYSTEM << 8 | kind, NLM_F_DUMP, family, 0, &filter.0);
        self.0.exchange(&request, |message| {
            netfilter_body(message).and_then(|(family, body)| read(family, body))
        })
    }

    pub fn has_table(&mut self, table: &TableId) -> io::Result<bool> {
        Ok(!self.locate(table)?.is_empty())
    }

    /// Returns the IDs under which `table` exists in the kernel. That is its own ID, or the IDs of
    /// the `ip` and `ip6` tables into which it was [split](super::split). The list is empty if the
    /// table does not exist.
    pub(super) fn locate(&mut self, table: &TableId) -> io::Result<Vec<TableId>> {
        let halves = table.halves().into_iter().flatten();
        let candidates = Vec::from_iter(halves.chain([table.clone()]));
        self.list(GET_TABLE, 0, Attributes::new(), |family, listed| {
            let name = find_text(listed, &[1])?;
            let is_listed = |id: &&TableId| id.family as u8 == family && id.name == name;
            candidates.iter().find(is_listed).cloned()
        })
    }

    /// Calls `read` for `table`. An `inet` table may have been split into an `ip` and an `ip6`
    /// table. In that case the first call finds nothing, so this calls `read` for both of those
    /// tables and combines the results.
    fn read_table<T>(
        &mut self,
        table: &TableId,
        mut read: impl FnMut(&mut Self, &TableId) -> io::Result<Vec<T>>,
    ) -> io::Result<Vec<T>> {
        let whole = read(self, table);
        if table.halves().is_none() || whole.as_ref().is_ok_and(|found| !found.is_empty()) {
            return whole;
        }
        let places = self.locate(table)?;
        if places.is_empty() || places.contains(table) {
            return whole;
        }
        let mut found = Vec::new();
        for half in &places {
            found.extend(read(self, half)?);
        }
        Ok(found)
    }

    /// Returns the netlink attributes of a table, or `None` if the table does not exist.
    fn table(&mut self, table: &TableId) -> io::Result<Option<Vec<u8>>> {
        let named =
            |_, listed: &[u8]| (find_text(listed, &[1])? == table.name).then(|| listed.to_vec());
        let found = self.list(GET_TABLE, table.family as u8, Attributes::new(), named);
        Ok(found?.pop())
    }

    /// Returns true if the kernel's copy of the table appears to match `table`. This is a quick
    /// check of three things:
    /// - The table is not dormant.
    /// - It has the expected number of rules.
    /// - Its verdict maps and small sets have the expected numbers of elements.
    pub fn is_intact(&mut self, table: &Table) -> bool {
        let is_counted = |set: &&Set| {
            set.kind == SetKind::Jumps
                || set.kind == SetKind::Plain && set.elements.len() <= COUNTED_MAX
        };
        self.rule_count(&table.id) == table.rule_count()
            && !self.is_dormant(&table.id)
            && table.sets.iter().filter(is_counted).all(|set| {
                self.list_elements(&table.id, &set.name, |_| Some(()))
                    .is_ok_and(|all| all.len() == set.elements.len())
            })
    }

    fn is_dormant(&mut self, table: &TableId) -> bool {
        let found = self.table(table).ok().flatten().unwrap_or_default();
        let flags = find(&found, &[2]).and_then(|flags| flags.first_chunk());
        flags.is_some_and(|flags| u32::from_be_bytes(*flags) & DORMANT != 0)
    }

    /// Returns the rules of one chain, or of the whole table if `chain` is `None`. The result is
    /// empty if the chain or table does not exist. If the table is split, a rule for both IP
    /// families is listed twice, each time with its own counters.
    pub fn rules(&mut self, table: &TableId, chain: Option<&str>) -> io::Result<Vec<ListedRule>> {
        self.read_table(table, |socket, part| socket.list_rules(part, chain))
    }

    fn list_rules(&mut self, table: &TableId, chain: Option<&str>) -> io::Result<Vec<ListedRule>> {
        let filter = Attributes::new().text(1, &table.name);
        let filter = chain
            .into_iter()
            .fold(filter, |all, name| all.text(2, name));
        self.list(GET_RULE, table.family as u8, filter, |_, rule| {
            Some(ListedRule(rule.to_vec()))
        })
    }

    /// Calls `read` for each unexpired element of a set, and returns the values that it produces.
    pub(super) fn list_elements<T>(
        &mut self,
        table: &TableId,
        set: &str,
        mut read: impl FnMut(&[u8]) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let lists = self.read_table(table, |socket, part| {
            let filter = Attributes::new().text(1, &part.name).text(2, set);
            socket.list(GET_ELEMENTS, part.family as u8, filter, |_, list| {
                let elements = attributes(find(list, &[3])?);
                Some(Vec::from_iter(
                    elements.filter_map(|(_, element)| read(element)),
                ))
            })
        });
        Ok(lists?.into_iter().flatten().collect())
    }

    pub fn element_keys(&mut self, table: &TableId, set: &str) -> io::Result<Vec<Vec<u8>>> {
        self.list_elements(table, set, |element| Some(find(element, &[1, 1])?.to_vec()))
    }

    /// Returns the connections that an nftables rule has recorded in `set`, each with its packet
    /// count.
    pub fn recorded_flows(
        &mut self,
        table: &TableId,
        set: &str,
    ) -> io::Result<Vec<(RecordedFlow, u64)>> {
        let elements = self.counted_elements(table, set)?.into_iter();
        let flows = elements
            .filter_map(|element| Some((RecordedFlow::decode(&element.key)?, element.packets)));
        Ok(flows.collect())
    }

    pub fn counted_elements(
        &mut self,
        table: &TableId,
        set: &str,
    ) -> io::Result<Vec<CountedElement>> {
        self.list_elements(table, set, |element| {
            let expiration = find(element, &[5]).and_then(<[u8]>::first_chunk);
            Some(CountedElement {
                key: find(element, &[1, 1])?.to_vec(),
                packets: packets(find(element, &[7])?)?,
                expires_in: Duration::from_millis(
                    expiration.copied().map_or(0, u64::from_be_bytes),
                ),
            })
        })
    }

    /// Deletes the elements of `map` that match the given predicate.
    pub fn delete_entries(
        &mut self,
        table: &TableId,
        map: &str,
        should_delete: impl Fn(&ListedEntry) -> bool,
    ) -> io::Result<()> {
        let mut changes = Transaction::default();
        for part in self.locate(table)? {
            let unwanted = self.list_elements(&part, map, |element| {
                let entry = ListedEntry {
                    key: find(element, &[1, 1])?,
                    data: find(element, &[2, 1])?,
                };
                should_delete(&entry).then(|| Element::from(entry.key.to_vec()))
            })?;
            // Remove duplicates. The kernel can list an element twice, and would refuse to delete
            // it a second time.
            changes.delete_elements(&part, map, &BTreeSet::from_iter(unwanted));
        }
        self.commit(changes)
    }

    /// Deletes the rules of `chain` that match the given predicate.
    pub fn delete_rules(
        &mut self,
        table: &TableId,
        chain: &str,
        should_delete: impl Fn(&ListedRule) -> bool,
    ) -> io::Result<()> {
        let mut changes = Transaction::default();
        for part in self.locate(table)? {
            let rules = self.list_rules(&part, Some(chain))?;
            let unwanted = rules.into_iter().filter(&should_delete);
            for handle in unwanted.filter_map(|rule| rule.handle()) {
                changes.delete_rule(&part, chain, handle);
            }
        }
        self.commit(changes)
    }
}

impl RecordedFlow {
    /// Decodes a set key, in which each field is padded to four bytes. The length shows the IP
    /// family: an IPv4 key has 12, 16 or 32 bytes, and an IPv6 key is longer.
    pub fn decode(key: &[u8]) -> Option<Self> {
        let address_bytes = if key.len() > 32 { 16 } else { 4 };
        let (source, rest) = key.split_at_checked(address_bytes)?;
        let (destination, rest) = rest.split_at_checked(address_bytes)?;
        let port = rest.get(4..).and_then(<[u8]>::first_chunk);
        let link = String::from_utf8_lossy(rest.get(8..).unwrap_or_default());
        Some(Self {
            source: from_octets(source)?,
            destination: from_octets(destination)?,
            protocol: *rest.first()?,
            port: port.copied().map_or(0, u16::from_be_bytes),
            link: link.trim_end_matches('\0').to_owned(),
        })
    }
}

fn packets(expression: &[u8]) -> Option<u64> {
    find_text(expression, &[1]).filter(|name| *name == "counter")?;
    Some(u64::from_be_bytes(
        find(expression, &[2, 2])?.try_into().ok()?,
    ))
}

impl ListedRule {
    /// Returns the packet count of the rule's first counter.
    pub fn packets(&self) -> Option<u64> {
        attributes(find(&self.0, &[4])?).find_map(|(_, expression)| packets(expression))
    }

    pub fn handle(&self) -> Option<u64> {
        Some(u64::from_be_bytes(find(&self.0, &[3])?.try_into().ok()?))
    }

    /// Returns true if `text` occurs anywhere in the rule, such as in a set's name or in the
    /// comment.
    pub fn mentions(&self, text: &str) -> bool {
        self.contains(text.as_bytes())
    }

    /// Returns true if the rule contains `bytes` as a constant, such as an address that it compares
    /// with or translates to.
    pub fn has_constant(&self, bytes: &[u8]) -> bool {
        self.contains(&data(bytes).0)
    }

    fn contains(&self, part: &[u8]) -> bool {
        self.0.windows(part.len()).any(|window| window == part)
    }

    pub fn expressions(&self) -> impl Iterator<Item = &[u8]> {
        attributes(find(&self.0, &[4]).unwrap_or_default()).map(|(_, expression)| expression)
    }
}
