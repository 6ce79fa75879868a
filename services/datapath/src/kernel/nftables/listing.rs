//! Reads chains and rules, as far as Berth needs to understand them.

use std::io;

use netlink_packet_core::NLM_F_DUMP;

use super::rule::data;
use super::transaction::SUBSYSTEM;
use super::{Family, Nftables, Set, SetKind, Summary, Table, TableId};
use crate::kernel::netlink::{
    Attributes, attributes, find, find_text, netfilter_body, netfilter_message,
};

pub(super) const GET_TABLE: u16 = 1;
pub(super) const GET_CHAIN: u16 = 4;
const GET_RULE: u16 = 7;
pub(super) const GET_ELEMENTS: u16 = 13;
const INPUT_HOOK: [u8; 4] = 1u32.to_be_bytes();
const FORWARD_HOOK: [u8; 4] = 2u32.to_be_bytes();
pub(super) const DORMANT: u32 = 1;
/// The kernel's time to list a set grows with the square of its size.
const COUNTED_MAX: usize = 1_024;
const DROP: [u8; 4] = [0; 4];

/// A chain that sees forwarded packets, or those for the node itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BaseChain {
    pub table: TableId,
    pub name: String,
    pub is_input: bool,
    pub priority: i32,
    pub has_drop_policy: bool,
}

/// One rule, still encoded.
#[derive(Debug)]
pub struct ListedRule(Vec<u8>);

impl Nftables {
    pub(super) fn list<T>(
        &mut self,
        kind: u16,
        family: u8,
        filter: Attributes,
        mut read: impl FnMut(u8, &[u8]) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let request = netfilter_message(SUBSYSTEM << 8 | kind, NLM_F_DUMP, (family, 0), &filter.0);
        self.0.exchange(&request, |message| {
            netfilter_body(message).and_then(|(family, body)| read(family, body))
        })
    }

    pub fn has_table(&mut self, table: &TableId) -> io::Result<bool> {
        Ok(self.table(table)?.is_some())
    }

    /// Other programs' tables that see IP packets.
    pub fn foreign_tables(&mut self) -> io::Result<Vec<TableId>> {
        self.list(GET_TABLE, 0, Attributes::new(), |family, table| {
            let mut families = [Family::Inet, Family::Ip, Family::Ip6, Family::Netdev].into_iter();
            let name = find_text(table, &[1]).filter(|name| !name.starts_with("berth"))?;
            Some(TableId::new(
                families.find(|known| *known as u8 == family)?,
                name,
            ))
        })
    }

    /// Each with its table and its hook's number. The kernel lists chains only for a whole family.
    pub fn hooked_chains(&mut self, family: Family) -> io::Result<Vec<(TableId, String, u32)>> {
        self.list(GET_CHAIN, family as u8, Attributes::new(), |_, chain| {
            let hook = u32::from_be_bytes(*find(chain, &[4, 1])?.first_chunk()?);
            let table = TableId::new(family, find_text(chain, &[1])?);
            Some((table, find_text(chain, &[3])?.to_owned(), hook))
        })
    }

    /// The chains that a verdict map jumps or goes to.
    pub fn chains_of_map(&mut self, table: &TableId, map: &str) -> io::Result<Vec<String>> {
        let filter = Attributes::new().text(1, &table.name).text(2, map);
        let lists = self.list(GET_ELEMENTS, table.family as u8, filter, |_, list| {
            let chains = attributes(find(list, &[3])?)
                .filter_map(|(_, element)| find_text(element, &[2, 2, 2]));
            Some(Vec::from_iter(chains.map(str::to_owned)))
        });
        Ok(lists?.concat())
    }

    /// Its attributes.
    fn table(&mut self, table: &TableId) -> io::Result<Option<Vec<u8>>> {
        let named = |_, one: &[u8]| (find_text(one, &[1])? == table.name).then(|| one.to_vec());
        let found = self.list(GET_TABLE, table.family as u8, Attributes::new(), named);
        Ok(found?.pop())
    }

