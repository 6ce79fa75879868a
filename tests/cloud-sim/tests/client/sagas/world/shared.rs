//! Static addresses on ENIs that pods share: the address moves, and not its ENI.

use super::World;
use berth_cloud_sim::setup::Instance;
use berth_domain::command::Plan;
use berth_domain::id::{ClaimId, EniNumber, Generation, NodeId};
use berth_domain::row::EniKind;
use std::net::IpAddr;

/// Another machine whose pods share ENIs.
const OTHER: &str = "i-other";

/// A static pod's addresses on an ENI of the first node, beside others'.
pub struct Shared {
    pub claim: ClaimId,
    /// The pod's bind; none = it does not live.
    pub holder: Option<Generation>,
    addresses: Vec<IpAddr>,
    /// Where they are.
    pub here: EniNumber,
    /// On another node, with room for them.
    pub there: EniNumber,
}

// === impl Shared ===

impl Shared {
    /// They leave that ENI.
    pub fn leave(&self, eni: EniNumber) -> Plan {
        let addresses = self.addresses.clone();
        Plan::Unassign { eni, addresses }
    }

    /// They come onto that ENI.
    pub fn come(&self, eni: EniNumber) -> Plan {
        let addresses = self.addresses.clone();
        Plan::Assign { eni, addresses }
    }
}

// === impl World ===

impl World {
    /// See [`Shared`].
    pub fn on_a_shared_eni(&mut self, lives: bool) -> Shared {
        let here = self.shared_eni(self.node, 300);
        let other = self.another_node();
        let there = self.shared_eni(other, 900);
        let addresses = self.free(1_200, 1);
        let (claim, pod) = self.claim(&addresses);
        let mut shared = Shared {
            claim,
            holder: None,
            addresses,
            here,
            there,
        };
        self.begin(shared.come(here)).expect("begun");
        self.settle();
        assert!(self.has(here, &shared.addresses), "they are there");
        if lives {
            let addresses = shared.addresses.clone();
            shared.holder = Some(self.live(here, (claim, pod), addresses));
        }
        shared
    }

    /// Whether the ledger has all of them on that ENI.
    pub fn has(&self, eni: EniNumber, addresses: &[IpAddr]) -> bool {
        let eni = self.ledger.eni(eni).expect("there");
        let on_it = self.ledger.addresses_on(eni);
        addresses.iter().all(|at| on_it.contains(at))
    }

    fn shared_eni(&mut self, node: NodeId, from: u16) -> EniNumber {
        let plan = self.plan(EniKind::Secondary, self.free(from, 3));
        self.make(node, plan)
    }

    fn another_node(&mut self) -> NodeId {
        let setup = self.cloud.setup();
        let machine = Instance {
            id: OTHER.into(),
            ..setup.instances[0].clone()
        };
        setup.instances.push(machine);
        self.register(OTHER, 15)
    }
}
