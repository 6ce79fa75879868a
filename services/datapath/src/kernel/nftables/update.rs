//! Computes the transaction that changes one version of an nftables table into another. This module
//! does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Chain, Set, Table, TableId, Transaction};

/// A callback that adds or deletes set elements in a transaction, for the table with the given ID.
/// It lets a caller write very large sets without keeping a copy of their elements in the
/// [`Table`].
pub type Fill<'a> = &'a dyn Fn(&mut Transaction, &TableId);

/// Returns a transaction that turns `old[i]` into `new[i]`, for each index `i`. Returns `None` if
/// an incremental update is not possible. The caller must then replace the tables.
pub fn diff_tables(old: &[Table], new: &[Table]) -> Option<Transaction> {
    diff_tables_and_fill(old, new, &|_, _| {})
}

/// Like [`diff_tables`], but also includes the changes that `fill` makes to each table's elements.
pub(super) fn diff_tables_and_fill(
    old: &[Table],
    new: &[Table],
    fill: Fill,
) -> Option<Transaction> {
    let mut changes = Transaction::default();
    for (old, new) in old.iter().zip(new) {
        add_differences(&mut changes, old, new, fill)?;
    }
    Some(changes)
}

fn add_differences(changes: &mut Transaction, old: &Table, new: &Table, fill: Fill) -> Option<()> {
    if old.chains.is_empty() || new.chains.is_empty() {
        return None;
    }
    let mut old_sets: BTreeMap<&str, &Set> = old.sets.iter().map(|set| (&*set.name, set)).collect();
    let mut old_chains: BTreeMap<&str, &Chain> = old
        .chains
        .iter()
        .map(|chain| (&*chain.name, chain))
        .collect();
    let id = &new.id;
    // Add chains first, then sets, and then rules. The order matters because a set can refer to a
    // chain, and a rule can refer to both.
    let mut to_fill = Vec::new();
    for chain in &new.chains {
        match old_chains.remove(&*chain.name) {
            Some(known) if known == chain => continue,
            Some(known) if known.base != chain.base => return None,
            Some(_) => changes.flush_chain(id, &chain.name),
            None => changes.add_chain(id, chain),
        }
        to_fill.push(chain);
    }
    for set in &new.sets {
        match old_sets.remove(&*set.name) {
            Some(known) if (known.key, known.kind) != (set.key, set.kind) => return None,
            Some(known) if Arc::ptr_eq(&known.elements, &set.elements) => {}
            Some(Set { elements, .. }) => {
                changes.delete_elements(id, &set.name, elements.difference(&set.elements));
                changes.add_elements(id, &set.name, set.elements.difference(elements), None);
            }
            None => changes.add_set(id, set),
        }
    }
    to_fill
        .into_iter()
        .for_each(|chain| changes.add_rules(id, chain));
    fill(changes, id);
    // Delete obsolete rules first, then sets, and then chains, because the kernel refuses to delete
    // anything that is still referenced.
    old_chains
        .keys()
        .for_each(|chain| changes.flush_chain(id, chain));
    old_sets.keys().for_each(|set| changes.delete_set(id, set));
    old_chains
        .keys()
        .for_each(|chain| changes.delete_chain(id, chain));
    Some(())
}
