//! Applies a node's report of its running pods after a recovery. Sandboxes that fit the ledger
//! become normal allocations. The others are recorded as strays, and no new pod gets their
//! addresses.

mod adopt;
mod place;
mod resolve;
mod stray;

pub(crate) use resolve::resolve_stray;

use super::ending::{self, Ending};
use super::recovering::{self, delay_next_holder, is_own_claim};
use super::{Context, Decided, Decision, SETTLE_MS, invalid, session};
use crate::command::{ConfirmNode, Live, Word};
use crate::id::{AttachmentKey, ClaimId, NodeId, Revision};
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Change, StrayCause, UNKNOWN_NODES};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The maximum number of sandboxes in one report. This is several times what the largest node runs,
/// and still fits into a log entry.
pub const LIVE_MAX: usize = 2_048;
/// The maximum number of addresses on a reported interface. Berth assigns one for each IP family,
/// but another IPAM system may have assigned a few more.
const LIVE_ADDRESSES_MAX: usize = 8;

/// The state while a node's report is being processed, including the changes decided so far.
struct ReportProcessor<'a, 'b> {
    context: &'a Context<'b>,
    command: &'a ConfirmNode,
    /// The interfaces that the report lists.
    reported_keys: BTreeSet<&'a AttachmentKey>,
    changes: Vec<Change>,
    /// The new state of each address that this report has touched so far.
    pending_states: BTreeMap<IpAddr, AddressState>,
    /// The revision at which the recovery began.
    began: Revision,
    adopted: u32,
    strays: u32,
}

pub(super) fn decide(context: &Context, command: &ConfirmNode) -> Decided {
    check(context, command)?;
    let ledger = context.ledger;
    let open = ledger.recoveries.open();
    let mut waiting = open.map_or(0, |row| row.waiting.len() as u32);
    let mut work = ReportProcessor::new(context, command);
    match command.word {
        Word::Timeout => work.changes.extend(recovering::time_out(context)),
        Word::Outvoted => work.add_outvoted(),
        Word::Report | Word::Admin => {
            if open.is_some_and(|row| row.waiting.contains(&command.node)) {
                work.process_report();
                work.free_idle();
                waiting -= 1;
            } else if ledger.accepts_late_report(command.node) {
                work.add_late();
            }
            if command.word == Word::Report {
                work.changes
                    .extend(recovering::record_node_report(context, command.node));
            }
            recovering::mark_reported(context, &mut work.changes, command.node);
        }
    }
    Ok(Decision {
        changes: work.changes,
        outcome: Outcome::Confirmed {
            adopted: work.adopted,
            strays: work.strays,
            waiting,
        },
    })
}

fn check(context: &Context, command: &ConfirmNode) -> Result<(), Refusal> {
    if command.node != UNKNOWN_NODES {
        context.node(command.node)?;
    } else if matches!(command.word, Word::Report | Word::Outvoted) {
        return Err(invalid(
            "node",
            "the report of a node's running pods after the restore was rejected, because it does not name a registered node; this is a \
             bug in Berth, please report it",
        ));
    }
    if command.word == Word::Admin && !command.live.is_empty() {
        return Err(invalid(
            "live",
            "must be empty when an administrator confirms a node; only the node itself can report running pods; this is a bug in Berth, \
             please report it",
        ));
    }
    if command.live.len() > LIVE_MAX {
        return Err(invalid(
            "live",
            format!(
                "a node can report at most {LIVE_MAX} running pod sandboxes, but {} were given; delete some of the node's pods, and its \
                 agent reports again",
                command.live.len()
            ),
        ));
    }
    let keys: BTreeSet<_> = command.live.iter().map(|live| &live.key).collect();
    if keys.len() != command.live.len() {
        return Err(invalid(
            "live",
            "the node's report of its running pods after the restore was rejected, because it lists a pod sandbox twice; if berth-agent \
             sent this request, please report it as a bug",
        ));
    }
    if let Some(node) = context.ledger.node(command.node) {
        let mut boots = command.live.iter().map(|live| &live.boot);
        boots.try_for_each(|boot| session::check_boot(context, node, boot))?;
    }
    let bounded = |live: &Live| (1..=LIVE_ADDRESSES_MAX).contains(&live.addresses.len());
    match command.live.iter().find(|live| !bounded(live)) {
        Some(live) => Err(invalid(
            "live",
            format!(
                "pod interface {} has {} addresses, but must have 1 to {LIVE_ADDRESSES_MAX}; delete that pod, and the node's agent \
                 reports again",
                live.key,
                live.addresses.len()
            ),
        )),
        None => Ok(()),
    }
}

