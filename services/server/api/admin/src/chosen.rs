//! Chooses addresses for commands that specify a range rather than single addresses, or that need
//! many addresses at once.

use super::AdminService;
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::choose::complete_sets;
use berth_domain::command::Command;
use berth_domain::outcome::Refusal;
use berth_domain::row::VSwitch;
use berthd_api::grpc::decode;
use berthd_api::grpc::principal::Caller;
use berthd_leader::Requester;
use berthd_replica::definition::describe_ranges;
use berthd_replica::failure::Failure;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of attempts to choose addresses for a command. An attempt fails if a
/// concurrent request takes a chosen address first. After the last attempt, the caller gets an
/// error that says who has the address.
const TRIES: u32 = 3;

/// The addresses that a request allows the server to choose from.
#[derive(Clone, Debug)]
pub(super) struct RequestedAddresses {
    /// The requested address ranges. If this is empty, the server may choose any address.
    pub ranges: Vec<AddressRange>,
    /// Recently released addresses that may be chosen although their cooling period (the delay
    /// before reuse) is not over. That is allowed because the requesting claim or template was
    /// their last user.
    pub own_cooling: BTreeSet<IpAddr>,
}

// === impl AdminService ===

impl AdminService {
    pub(super) async fn requested_addresses(
        &self,
        requester: Requester,
        ranges: Vec<AddressRange>,
    ) -> Result<RequestedAddresses, Failure> {
        let own_cooling = self
            .backend
            .admission
            .own_cooling(&requester, &ranges)
            .await?;
        Ok(RequestedAddresses {
            ranges,
            own_cooling,
        })
    }

    /// Proposes the command that `choose` builds from the current ledger. If a concurrent request
    /// takes one of its addresses first, chooses again, up to `TRIES` times.
    pub(super) async fn propose_chosen(
        &self,
        caller: &Caller,
        change: decode::Change,
        choose: impl Fn(&Ledger) -> Result<Command, Refusal> + Send + Sync + 'static,
    ) -> Result<(), Failure> {
        let choose = Arc::new(choose);
        for tried in 1.. {
            let query = Arc::clone(&choose);
            let command = self
                .backend
                .reads
                .read(move |ledger| query(ledger))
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

/// Returns the ranges of the vSwitch's CNI networks. A claim that requests no particular address
/// gets one from these ranges. An empty result means that any address may be chosen.
pub(super) fn defined_ranges(vswitch: &VSwitch) -> Vec<AddressRange> {
    vswitch.ranges_for_claim(&[])
}

/// Chooses the addresses for one claim, one for each IP family of the vSwitch.
pub(super) fn set(
    ledger: &Ledger,
    vswitch: &VSwitch,
    field: &'static str,
    named: &RequestedAddresses,
) -> Result<Vec<IpAddr>, Refusal> {
    sets(ledger, vswitch, field, named, vec![Vec::new()])
}

/// Adds available addresses to each set in `partial`, until the set has one address for each IP
/// family. Returns the addresses of all sets. If too few addresses are available, the error says
/// how many are free.
pub(super) fn sets(
    ledger: &Ledger,
    vswitch: &VSwitch,
    field: &'static str,
    named: &RequestedAddresses,
    partial: Vec<Vec<IpAddr>>,
) -> Result<Vec<IpAddr>, Refusal> {
    let ranges = &vswitch.ranges_for_claim(&named.ranges);
    let count = partial.len();
    complete_sets(ledger, vswitch, ranges, &named.own_cooling, partial).map_err(|short| {
        let name = &vswitch.name;
        let found = short.found;
        let reason = match short.why {
            _ if named.ranges.is_empty() && !ranges.is_empty() => format!(
                "not enough addresses are free in {}, to which the networks of vSwitch {name} are limited ({count} needed, {found} free); \
                 release some, or widen a network's range",
                describe_ranges(ranges)
            ),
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
