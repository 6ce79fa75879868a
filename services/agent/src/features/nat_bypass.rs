//! Lets connections to pods skip kube-proxy's long list of Service rules, as long as no other NAT
//! rule applies to them.

use std::time::Duration;

use berth_datapath::nat_bypass::NatBypass;
use berth_datapath::{Node, Topic};

use super::Parts;
use crate::runner::{Cause, Reconciler};

/// How often the NAT bypass is checked. A round is cheap, because the expensive analysis of the NAT
/// rules runs on its own, slower schedule.
const ROUND_EVERY: Duration = Duration::from_secs(2);

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let mut bypass = NatBypass::default();
    let reconciler = Reconciler::new("let connections skip the NAT rules", move |round| {
        if let Cause::Host(_) = round.cause {
            bypass.note_change();
        }
        let mut scope = parts.links.read(Node::nat_bypass_scope);
        scope.nodes = parts.cluster.mirror().state.node_addresses().collect();
        bypass.reconcile(parts.host, &scope);
        Ok(())
    })
    .every(ROUND_EVERY)
    .at_least_every(ROUND_EVERY);
    vec![reconciler.on_host(Topic::Nat)]
}
