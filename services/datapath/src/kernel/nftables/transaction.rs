//! Encodes a list of nftables changes as one netlink batch. This module does no I/O.

use netlink_packet_core::{NLM_F_APPEND, NLM_F_CREATE};

use super::{Chain, ChainKind, Element, Hook, Rule, Set, Table, TableId};
use crate::kernel::netlink::{Attributes, SEQUENCE, netfilter_message};

pub(super) const SUBSYSTEM: u16 = 10;
const BATCH_BEGIN: u16 = 16;
const BATCH_END: u16 = 17;
const NEW_TABLE: u16 = 0;
const DELETE_TABLE: u16 = 2;
const NEW_CHAIN: u16 = 3;
const DELETE_CHAIN: u16 = 5;
const NEW_RULE: u16 = 6;
const DELETE_RULE: u16 = 8;
const NEW_SET: u16 = 9;
const DELETE_SET: u16 = 11;
const NEW_ELEMENTS: u16 = 12;
const DELETE_ELEMENTS: u16 = 14;
/// The maximum number of set elements in one message. They must all fit into a single netlink
/// attribute.
const ELEMENTS_PER_MESSAGE: usize = 500;

/// The netlink sequence number of Berth's transactions. The kernel repeats it in the notification
/// that ends a transaction, so the agent can tell its own changes from those of other programs.
pub const OWN_SEQUENCE: [u8; 4] = *b"brth";

#[derive(Debug, Default)]
pub struct Transaction(Vec<u8>);

impl Transaction {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Encodes the batch. If `commits` is false, the end marker is left out, so the kernel
    /// validates the batch and then discards it.
    pub fn encode(self, commits: bool) -> Vec<u8> {
        let marker = |kind| netfilter_message(kind, 0, 0, SUBSYSTEM, &[]);
        // Insert the batch's begin and end messages into the existing buffer. A batch can have many
        // megabytes, and copying it would double the memory use.
        let mut batch = self.0;
        batch.splice(..0, marker(BATCH_BEGIN));
        batch[SEQUENCE].copy_from_slice(&OWN_SEQUENCE);
        if commits {
            batch.extend(marker(BATCH_END));
        }
        batch
    }

    /// Appends one message to the batch. Every message starts with the table's name as attribute 1.
    fn push(&mut self, kind: u16, flags: u16, table: &TableId, rest: Attributes) {
        let body = [Attributes::new().text(1, &table.name).0, rest.0].concat();
        let family = table.family as u8;
        self.0.extend(netfilter_message(
            SUBSYSTEM << 8 | kind,
            flags,
            family,
            0,
            &body,
        ));
    }

    /// Deletes a table. It is created first, so that the deletion succeeds even if the table did
    /// not exist.
    pub fn delete_table(&mut self, table: &TableId) {
        self.push(NEW_TABLE, NLM_F_CREATE, table, Attributes::new());
        self.push(DELETE_TABLE, 0, table, Attributes::new());
    }

    /// Deletes the table and creates it again with the given contents. A table without chains is
    /// only deleted.
    pub fn replace_table(&mut self, table: &Table) {
        let id = &table.id;
        self.delete_table(id);
        if table.chains.is_empty() {
            return;
        }
        self.push(NEW_TABLE, NLM_F_CREATE, id, Attributes::new());
        // Add all chains first, because set elements and rules may jump to any of them.
        for chain in &table.chains {
            self.add_chain(id, chain);
        }
        for set in &table.sets {
            self.add_set(id, set);
        }
        for chain in &table.chains {
            self.add_rules(id, chain);
        }
    }

    /// Adds a set together with its elements.
    pub(super) fn add_set(&mut self, table: &TableId, set: &Set) {
        // The kernel requires an ID that is unique within the batch, so use the batch's current
        // length.
        let attributes = set.encode().number(10, self.0.len() as u32);
        self.push(NEW_SET, NLM_F_CREATE, table, attributes);
        self.add_elements(table, &set.name, &*set.elements, None);
    }

    pub(super) fn delete_set(&mut self, table: &TableId, set: &str) {
        self.push(DELETE_SET, 0, table, Attributes::new().text(2, set));
    }

    pub(super) fn delete_chain(&mut self, table: &TableId, chain: &str) {
        self.push(DELETE_CHAIN, 0, table, Attributes::new().text(3, chain));
    }

    pub(super) fn add_rules(&mut self, table: &TableId, chain: &Chain) {
        for rule in chain.rules.iter() {
            self.add_rule(table, &chain.name, rule, None);
        }
    }

    /// Adds a chain, without its rules.
    pub(super) fn add_chain(&mut self, table: &TableId, chain: &Chain) {
        let mut attributes = Attributes::new().text(3, &chain.name);
        if let Some((kind, hook, priority)) = &chain.base {
            let number = match hook {
                Hook::Prerouting | Hook::ArpInput => 0,
                Hook::Input | Hook::ArpOutput | Hook::Egress(_) => 1,
                Hook::Forward => 2,
                Hook::Output => 3,
                Hook::Postrouting => 4,
            };
            let mut place = Attributes::new()
                .number(1, number)
                .number(2, priority.cast_unsigned());
            if let Hook::Egress(interface) = hook {
                place = place.text(3, interface);
            }
            let kind = match kind {
                ChainKind::Filter => "filter",
                ChainKind::Nat => "nat",
            };
            attributes = attributes.nested(4, place).text(7, kind);
        }
        self.push(NEW_CHAIN, NLM_F_CREATE, table, attributes);
    }

    /// Inserts a rule before the rule whose handle is `before`. If `before` is `None`, appends it
    /// to the chain.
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
        let attributes = Attributes::new()
            .text(2, chain)
            .bytes(3, &handle.to_be_bytes());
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
        elements: impl IntoIterator<Item = &'a Element>,
        timeout_ms: Option<u64>,
    ) {
        let encoded = elements
            .into_iter()
            .map(|element| element.encode(timeout_ms));
        self.push_elements(NEW_ELEMENTS, NLM_F_CREATE, table, set, encoded);
    }

    pub fn delete_elements<'a>(
        &mut self,
        table: &TableId,
        set: &str,
        elements: impl IntoIterator<Item = &'a Element>,
    ) {
        let encoded = elements.into_iter().map(Element::encode_key);
        self.push_elements(DELETE_ELEMENTS, 0, table, set, encoded);
    }

    fn push_elements(
        &mut self,
        kind: u16,
        flags: u16,
        table: &TableId,
        set: &str,
        elements: impl Iterator<Item = Attributes>,
    ) {
        let mut elements = elements.peekable();
        while elements.peek().is_some() {
            let part = elements.by_ref().take(ELEMENTS_PER_MESSAGE);
            let list = part.fold(Attributes::new(), |list, element| list.nested(1, element));
            self.push(
                kind,
                flags,
                table,
                Attributes::new().text(2, set).nested(3, list),
            );
        }
    }
}
