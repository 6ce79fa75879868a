//! Changes to nftables, encoded as one batch. Pure.

use netlink_packet_core::{NLM_F_APPEND, NLM_F_CREATE};

use super::{Chain, Hook, Key, Rule, Set, Table, TableId};
use crate::kernel::netlink::{Attributes, netfilter_message};

pub(super) const SUBSYSTEM: u16 = 10;
const BATCH_BEGIN: u16 = 16;
const BATCH_END: u16 = 17;
const NEW_TABLE: u16 = 0;
const DELETE_TABLE: u16 = 2;
const NEW_CHAIN: u16 = 3;
const NEW_RULE: u16 = 6;
const DELETE_RULE: u16 = 8;
const NEW_SET: u16 = 9;
const NEW_ELEMENTS: u16 = 12;
const DELETE_ELEMENTS: u16 = 14;
const SET_HAS_TIMEOUTS: u32 = 0x10;
/// So many fit into one attribute.
const ELEMENTS_PER_MESSAGE: usize = 1_000;

#[derive(Debug, Default)]
pub struct Transaction(Vec<u8>);

impl Transaction {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The kernel checks and then discards a batch that has no end.
    pub(super) fn encode(self, commits: bool) -> Vec<u8> {
        let marker = |kind| netfilter_message(kind, 0, (0, SUBSYSTEM), &[]);
        let end = if commits {
            marker(BATCH_END)
        } else {
            Vec::new()
        };
        [marker(BATCH_BEGIN), self.0, end].concat()
    }

    /// Attribute 1 of every message names the table.
    fn push(&mut self, kind: u16, flags: u16, table: &TableId, rest: Attributes) {
        let body = [Attributes::new().text(1, &table.name).0, rest.0].concat();
        let family = (table.family as u8, 0);
        self.0.extend(netfilter_message(
            SUBSYSTEM << 8 | kind,
            flags,
            family,
            &body,
        ));
    }

    /// It need not exist.
    pub fn delete_table(&mut self, table: &TableId) {
        self.push(NEW_TABLE, NLM_F_CREATE, table, Attributes::new());
        self.push(DELETE_TABLE, 0, table, Attributes::new());
    }

    /// A table without chains is only deleted.
    pub fn replace_table(&mut self, table: &Table) {
        let id = &table.id;
        self.delete_table(id);
        if table.chains.is_empty() {
            return;
        }
        self.push(NEW_TABLE, NLM_F_CREATE, id, Attributes::new());
        for set in &table.sets {
            self.add_set(id, set);
            self.add_elements(id, set.name, &set.elements, None);
        }
        // All chains first, because a rule may jump to a later one.
        for chain in &table.chains {
            self.add_chain(id, chain);
        }
        for chain in &table.chains {
            for rule in &chain.rules {
                self.add_rule(id, chain.name, rule, None);
            }
        }
    }

    fn add_set(&mut self, table: &TableId, set: &Set) {
        // nft's numbers of ipv4_addr, ipv6_addr and ether_addr. It needs them to list the set.
        let address = |is_ipv6| if is_ipv6 { (8, 16) } else { (7, 4) };
        let (key_type, key_bytes) = match set.key {
            Key::Address { is_ipv6 } => address(is_ipv6),
            Key::AddressAndMac { is_ipv6 } => (address(is_ipv6).0 << 6 | 9, address(is_ipv6).1 + 8),
        };
        let attributes = Attributes::new()
            .text(2, set.name)
            .number(3, u32::from(set.has_timeouts) * SET_HAS_TIMEOUTS)
            .number(4, key_type)
            .number(5, key_bytes)
            // The kernel wants an id that is unique in the batch.
            .number(10, self.0.len() as u32);
        self.push(NEW_SET, NLM_F_CREATE, table, attributes);
    }

    fn add_chain(&mut self, table: &TableId, chain: &Chain) {
        let mut attributes = Attributes::new().text(3, chain.name);
        if let Some((kind, hook, priority)) = &chain.base {
            let number = match hook {
                Hook::Prerouting => 0,
                Hook::ArpOutput | Hook::Egress(_) => 1,
                Hook::Output => 3,
                Hook::Postrouting => 4,
            };
            let mut place = Attributes::new()
                .number(1, number)
                .number(2, priority.cast_unsigned());
            if let Hook::Egress(interface) = hook {
                place = place.text(3, interface);
            }
            attributes = attributes.nested(4, place).text(7, kind);
        }
        self.push(NEW_CHAIN, NLM_F_CREATE, table, attributes);
    }

    /// Before the rule with the handle `before`, or at the end.
    pub fn add_rule(&mut self, table: &TableId, chain: &str, rule: &Rule, before: Option<u64>) {
        let mut attributes = Attributes::new().text(2, chain).nested(4, rule.encode());
        if let Some(comment) = &rule.comment {
            let header = [0, comment.len() as u8 + 1];
            attributes = attributes.bytes(7, &[&header, comment.as_bytes(), &[0]].concat());
        }
        match before {
            Some(handle) => {
                let attributes = attributes.bytes(6, &handle.to_be_bytes());
                self.push(NEW_RULE, NLM_F_CREATE, table, attributes);
            }
            None => self.push(NEW_RULE, NLM_F_CREATE | NLM_F_APPEND, table, attributes),
        }
    }

    pub fn delete_rule(&mut self, table: &TableId, chain: &str, handle: u64) {
        let attributes = Attributes::new().text(2, chain);
        let attributes = attributes.bytes(3, &handle.to_be_bytes());
        self.push(DELETE_RULE, 0, table, attributes);
    }

    pub fn flush_chain(&mut self, table: &TableId, chain: &str) {
        self.push(DELETE_RULE, 0, table, Attributes::new().text(2, chain));
    }

    pub fn flush_set(&mut self, table: &TableId, set: &str) {
        self.push(DELETE_ELEMENTS, 0, table, Attributes::new().text(2, set));
    }

    pub fn add_elements<'a>(
        &mut self,
        table: &TableId,
        set: &str,
        keys: impl IntoIterator<Item = &'a Vec<u8>>,
        timeout_ms: Option<u64>,
    ) {
        for list in element_lists(set, keys, timeout_ms) {
            self.push(NEW_ELEMENTS, NLM_F_CREATE, table, list);
        }
    }

    pub fn delete_elements<'a>(
        &mut self,
        table: &TableId,
        set: &str,
        keys: impl IntoIterator<Item = &'a Vec<u8>>,
    ) {
        for list in element_lists(set, keys, None) {
            self.push(DELETE_ELEMENTS, 0, table, list);
        }
    }
}

fn element_lists<'a>(
    set: &str,
    keys: impl IntoIterator<Item = &'a Vec<u8>>,
    timeout_ms: Option<u64>,
) -> Vec<Attributes> {
    let element = |key: &[u8]| {
        let element = Attributes::new().nested(1, Attributes::new().bytes(1, key));
        match timeout_ms {
            Some(timeout_ms) => element.bytes(4, &timeout_ms.to_be_bytes()),
            None => element,
        }
    };
    let list = |keys: &[&Vec<u8>]| {
        let add = |list: Attributes, key: &&Vec<u8>| list.nested(1, element(key));
        let elements = keys.iter().fold(Attributes::new(), add);
        Attributes::new().text(2, set).nested(3, elements)
    };
    let keys: Vec<&Vec<u8>> = keys.into_iter().collect();
    keys.chunks(ELEMENTS_PER_MESSAGE).map(list).collect()
}
