//! Lets connections to pods skip kube-proxy's long list of Service rules, as long as no other NAT
//! rule applies to them.

use std::sync::Arc;
use std::time::Duration;

use berth_datapath::nat_bypass::{NatBypass, Scope};
use berth_datapath::{Host, Node, Topic};

use super::Parts;
use crate::mutex::Mutex;
use crate::runner::{Cause, Reconciler};

/// How often the NAT bypass is checked. A round is cheap, because the expensive analysis of the NAT
/// rules runs on its own, slower schedule. Each round also renews the bypass's lease of 3 s.
const ROUND_EVERY: Duration = Duration::from_secs(2);

/// Ends the bypass when this value is dropped.
struct StopGuard {
    host: &'static Host,
    /// The bypass, or `None` once it has ended, so that a late round cannot write the table again.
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
            // The analysis ignores Berth's own tables, so a call of an external IP could skip the
            // Service table. Without kube-proxy, there is no long list to skip anyway.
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
    vec![reconciler.on_host(Topic::Nat)]
}