// === impl Work ===

impl<'a, 'b> ReportProcessor<'a, 'b> {
    fn new(context: &'a Context<'b>, command: &'a ConfirmNode) -> Self {
        Self {
            context,
            command,
            reported_keys: command.live.iter().map(|live| &live.key).collect(),
            changes: Vec::new(),
            pending_states: BTreeMap::new(),
            began: context
                .ledger
                .recovery()
                .map_or(Revision(0), |row| row.began),
            adopted: 0,
            strays: 0,
        }
    }

    /// Processes all sandboxes in the report. Those that fit the ledger are adopted first, so that
    /// the conflicting ones are then handled against the updated state.
    fn process_report(&mut self) {
        let command = self.command;
        let mut unfit: Vec<(&'a Live, StrayCause)> = Vec::new();
        let mut leaving: Vec<&'a Live> = Vec::new();
        for live in &command.live {
            if self.is_known(live) {
                continue;
            }
            if self.is_already_deleted(live) {
                leaving.push(live);
                continue;
            }
            match self.find_fit(live) {
                Ok(fit)
                    if fit.must_wait(live)
                        && !legacy::decides_reports_at_once(self.context.ledger) =>
                {
                    unfit.push((live, StrayCause::Undecided))
                }
                Ok(fit) => self.adopt(live, fit, self.next_generation()),
                Err(cause) => unfit.push((live, cause)),
            }
        }
        self.end_unreported();
        for (live, cause) in unfit {
            self.record_stray(live, cause);
        }
        let mut claims: BTreeMap<ClaimId, bool> = BTreeMap::new();
        for live in leaving {
            self.cool_deleted_sandbox(live, &mut claims);
        }
        for (id, own) in claims {
            let claim = self.context.ledger.claim(id);
            let later =
                claim.and_then(|claim| delay_next_holder(self.context, claim, own, SETTLE_MS));
            self.changes.extend(later);
        }
    }

    /// Releases the node's restored allocations that the report does not list, because those
    /// sandboxes have ended.
    ///
    /// It is not safe to keep such an allocation. Another pod may have used its address since the
    /// backup, and that pod's interface may still exist. A new sandbox could take over the address
    /// from the old allocation without waiting for that interface to disappear.
    fn end_unreported(&mut self) {
        let context = self.context;
        // An administrator confirms only that the node runs no pods besides those in the ledger.
        // That does not show that any pod has ended, so release nothing.
        if self.command.word == Word::Admin || legacy::keeps_unreported_allocations(context.ledger)
        {
            return;
        }
        for bound in context.ledger.node_allocations(self.command.node) {
            let is_replaced = bound
                .addresses
                .iter()
                .any(|at| self.pending_states.contains_key(at));
            // Keep the pods of another machine that had the node's name before. The reporting
            // machine cannot see them, so its report does not show that they have ended.
            let is_elsewhere = context.ledger.is_displaced(bound);
            if is_replaced || is_elsewhere || self.reported_keys.contains(&*bound.key) {
                continue;
            }
            let mut changes = Vec::new();
            ending::end(context, &mut changes, bound, Ending::default());
            changes.push(ending::allocation_removal(bound));
            self.record_changes(changes);
        }
    }

    /// Handles a reported sandbox whose DEL has already arrived. The sandbox's interface may still
    /// exist. So those of its addresses that are unassigned start the usual cooling period.
    ///
    /// If one of its addresses belongs to a claim, that claim is added to `claims`. The value is
    /// true if the sandbox was the claim's own pod.
    fn cool_deleted_sandbox(&mut self, live: &Live, claims: &mut BTreeMap<ClaimId, bool>) {
        for address in live.addresses.iter().copied() {
            if self.pending_states.contains_key(&address) {
                continue;
            }
            let Some(vswitch) = self.context.ledger.vswitch_containing(address) else {
                continue;
            };
            match self.state(address) {
                None if vswitch.excludes(address) => {}
                None | Some(AddressState::Free { .. } | AddressState::Answered { .. }) => {
                    let cooling_state = ending::cooling(self.context, vswitch.id, NodeId(0), None);
                    self.set_state(address, cooling_state);
                }
                Some(AddressState::Idle { node, eni } | AddressState::Lent { node, eni, .. }) => {
                    let cooling_state =
                        ending::cooling(self.context, vswitch.id, node, eni.as_ref());
                    self.set_state(address, cooling_state);
                }
                // The cooling period from an earlier pod may be nearly over, so restart it.
                Some(AddressState::Cooling { node, eni, .. }) => {
                    let node = node.unwrap_or(NodeId(0));
                    let cooling_state =
                        ending::cooling(self.context, vswitch.id, node, eni.as_ref());
                    self.set_state(address, cooling_state);
                }
                Some(AddressState::Held { claim: id, .. }) => {
                    let claim = self.context.ledger.claim(id);
                    let own = claim.is_some_and(|claim| {
                        is_own_claim(self.context, claim, &live.key, &live.pod)
                    });
                    *claims.entry(id).or_default() |= own;
                }
                Some(_) => {}
            }
        }
    }

    /// Returns true if the ledger already has this sandbox, on this node and with the same
    /// addresses.
    fn is_known(&self, live: &Live) -> bool {
        let bound = self.context.ledger.allocation(&live.key);
        bound.is_some_and(|row| row.node == self.command.node && row.addresses == live.addresses)
    }

    /// Returns true if the sandbox's DEL arrived before this report.
    fn is_already_deleted(&self, live: &Live) -> bool {
        let tombstone = self.context.ledger.tombstone(&live.key);
        tombstone
            .is_some_and(|row| row.boot == live.boot && row.invoked_at_ms >= live.invoked_at_ms)
    }

    fn state(&self, address: IpAddr) -> Option<AddressState> {
        let now = self.pending_states.get(&address).cloned();
        now.or_else(|| self.context.ledger.address_state(address))
    }

    /// Records the changes, and tracks the resulting address states so that later steps see them.
    fn record_changes(&mut self, changes: Vec<Change>) {
        for change in &changes {
            if let Change::Address {
                address,
                after: Some(after),
                ..
            } = change
            {
                self.pending_states.insert(*address, after.clone());
            }
        }
        self.changes.extend(changes);
    }

    fn set_state(&mut self, address: IpAddr, after: AddressState) {
        let before = self.state(address);
        if let Some(vswitch) = self.context.ledger.vswitch_containing(address) {
            let change = Change::address(vswitch.id, address, before, Some(after));
            self.record_changes(vec![change]);
        }
    }

    /// Frees the node's pre-allocated addresses, because the report shows that no sandbox uses
    /// them.
    ///
    /// Addresses on an ENI stay pre-allocated there. Those that were lent to the agent are taken
    /// back, because a recovery cancels all loans.
    fn free_idle(&mut self) {
        let since = self.context.revision;
        let standing: Vec<_> = match self.command.node {
            UNKNOWN_NODES => Vec::new(),
            node => self.context.ledger.node_unbound_addresses(node).collect(),
        };
        for (address, state) in standing {
            let after = match state {
                AddressState::Idle { eni: None, .. } | AddressState::Lent { eni: None, .. } => {
                    AddressState::Free { since }
                }
                AddressState::Lent { node, eni, .. } => AddressState::Idle { node, eni },
                _ => continue,
            };
            if !self.pending_states.contains_key(&address) {
                self.set_state(address, after);
            }
        }
    }
}

#[cfg(test)]
mod tests;
