//! Chooses the addresses for commands that name a range, or need many at a time.

use super::AdminService;
use crate::grpc::decode;
use crate::grpc::principal::Caller;
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, merge};
use berth_domain::choose::complete_sets;
use berth_domain::command::Command;
use berth_domain::outcome::Refusal;
use berth_domain::row::VSwitch;
use berthd_leader::Requester;
use berthd_replica::failure::Failure;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// Choices that others may overtake before the caller is told who has the address.
const TRIES: u32 = 3;

/// The addresses that a request names.
#[derive(Clone, Debug)]
pub(super) struct Named {
    /// Empty = it leaves the choice to the server.
    pub ranges: Vec<AddressRange>,
    /// The addresses that cool, and that the same claim or template had last.
    pub own_cooling: BTreeSet<IpAddr>,
}

// === impl AdminService ===

impl AdminService {
    pub(super) async fn named_by(
        &self,
        requester: Requester,
        ranges: Vec<AddressRange>,
    ) -> Result<Named, Failure> {
        let own_cooling = self
            .backend
            .admission
            .own_cooling(&requester, &ranges)
            .await?;
        Ok(Named {
            ranges,
            own_cooling,
        })
    }

    /// Proposes what is chosen by looking at the ledger, and looks again if somebody was faster.
    pub(super) async fn propose_chosen(
        &self,
        caller: &Caller,
        change: decode::Change,
        choose: impl Fn(&Ledger) -> Result<Command, Refusal> + Send + Sync + 'static,
    ) -> Result<(), Failure> {
        let choose = Arc::new(choose);
        for tried in 1.. {
            let look = Arc::clone(&choose);
            let command = self
                .backend
                .reads
                .read(move |ledger| look(ledger))
                .await??;
            let proposal = change.clone().proposal(caller, command);
            match self.backend.admission.propose(proposal).await?.result {
                Ok(_) => break,
                Err(Refusal::Taken { .. } | Refusal::AddressInUse { .. }) if tried < TRIES => {}
                Err(refusal) => return Err(refusal.into()),
            }
        }
        Ok(())
    }
}

/// The ranges of the definitions that the vSwitch was made for; empty = no limit. Its other addresses may be those of a LAN's hosts.
pub(super) fn defined_ranges(vswitch: &VSwitch) -> Vec<AddressRange> {
    let networks = vswitch.networks().iter().filter(|_| vswitch.is_managed());
    merge(networks.flat_map(|one| one.ranges.clone()).collect())
}

/// The addresses for one claim.
pub(super) fn set(
    ledger: &Ledger,
    vswitch: &VSwitch,
    field: &'static str,
    named: &Named,
) -> Result<Vec<IpAddr>, Refusal> {
    sets(ledger, vswitch, field, named, vec![Vec::new()])
}

/// Completes these sets with addresses that can be obtained; else the refusal that says what there is.
pub(super) fn sets(
    ledger: &Ledger,
    vswitch: &VSwitch,
    field: &'static str,
    named: &Named,
    partial: Vec<Vec<IpAddr>>,
) -> Result<Vec<IpAddr>, Refusal> {
    let defined = defined_ranges(vswitch);
    let ranges = if named.ranges.is_empty() {
        &defined
    } else {
        &named.ranges
    };
    let count = partial.len();
    complete_sets(ledger, vswitch, ranges, &named.own_cooling, partial).map_err(|short| {
        let (name, found) = (&vswitch.name, short.found);
        let reason = match short.why {
            Some(why) => format!("not enough of the requested addresses are free ({count} needed, {found} free): {why}"),
            None if !ranges.is_empty() => {
                format!("not enough of the requested addresses are free ({count} needed, {found} free); specify more or other addresses")
            }
            None => {
                let counts = ledger.counts(vswitch.id);
                let counts = counts.map_or_else(String::new, |counts| counts.summary());
                format!("not enough free addresses in vSwitch {name}: {count} needed, {found} free ({counts}); \
                         release some, or use another vSwitch")
            }
        };
        decode::invalid(field, reason)
    })
}
