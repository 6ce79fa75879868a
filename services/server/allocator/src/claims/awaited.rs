//! Decides which earmarks to set for IPClaims, and which earmarks to withdraw. An earmark
//! reserves an address for a claim that cannot be created yet, because a pod still has the
//! address or it is cooling.

use berth_domain::Ledger;
use berth_domain::address::parse;
use berth_domain::command::AwaitAddress;
use berth_domain::id::{ClaimIdentity, ClaimName};
use berth_domain::row::AddressState;
use berth_domain::version::V13;
use berth_proto::v1::DeclaredState;
use berthd_facts::Facts;
use berthd_facts::declared::Declared;
use std::net::IpAddr;

/// Returns the commands that earmark `addresses` for the claim `name`, if at least one of them is
/// not free yet, for example because a pod has it or it is cooling. Addresses that a claim already
/// has or waits for are left out.
pub fn earmarks(ledger: &Ledger, name: &ClaimName, addresses: &[IpAddr]) -> Vec<AwaitAddress> {
    let is_busy = |at: &IpAddr| {
        !matches!(
            ledger.address_state(*at),
            None | Some(AddressState::Free { .. } | AddressState::Excluded)
        )
    };
    let unclaimed = addresses
        .iter()
        .filter(|at| ledger.claim_with(**at).is_none());
    if !unclaimed.clone().any(is_busy) || ledger.claim_named(name).is_some() {
        return Vec::new();
    }
    let command = |at: &IpAddr| AwaitAddress {
        address: *at,
        claim: name.clone(),
        is_awaited: true,
    };
    unclaimed
        .filter(|at| awaited_by(ledger, **at).is_none())
        .map(command)
        .collect()
}

/// Returns the name of the claim that waits for `address`, if any.
pub(super) fn awaited_by(ledger: &Ledger, address: IpAddr) -> Option<&ClaimName> {
    ledger.earmark(address)?.awaited_by.as_ref()
}

/// Returns the commands that earmark the addresses of refused IPClaims, and those that withdraw the
/// earmarks that are no longer wanted.
pub fn due(ledger: &Ledger, facts: &Facts) -> Vec<AwaitAddress> {
    if ledger.version() < V13 || ledger.is_recovering() {
        return Vec::new();
    }
    let mut due = Vec::new();
    for row in ledger.awaited_addresses() {
        if let Some(name) = &row.awaited_by
            && is_known_unwanted(ledger, facts, name, row.address)
        {
            due.push(AwaitAddress {
                address: row.address,
                claim: name.clone(),
                is_awaited: false,
            });
        }
    }
    for cluster in facts.clusters_with_source() {
        for object in facts.unsettled(&cluster) {
            if object.fact.state() == DeclaredState::Refused
                && let Some(name) = object.claim(&cluster)
            {
                due.extend(earmarks(ledger, &name, &named_addresses(&object)));
            }
        }
    }
    due
}

fn named_addresses(object: &Declared) -> Vec<IpAddr> {
    let is_deleted = object.is_gone || object.fact.state() == DeclaredState::Terminating;
    let texts = object.fact.addresses.iter().filter(|_| !is_deleted);
    texts.flat_map(|text| parse::address(text)).collect()
}

fn is_known_unwanted(ledger: &Ledger, facts: &Facts, name: &ClaimName, address: IpAddr) -> bool {
    if ledger.claim_named(name).is_some() || ledger.claim_with(address).is_some() {
        return true;
    }
    let is_named = || {
        let is_of_annotation =
            matches!(&name.identity, ClaimIdentity::Key(key) if key.address().is_some());
        let objects = facts.unsettled_in(&name.cluster, &name.namespace);
        is_of_annotation && facts.is_address_named(name, &[address], |_, _| true)
            || objects.iter().any(|object| {
                object.claim(&name.cluster).as_ref() == Some(name)
                    && named_addresses(object).contains(&address)
            })
    };
    // The reports can stop or resume during the lookup, so check them before and after it.
    let is_current = || !facts.may_miss_names(&name.cluster);
    is_current() && !is_named() && is_current()
}
