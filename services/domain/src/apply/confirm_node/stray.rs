//! Handles running sandboxes that a node reported after a restore, but that do not fit the restored
//! ledger. They are recorded as strays, and their addresses are withheld from other pods.

use super::ReportProcessor;
use crate::command::Live;
use crate::id::AttachmentKey;
use crate::legacy;
use crate::row::{AddressState, Change, Phase, Stray, StrayCause, StrayDetails};
use crate::version::V13;
use std::net::IpAddr;
use std::sync::Arc;

// === impl Work ===

impl ReportProcessor<'_, '_> {
    /// Handles a report that arrives after the recovery has stopped waiting for the node. The node
    /// may have been unreachable, or an administrator may have confirmed it too early.
    ///
    /// Such a report only adds sandboxes. It releases nothing, because the ledger may have changed
    /// since the recovery.
    pub(super) fn add_late(&mut self) {
        let ledger = self.context.ledger;
        let command = self.command;
        let is_the_clouds =
            |address: &IpAddr| matches!(ledger.phase(*address), Phase::Reserved | Phase::Releasing);
        for live in command.live.iter().filter(|live| live.bind.is_some()) {
            let is_reported = self.is_known(live)
                || ledger
                    .recoveries
                    .of_key(&live.key)
                    .any(|row| row.node == command.node);
            if !is_reported
                && !self.is_already_deleted(live)
                && !live.addresses.iter().any(is_the_clouds)
            {
                let cause = self.find_fit(live).err();
                self.record_stray(live, cause.unwrap_or(StrayCause::Undecided));
            }
        }
    }

    /// Handles a sandbox from a node that claims to have seen changes that the ledger lacks, when
    /// the other nodes do not confirm that.
    ///
    /// Such a node is only partly trusted. Its sandbox is recorded only with addresses that the
    /// node could also have requested with an ADD. Any other addresses are left for the audit to
    /// report.
    pub(super) fn add_outvoted(&mut self) {
        let command = self.command;
        let [live] = &command.live[..] else { return };
        let is_within_reach = |address: &IpAddr| match self.state(*address) {
            Some(
                AddressState::Lent { node, eni, .. }
                | AddressState::Idle {
                    node,
                    eni: eni @ Some(_),
                },
            ) => node == command.node && eni == live.eni,
            _ => live.eni.is_none(),
        };
        let is_stray = self
            .context
            .ledger
            .recoveries
            .of_key(&live.key)
            .next()
            .is_some();
        if is_stray
            || self.is_known(live)
            || self.is_already_deleted(live)
            || !live.addresses.iter().all(is_within_reach)
        {
            return;
        }
        match self.find_fit(live) {
            // The sandbox cannot become an allocation yet, so record it as a stray. `resolve_stray`
            // later re-creates its claim.
            Ok(fit) if fit.ended.is_empty() && fit.must_wait(live) => {
                self.record_stray(live, StrayCause::Undecided);
            }
            Ok(fit) => self.adopt(live, fit, self.next_generation()),
            Err(_) => {}
        }
    }

    pub(super) fn record_stray(&mut self, live: &Live, cause: StrayCause) {
        // A merge of the operator's copy may already have made this sandbox a stray.
        let ledger = self.context.ledger;
        let mut known = ledger.recoveries.of_key(&live.key);
        if ledger.version() >= V13
            && known.any(|row| row.node == self.command.node && row.addresses == live.addresses)
        {
            self.strays += 1;
            return;
        }
        let key: Arc<AttachmentKey> = Arc::new(live.key.clone());
        let row = Stray {
            key: key.clone(),
            node: self.command.node,
            boot: live.boot.clone(),
            invoked_at_ms: live.invoked_at_ms,
            pod: live.pod.clone(),
            addresses: live.addresses.clone(),
            cause,
            since: self.context.revision,
            details: (!legacy::decides_reports_at_once(ledger)).then(|| StrayDetails {
                generation: self.next_generation(),
                eni: live.eni.clone(),
                bind: live.bind.clone(),
            }),
        };
        self.record_changes(vec![Change::Stray {
            node: self.command.node,
            key,
            before: None,
            after: Some(Arc::new(row)),
        }]);
        for address in &live.addresses {
            self.withhold_address(*address);
        }
        match cause {
            // Count the sandbox as adopted. It has no conflict, and is only waiting until all nodes
            // have reported.
            StrayCause::Undecided => self.adopted += 1,
            _ => self.strays += 1,
        }
    }

    /// Withholds an address that a reported sandbox uses, so that no new pod gets it. An existing
    /// allocation keeps the address.
    fn withhold_address(&mut self, address: IpAddr) {
        let excluded = |vswitch: &Arc<crate::row::VSwitch>| vswitch.excludes(address);
        let vswitch = self.context.ledger.vswitch_containing(address);
        if vswitch.is_none_or(excluded) {
            return;
        }
        let since = self.context.revision;
        match self.state(address) {
            None
            | Some(
                AddressState::Free { .. }
                | AddressState::Idle { .. }
                | AddressState::Lent { .. }
                | AddressState::Cooling { .. }
                | AddressState::Answered { .. },
            ) => {
                self.set_state(address, AddressState::Quarantined { since });
            }
            Some(AddressState::Foreign)
                if !legacy::keeps_reported_addresses_foreign(self.context.ledger) =>
            {
                self.set_state(address, AddressState::Quarantined { since });
            }
            Some(AddressState::Held { claim, .. }) => {
                self.set_state(address, AddressState::Disputed { claim })
            }
            // Leave the state unchanged, but mark the address as handled so that the rest of this
            // report does not change it.
            Some(other) => {
                self.pending_states.insert(address, other);
            }
        }
    }
}
