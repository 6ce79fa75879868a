//! Lets periodic checks find out cheaply that neither the ledger nor the reported Kubernetes state
//! has changed since their last run.

use super::Facts;
use berth_domain::Ledger;
use berth_domain::id::Revision;

/// Identifies one state of the ledger and of the reported Kubernetes objects. If two stamps are
/// equal, the ledger and the reported objects are the same. A stamp does not cover the time, the
/// agents' reports, CNI configurations, or the reasons why pods are waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    revision: Revision,
    changes: u64,
}

impl Facts {
    /// Returns the stamp of `ledger` and of the store's current contents. Call this before reading
    /// the store. If the store changes during the read, the next stamp then differs from this one.
    ///
    /// Returns `None` if the reports from any Kubernetes cluster are still loading or stale, or if
    /// its operator is disconnected. In those states, a query's result can change just because time
    /// passes, so equal stamps would be misleading.
    pub fn stamp(&self, ledger: &Ledger) -> Option<Stamp> {
        let now_ms = self.now_ms();
        let state = self.state();
        let mut names = Vec::new();
        for (name, known) in state.real_clusters() {
            known.usable(now_ms).ok()??;
            names.push(name.clone());
        }
        let stamp = Stamp {
            revision: ledger.revision(),
            changes: state.changes,
        };
        drop(state);
        let is_live = names.iter().all(|name| self.live_age_ms(name).is_some());
        is_live.then_some(stamp)
    }
}
