//! Asks agents to return lent addresses that block an administrator's change. An agent may assign a
//! lent address without asking the leader, so only the agent can confirm that no pod uses it.

use super::AdmissionGate;
use berth_domain::Ledger;
use berth_domain::command::{Command, Lend};
use berth_domain::id::{NodeId, VSwitchId};
use berth_domain::row::AddressState;
use berthd_allocator::sessions::Lent as Of;
use berthd_replica::failure::Failure;
use std::net::IpAddr;

/// The end of the error message for a pending recall. Agents learn of a recall when they renew
/// their session, which they do every 15 seconds.
const HINT: &str = "agents return these unused addresses within 15 s, so try again then";

impl AdmissionGate {
    /// Prepares to remove a node that has no pods. Asks the node's agent to return the addresses
    /// that were lent to it for new pods, and fails until it has done so.
    ///
    /// An agent without an open session cannot be asked. The call then succeeds, and the ledger
    /// decides whether the node can be removed.
    pub async fn recall_from_node(&self, node: NodeId) -> Result<(), Failure> {
        let query = move |ledger: &Ledger| {
            let name = ledger.node(node)?.name.clone();
            let has_pods = ledger.node_allocations(node).next().is_some();
            let has_session = ledger.open_session(node).is_some();
            let lent = ledger
                .node_unbound_addresses(node)
                .filter(|(_, state)| is_lent(state));
            (has_session && !has_pods).then_some((Of::To(name), lent.count()))
        };
        let found = self.reads.read(query).await?;
        self.recall(found)
    }

    /// Prepares to remove addresses from a vSwitch. `is_removed` returns true for each address to
    /// be removed.
    ///
    /// If some of them are lent to agents, asks the agents to return them, and fails until they
    /// have. Does nothing if a pod or claim has one of the addresses.
    pub async fn recall_from_vswitch(
        &self,
        vswitch: VSwitchId,
        is_removed: impl Fn(IpAddr) -> bool + Send + 'static,
    ) -> Result<(), Failure> {
        let query = move |ledger: &Ledger| {
            let mut lent = 0;
            let mut is_used = false;
            for (_, state) in ledger.addresses(vswitch).filter(|(at, _)| is_removed(*at)) {
                lent += usize::from(is_lent(&state));
                is_used |= matches!(
                    state,
                    AddressState::Bound { .. } | AddressState::Held { .. }
                );
            }
            (!is_used).then_some((Of::Of(vswitch), lent))
        };
        let found = self.reads.read(query).await?;
        self.recall(found)
    }

    /// Asks agents to return any of the `addresses` that are lent to them, and fails until they
    /// have.
    ///
    /// An agent without an open session cannot be asked, so its addresses are skipped. The ledger
    /// then decides whether the caller's change is allowed.
    pub async fn recall_addresses(&self, mut addresses: Vec<IpAddr>) -> Result<(), Failure> {
        let query = move |ledger: &Ledger| {
            addresses.retain(|at| return_command(ledger, *at).is_some());
            addresses
        };
        let lent = self.reads.read(query).await?;
        for address in &lent {
            self.sessions.recall(Of::Named(*address));
        }
        match lent.first() {
            None => Ok(()),
            Some(address) => Err(Failure::Unavailable {
                reason: format!(
                    "a node's agent still holds {address} as a warm address for new pods; {HINT}"
                ),
            }),
        }
    }

    fn recall(&self, found: Option<(Of, usize)>) -> Result<(), Failure> {
        let Some((scope, count)) = found.filter(|(_, count)| *count > 0) else {
            return Ok(());
        };
        self.sessions.recall(scope);
        Err(Failure::Unavailable {
            reason: match count {
                1 => format!("a node's agent still holds one warm address for new pods; {HINT}"),
                _ => format!("node agents still hold {count} warm addresses for new pods; {HINT}"),
            },
        })
    }
}

/// Builds the command with which an agent would return this lent address. Returns `None` if the
/// address is not lent, or if its agent has no open session.
pub fn return_command(ledger: &Ledger, address: IpAddr) -> Option<Command> {
    let AddressState::Lent { node, since, .. } = ledger.address_state(address)? else {
        return None;
    };
    Some(Command::Lend(Lend {
        node,
        session: ledger.open_session(node)?.epoch,
        addresses: vec![address],
        returned: Some(since),
    }))
}

fn is_lent(state: &AddressState) -> bool {
    matches!(state, AddressState::Lent { .. })
}
