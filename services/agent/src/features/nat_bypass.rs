//! Lets connections to pods skip kube-proxy's long list of Service rules, as long as no other NAT
//! rule applies to them.

use std::sync::Arc;
use std::time::Duration;

use berth_datapath::nat_bypass::{NatBypass, Scope};
use berth_datapath::{Host, Node, Topic};

use super::Parts;
use crate::runner::{Cause, Reconciler};
use parking_lot::Mutex;

/// How often the NAT bypass is checked. A round is cheap, because the expensive analysis of the NAT
/// rules runs on its own, slower schedule. Each round also renews the bypass's lease of 3 s.
const ROUND_EVERY: Duration = Duration::from_secs(2);

/// Turns the NAT bypass off when dropped, so that connections pass through all NAT rules again.
struct StopGuard {
    host: &'static Host,
    /// The bypass. It is set to `None` on shutdown, so that a reconciler round that runs afterwards
    /// cannot recreate the bypass's nftables table.
    bypass: Arc<Mutex<Option<NatBypass>>>,
}

impl Drop for StopGuard {
    fn drop(&mut self) {
        if let Some(mut bypass) = self.bypass.lock().take() {
            bypass.reconcile(self.host, &Scope::default());
        }
    }
}

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let bypass = Arc::new(Mutex::new(Some(NatBypass::default())));
    let guard = StopGuard {
        host: parts.host,
        bypass: Arc::clone(&bypass),
    };
    // The runtime drops this task, and with it the guard, when the agent stops.
    tokio::spawn(async move {
        let _guard = guard;
        std::future::pending::<()>().await;
    });
    let reconciler = Reconciler::new("let connections skip the NAT rules", move |round| {
        let mut scope = parts.links.read(Node::nat_bypass_scope);
        scope.nodes = parts.cluster.mirror().state.node_addresses().collect();
        if parts.services.replaces_kube_proxy() {
            // Turn the bypass off, for two reasons. First, the bypass does not look at Berth's own
            // nftables tables when it decides which connections can skip NAT. So a connection to a
            // Service's external IP could miss Berth's Service rules. Second, the bypass exists to
            // skip kube-proxy's long list of rules, and Berth replaces kube-proxy on this node.
            scope = Scope::default();
        }
        if let Some(bypass) = bypass.lock().as_mut() {
            if let Cause::Host(_) = round.cause {
                bypass.note_change();
            }
            bypass.reconcile(parts.host, &scope);
        }
        Ok(())
    })
    .every(ROUND_EVERY)
    .at_least_every(ROUND_EVERY);
    vec![reconciler.on_host(Topic::Nat).on_damaged_tables()]
}
