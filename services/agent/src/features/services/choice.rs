//! Decides whether the agent replaces kube-proxy. Also reports a problem if the node has neither a
//! running kube-proxy nor a replacement. This module does no I/O.

use berth_conventions::reason::Reason;
use berth_datapath::Problem;

use crate::arguments::ReplaceKubeProxy;

/// How long Berth keeps its own nftables table for Services after kube-proxy's first rules have
/// appeared. We wait because kube-proxy may write the rules for the second IP family later.
const HANDOVER_MS: u64 = 5_000;
/// How long the agent waits before it reports that kube-proxy is missing. After a reboot,
/// kube-proxy can start later than the agent.
const ABSENT_REPORTED_AFTER_MS: u64 = 10_000;
/// How long the agent waits after kube-proxy has stopped, before it reports kube-proxy's rules as
/// outdated.
const STOPPED_REPORTED_AFTER_MS: u64 = 60_000;

/// The state of kube-proxy on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KubeProxy {
    Absent,
    /// kube-proxy runs, but has not written its rules yet.
    Starting,
    Present,
    /// kube-proxy is not running, but its rules are still in the kernel.
    Stopped,
}

/// Tracks the state of kube-proxy, and how long it has had that state.
#[derive(Debug, Default)]
pub struct Observed {
    state: Option<KubeProxy>,
    since_ms: u64,
    for_ms: u64,
}

impl Observed {
    pub fn record(&mut self, state: KubeProxy, now_ms: u64) {
        if self.state.replace(state) != Some(state) {
            self.since_ms = now_ms;
        }
        self.for_ms = now_ms - self.since_ms;
    }

    /// Returns true if the node should have Berth's nftables table for Services. In `auto` mode, an
    /// existing table is kept until kube-proxy has taken over, so that no connection fails in
    /// between.
    pub fn wants_table(&self, mode: ReplaceKubeProxy, has_table: bool) -> bool {
        match (mode, self.state) {
            (ReplaceKubeProxy::Off, _) => false,
            (ReplaceKubeProxy::On, _) | (_, Some(KubeProxy::Absent)) => true,
            (_, None | Some(KubeProxy::Starting | KubeProxy::Stopped)) => has_table,
            (_, Some(KubeProxy::Present)) => has_table && self.for_ms < HANDOVER_MS,
        }
    }

    /// Returns a problem if neither kube-proxy nor Berth proxies Services on this node, or if
    /// kube-proxy has stopped and left outdated rules behind.
    pub fn problem(&self, wants_table: bool) -> Option<Problem> {
        let message = match self.state? {
            KubeProxy::Absent if !wants_table && self.for_ms >= ABSENT_REPORTED_AFTER_MS => {
                "this node has no kube-proxy, and Berth is told not to replace it, so node ports, load balancers and other calls to \
                 Services fail; run kube-proxy, or set the Helm value network.replaceKubeProxy=auto (the agent's --replace-kube-proxy)"
            }
            KubeProxy::Stopped if self.for_ms >= STOPPED_REPORTED_AFTER_MS => {
                "kube-proxy has stopped on this node and left its rules, so calls to Services may go to outdated endpoints; start \
                 kube-proxy, or run `kube-proxy --cleanup` on the node, so that Berth replaces it"
            }
            _ => return None,
        };
        Some(Problem::new(Reason::ServicesNotTranslated, message.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::KubeProxy::{Absent, Present, Starting, Stopped};
    use super::*;

    fn observed(state: KubeProxy, for_ms: u64) -> Observed {
        let mut observed = Observed::default();
        observed.record(state, 100_000);
        observed.record(state, 100_000 + for_ms);
        observed
    }

    /// Promise: with `auto`, a node with kube-proxy never gets the table, and a node that has the
    /// table keeps it until kube-proxy's rules have been there for a while.
    #[test]
    fn auto_leaves_no_gap() {
        let wants = |state, for_ms, has_table| {
            observed(state, for_ms).wants_table(ReplaceKubeProxy::Auto, has_table)
        };
        assert!(wants(Absent, 0, false));
        assert!(
            [Starting, Present, Stopped]
                .into_iter()
                .all(|state| !wants(state, 0, false))
        );
        assert!(wants(Starting, 600_000, true) && wants(Present, 4_000, true));
        assert!(
            wants(Stopped, 600_000, true),
            "leftover rules take nothing over"
        );
        assert!(!wants(Present, 5_000, true));
    }

    /// Promise: a kube-proxy that is missing or has left its rules behind is reported, but a restart
    /// of kube-proxy is not.
    #[test]
    fn only_a_lasting_gap_is_reported() {
        let is_reported = |state, for_ms| observed(state, for_ms).problem(false).is_some();
        assert!(is_reported(Absent, 10_000) && is_reported(Stopped, 60_000));
        assert!(!is_reported(Absent, 5_000) && !is_reported(Stopped, 30_000));
        assert!(!is_reported(Present, 600_000));
    }
}
