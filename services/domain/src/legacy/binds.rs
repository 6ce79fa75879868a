//! Old rules for nodes, and for giving addresses to pods and taking them back.

use crate::address::contains_address;
use crate::ledger::Ledger;
use crate::version::V5;
use std::net::IpAddr;

old_rules! {
    /// An ADD did not find an address that was bound ahead under another network name.
    requires_same_network_name before V5;
    /// A static ADD without the agent was accepted although the previous boot's session was open.
    ignores_sessions_of_other_boots before V5;
    /// A node that was registered by name only had to be replaced to get a machine identity.
    replaces_node_to_add_identity before V5;
    /// A released address cooled for the whole period even on a full node in exclusive mode.
    never_shortens_cooling before V5;
    /// Any other boot ID proved a reboot, even if the claim's holder was imported without one.
    trusts_empty_boot_of_holder before V6;
    /// Any other boot ID proved a reboot, even if a migration's standby was imported without one.
    trusts_empty_boot_of_standby before V7;
    /// A live migration compared network names even if the source pod was imported.
    trusts_imported_network_name before V7;
    /// Neither an import nor `reclaim` could take an address that the audit had withheld.
    keeps_withheld_addresses before V7;
}

/// Returns the function with which a repair searches a row's addresses. Before cluster version 5,
/// it treated an IPv4 address and its IPv4-mapped IPv6 form as different.
pub(crate) fn address_search(ledger: &Ledger) -> fn(&[IpAddr], IpAddr) -> bool {
    if ledger.version() < V5 {
        |addresses, address| addresses.contains(&address)
    } else {
        contains_address
    }
}
