//! Finds out which missing kernel features caused the kernel to reject an nftables table.
//!
//! The kernel answers `ENOENT` for any expression or chain type that it does not know, without
//! naming it. So each feature is tried alone, in a transaction that is validated but never applied.

use std::collections::BTreeSet;

use rustix::io::Errno;

use super::{Chain, ChainKind, Family, Field, Hook, Nftables, Step, Table, TableId, Transaction};
use crate::model::kernel_feature::KernelFeature;

/// The name of the test tables and chains with which we check whether the kernel has a feature.
const TRIAL: &str = "berth-trial";

impl Nftables {
    /// Returns the features that `tables` need and the kernel lacks.
    pub fn missing_features(&mut self, tables: &[Table]) -> Vec<KernelFeature> {
        let mut missing = Vec::new();
        // `KernelFeature` sorts each feature after its dependencies, so those are tested first.
        for feature in BTreeSet::from_iter(tables.iter().flat_map(needed_features)) {
            // Skip a feature that depends on a missing one. Its test would fail whether or not the
            // kernel has the feature itself.
            let is_unknown = missing.iter().any(|base| builds_on(feature, *base));
            if !is_unknown && trial(feature).is_some_and(|table| self.is_unsupported(&table)) {
                missing.push(feature);
            }
        }
        missing
    }

    /// Returns true if `table` is an `inet` table that uses the `fib` expression, and the kernel
    /// does not support `fib` in `inet` tables.
    pub(super) fn lacks_inet_fib_for(&mut self, table: &Table) -> bool {
        table.id.family == Family::Inet
            && steps(table).any(looks_up_route)
            && self.is_unsupported(&route_lookup_trial(Family::Inet))
    }

    /// Returns true if `table` uses the `reject` expression, and the kernel does not support
    /// `reject` in the table's family.
    pub(super) fn lacks_reject_for(&mut self, table: &Table) -> bool {
        let chain = Chain::regular(TRIAL, vec![[Step::Reset].into()]);
        steps(table).any(Step::is_reject)
            && self.is_unsupported(&trial_table(table.id.family, chain))
    }

    fn is_unsupported(&mut self, table: &Table) -> bool {
        let mut changes = Transaction::default();
        changes.replace_table(table);
        let code = self.check(changes).err();
        let code = code.and_then(|error| Errno::from_io_error(&error));
        matches!(
            code,
            Some(Errno::NOENT | Errno::OPNOTSUPP | Errno::AFNOSUPPORT)
        )
    }
}

fn steps(table: &Table) -> impl Iterator<Item = &Step> {
    let rules = table.chains.iter().flat_map(|chain| chain.rules.iter());
    rules.flat_map(|rule| &rule.steps)
}

fn looks_up_route(step: &Step) -> bool {
    step.expression_names().any(|name| name == "fib")
}

fn needed_features(table: &Table) -> BTreeSet<KernelFeature> {
    let family = table.id.family;
    let mut needed = BTreeSet::from([KernelFeature::Nftables]);
    needed.extend((family == Family::Arp).then_some(KernelFeature::ArpTables));
    let is_nat = |chain: &Chain| matches!(chain.base, Some((ChainKind::Nat, ..)));
    needed.extend(
        table
            .chains
            .iter()
            .any(is_nat)
            .then_some(KernelFeature::NatChains),
    );
    for step in steps(table) {
        if let Step::AddConnectionMark(_)
        | Step::Compare {
            field: Field::ConnectionMark,
            ..
        } = step
        {
            needed.insert(KernelFeature::ConnectionMarks);
        }
        needed.extend(step.expression_names().filter_map(|name| match name {
            "ct" | "notrack" => Some(KernelFeature::Conntrack),
            "nat" => Some(KernelFeature::Nat),
            "masq" => Some(KernelFeature::Masquerade),
            "counter" | "dynset" => Some(KernelFeature::Counters),
            "numgen" => Some(KernelFeature::RandomNumbers),
            "fib" if family == Family::Ip => Some(KernelFeature::Ipv4RouteLookups),
            "fib" if family == Family::Ip6 => Some(KernelFeature::Ipv6RouteLookups),
            _ => None,
        }));
    }
    needed
}

/// Returns true if the kernel must have `base` before we can test whether it has `feature`.
fn builds_on(feature: KernelFeature, base: KernelFeature) -> bool {
    use KernelFeature::{ConnectionMarks, Conntrack, Nftables};
    base == Nftables || feature == ConnectionMarks && base == Conntrack
}

/// Returns the smallest table that needs `feature`, or `None` if the feature is not part of
/// nftables.
fn trial(feature: KernelFeature) -> Option<Table> {
    // A regular chain has no hook or chain type, so the kernel does not check whether its rules are
    // allowed there. That lets us test NAT expressions without a NAT chain.
    let with_step = |step| trial_table(Family::Inet, Chain::regular(TRIAL, vec![[step].into()]));
    Some(match feature {
        KernelFeature::Nftables => trial_table(
            Family::Inet,
            Chain::filter(TRIAL, Hook::Input, 0, Vec::new()),
        ),
        KernelFeature::ArpTables => trial_table(
            Family::Arp,
            Chain::filter(TRIAL, Hook::ArpOutput, 0, Vec::new()),
        ),
        KernelFeature::NatChains => trial_table(
            Family::Inet,
            Chain::nat(TRIAL, Hook::Postrouting, 0, Vec::new()),
        ),
        KernelFeature::Conntrack => with_step(Field::ConnectionState.has_any(1)),
        KernelFeature::ConnectionMarks => with_step(Field::ConnectionMark.has_any(1)),
        KernelFeature::Nat => with_step(Step::KeepSource { is_ipv6: false }),
        KernelFeature::Masquerade => with_step(Step::Masquerade),
        KernelFeature::Counters => with_step(Step::Count),
        KernelFeature::RandomNumbers => with_step(Field::Random { first: 0, count: 2 }.is(&[0; 4])),
        KernelFeature::Ipv4RouteLookups => route_lookup_trial(Family::Ip),
        KernelFeature::Ipv6RouteLookups => route_lookup_trial(Family::Ip6),
        KernelFeature::Veth
        | KernelFeature::Vxlan
        | KernelFeature::Vlan
        | KernelFeature::Ipvlan
        | KernelFeature::RoutingRules => return None,
    })
}

fn route_lookup_trial(family: Family) -> Table {
    let rule = [Field::DestinationType.is(&[0; 4])].into();
    trial_table(family, Chain::regular(TRIAL, vec![rule]))
}

fn trial_table(family: Family, chain: Chain) -> Table {
    Table {
        chains: vec![chain],
        ..Table::empty(TableId::new(family, TRIAL))
    }
}
