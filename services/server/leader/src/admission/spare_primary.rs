//! Frees unused addresses on ENIs when they are the only reason why a command is refused. An unused
//! address is either pre-allocated for future pods (warm), or the primary address of a detached
//! ENI.

use super::{AdmissionGate, clearance};
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, address};
use berth_domain::command::{Command, Note};
use berth_domain::outcome::Refusal;
use berth_domain::row::{AddressState, NO_NODE};
use berthd_allocator::router::VacateAddresses;
use berthd_replica::failure::Failure;
use std::net::IpAddr;

const REPLACING: &str =
    "a detached ENI, as its primary address; Berth is replacing that ENI, so try again in a minute";
const RETURNING: &str =
    "an ENI, as a warm address; Berth is returning it to the cloud, so try again in a minute";

impl AdmissionGate {
    /// If the command was refused only because of unused addresses on ENIs, asks the router to free
    /// them. Also changes the refusal's message to tell the user to retry in a minute.
    pub(super) async fn vacate_addresses(
        &self,
        command: &Command,
        refusal: &mut Refusal,
    ) -> Result<(), Failure> {
        let (text, subject) = match refusal {
            Refusal::InUse {
                what: "vSwitch",
                by,
                ..
            } => (by, "an address belongs to "),
            Refusal::AddressInUse { holder, .. } => (holder, ""),
            _ => return Ok(()),
        };
        let command = command.clone();
        let query = move |ledger: &Ledger, _: &_| {
            let ranges = required_ranges(ledger, &command)?;
            Some((spare_holder(ledger, &ranges)?, ranges))
        };
        if let Some((holder, ranges)) = self.reads.read_stale(query).await? {
            self.dispatcher.router.deliver(VacateAddresses(ranges));
            *text = format!("{subject}{holder}");
        }
        Ok(())
    }
}

/// Returns the address ranges that the command needs to be free: those it claims, reserves or
/// removes from a vSwitch.
fn required_ranges(ledger: &Ledger, command: &Command) -> Option<Vec<AddressRange>> {
    Some(match command {
        Command::SetVSwitch(set) => {
            let (first, last) = ledger.vswitch_named(&set.name)?.ipv4?.span();
            let (new_first, new_last) = set.ipv4?.span();
            let cut = [
                (first, new_first.saturating_sub(1)),
                (new_last.saturating_add(1), last),
            ]
            .into_iter()
            .filter(|(first, last)| first <= last);
            cut.map(|(first, last)| AddressRange {
                first: address(first),
                last: address(last),
            })
            .chain(set.exclusions.clone())
            .collect()
        }
        Command::NoteVSwitch(command) => match &command.note {
            Note::Reserve(reservation) => vec![reservation.range],
            _ => return None,
        },
        other => clearance::requested_addresses(other)
            .iter()
            .map(|at| AddressRange {
                first: *at,
                last: *at,
            })
            .collect(),
    })
}

/// Describes the ENI that has unused addresses in these ranges, for an error message.
///
/// Returns `None` if there is no such ENI. Also returns `None` if any address in the ranges is in
/// use, because freeing the unused ones would not make the command succeed.
fn spare_holder(ledger: &Ledger, ranges: &[AddressRange]) -> Option<&'static str> {
    let is_wanted = |at: IpAddr| ranges.iter().any(|range| range.contains(at));
    let mut holder = None;
    for eni in ledger.enis().filter(|eni| is_wanted(eni.primary)) {
        if eni.node != NO_NODE {
            return None;
        }
        holder = Some(REPLACING);
    }
    let vswitches = ledger.vswitches().filter(|row| row.cloud.is_some());
    let addresses = vswitches.flat_map(|row| ledger.addresses(row.id));
    for (at, state) in addresses.filter(|(at, _)| is_wanted(*at)) {
        match state {
            _ if ledger.claim_with(at).is_some() => return None,
            AddressState::Idle { .. } | AddressState::Releasing { .. } => {
                holder = holder.or(Some(RETURNING))
            }
            AddressState::Free { .. } | AddressState::Cooling { .. } | AddressState::Foreign => {}
            _ => return None,
        }
    }
    holder
}
