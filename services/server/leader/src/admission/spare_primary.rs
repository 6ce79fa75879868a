//! Frees a detached ENI's spare primary address when it is all that stands in a command's way.

use super::{AdmissionGate, clearance};
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, address};
use berth_domain::command::{Command, Note};
use berth_domain::outcome::Refusal;
use berth_domain::row::{AddressState, NO_NODE};
use berthd_allocator::router::VacatePrimaries;
use berthd_replica::failure::Failure;

const REPLACING: &str =
    "a detached ENI, as its primary address; Berth is replacing that ENI, so try again in a minute";

impl AdmissionGate {
    /// Lets the router replace such ENIs, and says so in the refusal.
    pub(super) async fn vacate_primaries(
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
        let look = move |ledger: &Ledger, _: &_| {
            wanted(ledger, &command).filter(|ranges| has_only_spares(ledger, ranges))
        };
        if let Some(ranges) = self.reads.read_stale(look).await? {
            self.dispatcher.router.deliver(VacatePrimaries(ranges));
            *text = format!("{subject}{REPLACING}");
        }
        Ok(())
    }
}

/// The addresses that the command claims, or takes out of its vSwitch.
fn wanted(ledger: &Ledger, command: &Command) -> Option<Vec<AddressRange>> {
    Some(match command {
        Command::SetVSwitch(set) => {
            let (first, last) = ledger.vswitch_named(&set.name)?.ipv4?.span();
            let (new_first, new_last) = set.ipv4?.span();
            let cut = [
                (first, new_first.saturating_sub(1)),
                (new_last.saturating_add(1), last),
            ];
            let cut = cut.into_iter().filter(|(first, last)| first <= last);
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
        other => clearance::named(other)
            .iter()
            .map(|at| AddressRange {
                first: *at,
                last: *at,
            })
            .collect(),
    })
}

/// A command that is refused anyway must not move static addresses.
fn has_only_spares(ledger: &Ledger, ranges: &[AddressRange]) -> bool {
    let is_wanted = |at| ranges.iter().any(|range| range.contains(at));
    let eni = ledger.enis_of(NO_NODE).find(|eni| is_wanted(eni.primary));
    eni.is_some_and(|eni| {
        ledger
            .addresses(eni.vswitch)
            .all(|(at, state)| match state {
                AddressState::Idle { node: NO_NODE, .. }
                | AddressState::Releasing { node: None, .. } => true,
                AddressState::Free { .. }
                | AddressState::Cooling { .. }
                | AddressState::Foreign => true,
                _ => !is_wanted(at),
            })
    })
}