    /// Whether the kernel's table is active, and has as many rules, and as many elements in its maps and small sets.
    pub fn is_intact(&mut self, table: &Table) -> bool {
        let is_counted = |set: &&Set| {
            set.kind == SetKind::Jumps
                || set.kind == SetKind::Plain && set.elements.len() <= COUNTED_MAX
        };
        self.rule_count(&table.id) == table.rule_count()
            && !self.is_dormant(&table.id)
            && table.sets.iter().filter(is_counted).all(|set| {
                self.element_count(&table.id, &set.name)
                    .is_ok_and(|count| count == set.elements.len())
            })
    }

    fn is_dormant(&mut self, table: &TableId) -> bool {
        let found = self.table(table).ok().flatten().unwrap_or_default();
        let flags = find(&found, &[2]).and_then(|flags| flags.first_chunk());
        flags.is_some_and(|flags| u32::from_be_bytes(*flags) & DORMANT != 0)
    }

    pub fn element_count(&mut self, table: &TableId, set: &str) -> io::Result<usize> {
        let filter = Attributes::new().text(1, &table.name).text(2, set);
        let counts = self.list(GET_ELEMENTS, table.family as u8, filter, |_, list| {
            Some(attributes(find(list, &[3])?).count())
        });
        Ok(counts?.iter().sum())
    }

    /// Those of one chain, or of the whole table. Empty if it does not exist.
    pub fn rules(&mut self, table: &TableId, chain: Option<&str>) -> io::Result<Vec<ListedRule>> {
        let filter = Attributes::new().text(1, &table.name);
        let filter = chain
            .into_iter()
            .fold(filter, |all, name| all.text(2, name));
        self.list(GET_RULE, table.family as u8, filter, |_, rule| {
            Some(ListedRule(rule.to_vec()))
        })
    }

    /// The keys of a set's elements that have not expired.
    pub fn element_keys(&mut self, table: &TableId, set: &str) -> io::Result<Vec<Vec<u8>>> {
        let filter = Attributes::new().text(1, &table.name).text(2, set);
        let lists = self.list(GET_ELEMENTS, table.family as u8, filter, |_, list| {
            let keys = attributes(find(list, &[3])?).filter_map(|(_, one)| find(one, &[1, 1]));
            Some(Vec::from_iter(keys.map(<[u8]>::to_vec)))
        });
        Ok(lists?.concat())
    }

    /// The key and the packets of each element that has a counter.
    pub fn counted_elements(
        &mut self,
        table: &TableId,
        set: &str,
    ) -> io::Result<Vec<(Vec<u8>, u64)>> {
        let filter = Attributes::new().text(1, &table.name).text(2, set);
        let lists = self.list(GET_ELEMENTS, table.family as u8, filter, |_, list| {
            let counted = attributes(find(list, &[3])?).filter_map(|(_, element)| {
                Some((
                    find(element, &[1, 1])?.to_vec(),
                    packets(find(element, &[7])?)?,
                ))
            });
            Some(Vec::from_iter(counted))
        });
        Ok(lists?.concat())
    }

    /// Of all tables, and how many chains there are in all.
    pub fn base_chains(&mut self) -> io::Result<(Vec<BaseChain>, usize)> {
        let mut count = 0;
        let found = self.list(GET_CHAIN, 0, Attributes::new(), |family, chain| {
            count += 1;
            let mut families = [Family::Inet, Family::Ip, Family::Ip6].into_iter();
            let family = families.find(|known| *known as u8 == family)?;
            let hook =
                find(chain, &[4, 1]).filter(|hook| *hook == FORWARD_HOOK || *hook == INPUT_HOOK)?;
            let priority = find(chain, &[4, 2]).and_then(|bytes| bytes.try_into().ok());
            Some(BaseChain {
                table: TableId::new(family, find_text(chain, &[1])?),
                name: find_text(chain, &[3])?.to_owned(),
                is_input: hook == INPUT_HOOK,
                priority: priority.map_or(0, i32::from_be_bytes),
                has_drop_policy: find(chain, &[5]) == Some(&DROP),
            })
        })?;
        Ok((found, count))
    }
}

