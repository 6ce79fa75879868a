//! Splits an `inet` table into an `ip` and an `ip6` table of the same name. This module does no
//! I/O.
//!
//! Some kernels, such as Docker Desktop's, support the `fib` expression in `ip` and `ip6` tables,
//! but not in `inet` tables. Splitting does not change how any packet is treated, because the
//! kernel attaches an `inet` chain to both the IPv4 and the IPv6 hook anyway.

use std::sync::Arc;

use super::{Chain, Family, Field, Rule, Step, Table, TableId};

impl TableId {
    /// Returns the IDs that this table's `ip` and `ip6` halves have if the table is split, in that
    /// order. Returns `None` unless this is one of Berth's `inet` tables.
    pub(super) fn halves(&self) -> Option<[Self; 2]> {
        let can_split = self.family == Family::Inet && super::is_own_table(&self.name);
        can_split.then(|| [Family::Ip, Family::Ip6].map(|family| Self::new(family, &self.name)))
    }
}

impl Table {
    /// Returns an `ip` and an `ip6` table that together do what this table does, or `None` if this
    /// is not one of Berth's `inet` tables. Each of the two tables gets all chains and sets, so
    /// that a rule never refers to a missing one.
    pub(super) fn halves(&self) -> Option<[Self; 2]> {
        let half = |id: TableId| {
            let is_ipv6 = id.family == Family::Ip6;
            let chain = |chain: &Chain| {
                let rules = chain.rules.iter();
                Chain {
                    rules: Arc::new(rules.filter_map(|rule| for_family(rule, is_ipv6)).collect()),
                    ..chain.clone()
                }
            };
            Self {
                id,
                sets: self.sets.clone(),
                chains: self.chains.iter().map(chain).collect(),
            }
        };
        Some(self.id.halves()?.map(half))
    }
}

/// Adapts a rule for an `ip` or `ip6` table, by removing the rule's conditions on the IP family.
/// Returns `None` if the rule applies only to the other family.
///
/// The rule must test the family before it takes any action, such as counting or marking the
/// packet.
fn for_family(rule: &Rule, is_ipv6: bool) -> Option<Rule> {
    let is_true = [Step::family(is_ipv6), !Step::family(!is_ipv6)];
    let mut rule = rule.clone();
    rule.steps.retain(|step| !is_true.contains(step));
    let is_false = |step: &Step| {
        matches!(
            step,
            Step::Compare {
                field: Field::Family,
                ..
            }
        )
    };
    (!rule.steps.iter().any(is_false)).then_some(rule)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::nftables::Hook;

    /// Promise: a rule for one family goes only to that family's table, and any other rule goes to
    /// both, in the same order. Another program's table is never split (control).
    #[test]
    fn each_half_has_its_familys_rules() {
        let forged = Rule::from([Field::HasReversePath.is(&[0; 4]), Step::Drop]);
        let table = |family, name, rules| Table {
            chains: vec![Chain::filter("sources", Hook::Prerouting, -150, rules)],
            ..Table::empty(TableId::new(family, name))
        };
        let rules = vec![
            Rule::from([Step::family(false), Step::Accept]),
            forged.clone(),
            Rule::from([Step::family(true), Step::Count]),
            Rule::from([!Step::family(false), Step::Return]),
        ];
        let ipv4 = vec![[Step::Accept].into(), forged.clone()];
        let ipv6 = vec![forged, [Step::Count].into(), [Step::Return].into()];
        assert_eq!(
            table(Family::Inet, "berth", rules.clone()).halves(),
            Some([
                table(Family::Ip, "berth", ipv4),
                table(Family::Ip6, "berth", ipv6)
            ])
        );
        assert_eq!(table(Family::Inet, "filter", rules).halves(), None);
    }
}
