//! Moves a virtual machine's address to the pod in which the machine currently runs.

use super::actors::TermActors;
use crate::imported::{self, ipam_claim};
use crate::term::LedgerView;
use berth_actors::{Reply, Unanswered};
use berth_domain::command::{Command, FactsVersion, SwitchSandbox};
use berth_domain::row::{Claim, ClaimState};
use berthd_facts::{Facts, INSTANCE, Object};
use berthd_replica::journal::Committed;
use berthd_replica::planted::{self, Planted};

// === impl TermActors ===

impl TermActors {
    /// During a live migration, a claim has an active sandbox and a standby sandbox. This switches
    /// each such claim to its standby once the virtual machine runs there.
    ///
    /// It is called when a VirtualMachineInstance changes, and also every second. A failed proposal
    /// is therefore repeated, even by a new leader.
    pub(super) fn switch_migrated_claims(&self) {
        let view = self.term.view.borrow();
        let moved: Vec<_> = view
            .migrating()
            .filter_map(|claim| switch_if_migrated(claim, &view, &self.term.facts))
            .collect();
        drop(view);
        for (switch, version, reason) in moved {
            self.propose_with_reason(
                Command::SwitchSandbox(switch),
                Some(version),
                &reason,
                ignore_result(),
            );
        }
    }

    /// Creates the claims for the IPAMClaims of imported virtual machines. Each claim takes the
    /// machine's current address, so that the address also survives a restart.
    pub(super) fn claim_imported(&self) {
        let view = self.term.view.borrow();
        let due: Vec<_> = view
            .imported_launchers()
            .filter_map(|row| ipam_claim(row, &view, &self.term.facts))
            .collect();
        drop(view);
        for (command, version) in due {
            self.propose_with_reason(command, Some(version), imported::REASON, ignore_result());
        }
    }
}

/// Returns a reply that discards the proposal's result.
pub(super) fn ignore_result() -> Reply<Committed> {
    Reply::call(|_: Result<Committed, Unanswered>| {})
}

/// Returns the command that switches a claim to its standby sandbox, which is the second pod of a
/// live migration. Returns `None` unless the VirtualMachineInstance's migration state shows that
/// the machine runs in that pod.
fn switch_if_migrated(
    claim: &Claim,
    view: &LedgerView,
    facts: &Facts,
) -> Option<(SwitchSandbox, FactsVersion, String)> {
    let (ClaimState::Bound { key, .. }, Some(migration)) = (&claim.state, &claim.migration) else {
        return None;
    };
    let active = view.static_sandbox(key)?;
    let standby = view.static_sandbox(claim.standby()?)?;
    let Object::Known(fact, version) = facts.object(
        &claim.name.cluster,
        &claim.name.namespace,
        INSTANCE,
        migration.vm.as_str(),
    ) else {
        return None;
    };
    let instance = fact
        .instance
        .as_ref()
        .filter(|it| it.uid == migration.instance.as_str())?;
    let state = instance.migration.as_ref()?;
    let node = &view.node_by_id(standby.node)?.name;
    let what = if !state.failed && state.arrived && state.target_pod == standby.pod.name.as_str() {
        "has migrated to"
    } else if state.failed
        && state.target_pod == active.pod.name.as_str()
        && node.matches_lenient(&instance.node)
    {
        "failed to migrate, and stays on"
    } else {
        return None;
    };
    let switch = SwitchSandbox {
        claim: claim.id,
        to: standby.generation,
    };
    let reason = format!("virtual machine {} {what} node {node}", migration.vm);
    (!planted::has(Planted::GuestNotFollowed)).then_some((switch, version, reason))
}
