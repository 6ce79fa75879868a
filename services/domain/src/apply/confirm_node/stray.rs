//! A living sandbox that does not fit is remembered as a stray, and its addresses are kept from everybody.

use super::Work;
use crate::command::Live;
use crate::id::AttachmentKey;
use crate::row::{AddressState, Change, Phase, Stray, StrayCause, StrayDetails};
use crate::version::AUDIT;
use std::net::IpAddr;
use std::sync::Arc;

// === impl Work ===

impl Work<'_, '_> {
    /// The report of a node that was silent, or confirmed too early. It ends nothing, because the ledger has gone on since.
    pub(super) fn add_late(&mut self) {
        let (ledger, command) = (self.context.ledger, self.command);
        let is_the_clouds =
            |address: &IpAddr| matches!(ledger.phase(*address), Phase::Reserved | Phase::Releasing);
        for live in command.live.iter().filter(|live| live.bind.is_some()) {
            let is_reported = self.is_known(live)
                || ledger
                    .recoveries
                    .of_key(&live.key)
                    .any(|row| row.node == command.node);
            if !is_reported && !self.is_buried(live) && !live.addresses.iter().any(is_the_clouds) {
                let cause = self.place(live).err();
                self.keep_from_everybody(live, cause.unwrap_or(StrayCause::Undecided));
            }
        }
    }

    /// Nobody confirms this node's word, so it gets only addresses that it could have asked for. The audit reports the others.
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
            || self.is_buried(live)
            || !live.addresses.iter().all(is_within_reach)
        {
            return;
        }
        match self.place(live) {
            // Its claim is made again by the steps that follow.
            Ok(fit) if fit.ended.is_empty() && fit.must_wait(live) => {
                self.keep_from_everybody(live, StrayCause::Undecided);
            }
            Ok(fit) => self.adopt(live, fit, self.next_generation()),
            Err(_) => {}
        }
    }

    pub(super) fn keep_from_everybody(&mut self, live: &Live, cause: StrayCause) {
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
            details: (self.context.ledger.version() >= AUDIT).then(|| StrayDetails {
                generation: self.next_generation(),
                eni: live.eni.clone(),
                bind: live.bind.clone(),
            }),
        };
        self.change(vec![Change::Stray {
            node: self.command.node,
            key,
            before: None,
            after: Some(Arc::new(row)),
        }]);
        for address in &live.addresses {
            self.contest(*address);
        }
        match cause {
            // It fits, and only waits for the last report.
            StrayCause::Undecided => self.adopted += 1,
            _ => self.strays += 1,
        }
    }

    /// Whoever has it keeps it; nobody gets it.
    fn contest(&mut self, address: IpAddr) {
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
                self.pass(address, AddressState::Quarantined { since });
            }
            Some(AddressState::Foreign) if self.context.ledger.version() >= AUDIT => {
                self.pass(address, AddressState::Quarantined { since });
            }
            Some(AddressState::Held { claim, .. }) => {
                self.pass(address, AddressState::Disputed { claim })
            }
            // Whatever else this word says, it stays so.
            Some(other) => {
                self.now.insert(address, other);
            }
        }
    }
}
