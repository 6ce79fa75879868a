//! Reports to the servers what the node announces and masquerades for hosts outside the cluster.

use std::time::Duration;

use berth_proto::v1::{BgpSession, BgpState, OutsideReport};
use tokio::time::timeout;

use super::Announcer;

/// How long to collect changes before reporting them, so that pods that start or end together share
/// one session renewal.
const BATCH_FOR: Duration = Duration::from_secs(1);

impl Announcer {
    /// Returns the announcement report for the session renewal that is about to be sent, and
    /// remembers it as reported.
    pub fn for_renewal(&self) -> OutsideReport {
        let report = self.report();
        self.reported.lock().clone_from(&report);
        report
    }

    /// Runs forever, and triggers a session renewal whenever the announcement report changes.
    /// Changes are batched for a second, except that a BGP session's new state is reported
    /// immediately.
    pub async fn keep_reported(&'static self) {
        let mut status = self.status.subscribe();
        let mut probes = self.probes.subscribe();
        let mut pods = self.parts.kernel.links.changed();
        let mut sessions = self.parts.bgp.sessions();
        loop {
            tokio::select! {
                _ = status.changed() => {}
                _ = probes.changed() => {}
                _ = pods.changed() => {}
                Ok(()) = sessions.changed() => {}
            }
            let known = states(&self.reported.lock().bgp_sessions);
            drop(timeout(BATCH_FOR, sessions.wait_for(|now| states(now) != known)).await);
            let before = self.reported.lock().clone();
            if self.for_renewal() != before {
                self.parts.session.renew_soon();
            }
        }
    }

    fn report(&self) -> OutsideReport {
        let pods = self.parts.kernel.links.summary();
        let bgp = self.parts.bgp;
        let status = self.status.borrow().clone();
        OutsideReport {
            forwarded: texts(pods.subnets),
            masqueraded: texts(pods.masqueraded),
            on_link: texts(status.on_link),
            bgp_prefixes: texts(status.bgp_prefixes),
            bgp_sessions: bgp.sessions().borrow().clone(),
            route_table: bgp.route_table(),
            probes: self.probes.borrow().clone(),
        }
    }
}

fn states(sessions: &[BgpSession]) -> Vec<BgpState> {
    sessions.iter().map(BgpSession::state).collect()
}

fn texts(all: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    all.into_iter().map(|item| item.to_string()).collect()
}