fn packets(expression: &[u8]) -> Option<u64> {
    find_text(expression, &[1]).filter(|name| *name == "counter")?;
    Some(u64::from_be_bytes(
        find(expression, &[2, 2])?.try_into().ok()?,
    ))
}

impl ListedRule {
    /// By its first counter.
    pub fn packets(&self) -> Option<u64> {
        attributes(find(&self.0, &[4])?).find_map(|(_, expression)| packets(expression))
    }

    pub fn summary(&self) -> Summary {
        Summary::of_expressions(find(&self.0, &[4]).unwrap_or_default())
    }

    /// Of the connection's original destination.
    pub fn original(&self, family: Family) -> Summary {
        Summary::original_of_expressions(
            find(&self.0, &[4]).unwrap_or_default(),
            family == Family::Ip6,
        )
    }

    pub fn handle(&self) -> Option<u64> {
        Some(u64::from_be_bytes(find(&self.0, &[3])?.try_into().ok()?))
    }

    /// Whether a name, a comment or any other part of the rule has this text.
    pub fn mentions(&self, text: &str) -> bool {
        self.contains(text.as_bytes())
    }

    /// Whether it compares an address with these bytes. `nft` loads only the whole bytes of a prefix if it can.
    pub fn has_address(&self, bytes: &[u8]) -> bool {
        let loads = |offset| {
            Attributes::new()
                .number(3, offset)
                .number(4, bytes.len() as u32)
        };
        let offsets = [8, 12, 16, 24].map(loads);
        self.has_constant(bytes) && offsets.iter().any(|load| self.contains(&load.0))
    }

    /// Whether it compares with these bytes, or translates to them.
    pub fn has_constant(&self, bytes: &[u8]) -> bool {
        self.contains(&data(bytes).0)
    }

    fn contains(&self, part: &[u8]) -> bool {
        self.0.windows(part.len()).any(|window| window == part)
    }

    pub fn expressions(&self) -> impl Iterator<Item = &[u8]> {
        attributes(find(&self.0, &[4]).unwrap_or_default()).map(|(_, expression)| expression)
    }

    /// Whether it drops or rejects every packet that reaches it.
    pub fn refuses_all(&self) -> bool {
        let matters = |one: &&[u8]| !matches!(find_text(one, &[1]), Some("counter" | "log"));
        self.expressions().find(matters).is_some_and(refuses)
    }

    /// Whether it drops or rejects some packets, or leaves the verdict to a map.
    pub fn may_refuse(&self) -> bool {
        self.expressions().any(refuses) || self.verdict_map().is_some()
    }

    /// The name of the map that gives its verdict.
    pub fn verdict_map(&self) -> Option<&str> {
        let lookup = self.expressions().find(|one| {
            find_text(one, &[1]) == Some("lookup") && find(one, &[2, 3]) == Some(&[0; 4])
        });
        find_text(lookup?, &[2, 1])
    }

    /// The chain that it jumps or goes to.
    pub fn next_chain(&self) -> Option<&str> {
        let last = self
            .expressions()
            .last()
            .filter(|one| find_text(one, &[1]) == Some("immediate"));
        find_text(last?, &[2, 2, 2, 2])
    }
}

fn refuses(expression: &[u8]) -> bool {
    match find_text(expression, &[1]) {
        Some("reject") => true,
        // iptables' own extension.
        Some("target") => find_text(expression, &[2, 1]) == Some("REJECT"),
        Some("immediate") => find(expression, &[2, 2, 2, 1]) == Some(&DROP),
        _ => false,
    }
}
