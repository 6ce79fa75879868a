//! Maintains [the guard](crate::features::guard) of fenced addresses. It keeps the old pod's
//! packets out while the overlay's table is missing.
//!
//! Routing rules cannot tell which node has sent a packet through the tunnel. So if the address's
//! new pod is on another node, the guard drops that pod's packets too.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Overlay;
use super::plan::{Path, Plan};
use crate::features::guard::{self, Guarded, Kind, Placement};
use crate::kernel::nftables::Table;
use crate::{ClusterState, DEVICE, Error, Problem};

impl Overlay {
    /// Returns a problem if a flush of nftables would let fenced addresses through.
    pub fn guard_problem(&self) -> Option<&Problem> {
        self.guard_problem.as_ref()
    }

    /// Adds the guard's marks to `table`, and removes the parts of the guard that `table` would not
    /// mark. Returns the new guard, or `None` after an error.
    pub(super) fn prepare_guard(
        &mut self,
        state: &ClusterState,
        plan: &Plan,
        table: &mut Table,
    ) -> Option<guard::Plan> {
        let mut fenced = BTreeSet::from_iter(plan.fenced.iter().map(|(address, _)| *address));
        fenced.extend(silent_node_addresses(state));
        let planned = self.plan_guard(state, plan, &fenced);
        if planned.is_ok() {
            guard::marks::add_to(table, &fenced, &[]);
        }
        let unguarded = guard::Plan::default();
        let shrunk = self.guard.shrink(planned.as_ref().unwrap_or(&unguarded));
        self.report_guard_error(shrunk.and(planned))
    }

    pub(super) fn grow_guard(&mut self, wanted: Option<guard::Plan>) {
        if let Some(wanted) = wanted {
            let grown = self.guard.grow(&wanted);
            self.report_guard_error(grown);
        }
    }

    fn report_guard_error<T>(&mut self, outcome: Result<T, Error>) -> Option<T> {
        let error = outcome.as_ref().err();
        self.guard_problem = error.map(|error| guard::problem(Kind::Fence, error));
        outcome.ok()
    }

    fn plan_guard(
        &self,
        state: &ClusterState,
        plan: &Plan,
        fenced: &BTreeSet<IpAddr>,
    ) -> Result<guard::Plan, Error> {
        if fenced.is_empty() {
            return Ok(guard::Plan::default());
        }
        let placement = Placement::among(&self.host.routing_rules()?)?;
        let mut guarded = Guarded::new(Kind::Fence, &placement);
        for &address in fenced {
            match plan.hop_of(state, address) {
                // A rule for this sender would also fail the reverse-path check of packets to the
                // new pod. So guard the destination, and let that check drop the sender's packets.
                Some(hop) if address.is_ipv4() && hop.path != Path::Direct => {
                    guarded.add_destination(address, Some(hop.gateway), hop.link);
                    guarded.check_mark_on(DEVICE);
                    guarded.require_reverse_path_on(DEVICE);
                }
                _ => guarded.add_senders(address.into(), DEVICE),
            }
        }
        Ok(guarded.finish())
    }
}

/// Returns the addresses of the nodes that have lost a static address, because kube-proxy may
/// masquerade the old pod's packets behind them. An address is left out if a replacement machine
/// has it too.
fn silent_node_addresses(state: &ClusterState) -> impl Iterator<Item = IpAddr> {
    let addresses = state.fenced_peers().flat_map(|(_, peer)| &peer.addresses);
    addresses.copied().filter(|address| {
        let holders = state.node_addresses().filter(|other| other == address);
        holders.count() == 1
    })
}
