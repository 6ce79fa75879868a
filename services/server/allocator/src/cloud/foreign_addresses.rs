//! Compares the foreign addresses in a vSwitch (those that other cloud resources use) with the
//! ledger's record of them. This code does no I/O.

use berth_domain::Ledger;
use berth_domain::command::{Command, NoteForeign};
use berth_domain::id::VSwitchId;
use berth_domain::row::AddressState;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The maximum number of addresses in one `NoteForeign` command.
const ADDRESSES_PER_COMMAND: usize = 512;

/// The result of scanning a vSwitch for addresses that other cloud resources use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignAddresses {
    pub vswitch: VSwitchId,
    /// The addresses on ENIs that do not belong to this cluster, plus all addresses in IPv4
    /// prefixes and CIDR reservations.
    pub current: BTreeSet<IpAddr>,
    /// The foreign addresses that the previous scan found.
    pub previous: BTreeSet<IpAddr>,
    /// If true, every foreign address that the current scan does not show is freed. If false, it is
    /// freed only if the previous scan showed it. Some resources have no visible ENI, so their
    /// addresses never appear in a scan, and a scan cannot show that they were deleted.
    pub tries_all: bool,
}

/// Filters `addresses` down to those that are free in the vSwitch, and so could be assigned to
/// pods.
pub(super) fn free_among<'a>(
    ledger: &Ledger,
    vswitch: VSwitchId,
    addresses: impl Iterator<Item = &'a IpAddr>,
) -> Vec<IpAddr> {
    let is_free = |at: &&IpAddr| {
        let state = ledger.address_state(**at);
        matches!(state, None | Some(AddressState::Free { .. }))
    };
    let row = ledger.vswitch(vswitch);
    let is_ours = |at: &&IpAddr| row.is_some_and(|row| row.contains(**at) && !row.excludes(**at));
    addresses.filter(is_ours).filter(is_free).copied().collect()
}

/// Compares a scan of a vSwitch with the ledger. Returns the addresses that other cloud resources
/// have started to use, and those that they have stopped using. Both lists are empty if the ledger
/// is up to date.
pub(crate) fn changes_from_ledger(ledger: &Ledger, seen: &ForeignAddresses) -> NoteForeign {
    let has_gone = |(at, state): &(IpAddr, AddressState)| {
        *state == AddressState::Foreign
            && !seen.current.contains(at)
            && (seen.tries_all || seen.previous.contains(at))
    };
    let gone = ledger.addresses(seen.vswitch).filter(has_gone);
    NoteForeign {
        vswitch: seen.vswitch,
        come: free_among(ledger, seen.vswitch, seen.current.iter()),
        gone: gone.map(|(at, _)| at).collect(),
    }
}

/// Splits the changes into commands of at most `ADDRESSES_PER_COMMAND` addresses each.
pub(crate) fn commands(news: &NoteForeign) -> Vec<Command> {
    let note = |come: &[IpAddr], gone: &[IpAddr]| {
        Command::NoteForeign(NoteForeign {
            vswitch: news.vswitch,
            come: come.to_vec(),
            gone: gone.to_vec(),
        })
    };
    let come = news
        .come
        .chunks(ADDRESSES_PER_COMMAND)
        .map(|some| note(some, &[]));
    let gone = news
        .gone
        .chunks(ADDRESSES_PER_COMMAND)
        .map(|some| note(&[], some));
    come.chain(gone).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_domain::command::{Header, SetClusterVersion};
    use berth_domain::id::ClusterId;
    use berth_domain::version::V12;
    use berthd_replica::samples::{create_vswitch, ip, proposal};

    const HEADER: Header = Header {
        ledger_time_ms: 0,
        wall_time_ms: 0,
    };

    /// Promise: what others have is foreign once a look shows it, and free again once none does; what no look has ever shown is tried now and then.
    #[test]
    fn addresses_are_others_as_long_as_they_are_shown() {
        let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
        let risen = proposal(Command::SetClusterVersion(SetClusterVersion { to: V12 }));
        let made = create_vswitch("pods", "10.0.0.0/24", 0);
        ledger.apply(&HEADER, vec![risen, made]);
        let vswitch = ledger.vswitches().next().expect("made").id;
        let set = |texts: &[&str]| texts.iter().copied().map(ip).collect::<BTreeSet<_>>();
        let look = |theirs: &[&str], before: &[&str], tries_all| ForeignAddresses {
            vswitch,
            current: set(theirs),
            previous: set(before),
            tries_all,
        };
        let mut note = |seen: &ForeignAddresses| {
            let news = changes_from_ledger(&ledger, seen);
            let lists = [&news.come, &news.gone].map(|list| list.len());
            if lists == [0, 0] {
                return lists;
            }
            let note = proposal(Command::NoteForeign(news));
            let applied = ledger.apply(&HEADER, vec![note]);
            assert!(applied.answers[0].result.is_ok(), "{applied:?}");
            lists
        };
        // One is outside the vSwitch.
        let two = ["10.0.0.9", "10.0.0.10", "10.9.0.1"];
        assert_eq!(note(&look(&two, &[], false)), [2, 0]);
        assert_eq!(note(&look(&two, &two, false)), [0, 0]);
        assert_eq!(note(&look(&["10.0.0.9"], &two, false)), [0, 1]);
        // As after a new leader, or of a load balancer.
        assert_eq!(note(&look(&[], &[], false)), [0, 0]);
        assert_eq!(note(&look(&[], &[], true)), [0, 1]);
    }
}
