//! Stores the problems that keep a node from carrying its pods' traffic. Agents repeat them in
//! every session renewal. No allocation decision depends on them.

use super::Sessions;
use berth_domain::id::{NodeName, SessionEpoch};
use std::collections::BTreeMap;
use std::sync::Arc;

/// For this long after a node's first report, connectivity problems between it and its peers are
/// not treated as real faults. That allows two rounds of probes, in which the nodes discover a peer
/// that has just started.
const SETTLED_AFTER_MS: u64 = 10_000;

/// One network problem, as an agent reported it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkProblem {
    /// A one-word identifier for the kind of problem.
    pub reason: String,
    /// A message that gives the cause and the remedy.
    pub message: String,
    /// The other node, if the problem concerns the connection to one.
    pub peer: Option<NodeName>,
}

/// The network problems that one session's agent has reported. All times are on the leader's clock.
#[derive(Debug, Default)]
pub(super) struct Reported {
    problems: Vec<Arc<NetworkProblem>>,
    /// For each peer node, the time since which every report has included a problem with that peer.
    peers_since_ms: BTreeMap<NodeName, u64>,
    first_at_ms: u64,
    last_at_ms: u64,
}

impl Sessions {
    /// Stores the network problems that this session's agent reports, replacing its previous
    /// report.
    pub fn report_network_problems(&self, session: SessionEpoch, problems: Vec<NetworkProblem>) {
        let now_ms = self.clock.now_ms();
        let mut state = self.state();
        let reported = state.network_problems.entry(session).or_insert(Reported {
            first_at_ms: now_ms,
            ..Reported::default()
        });
        let peers = problems.iter().filter_map(|problem| problem.peer.as_ref());
        let since_ms = |peer| reported.peers_since_ms.get(peer).copied().unwrap_or(now_ms);
        reported.peers_since_ms = peers.map(|peer| (peer.clone(), since_ms(peer))).collect();
        reported.problems = problems.into_iter().map(Arc::new).collect();
        reported.last_at_ms = now_ms;
    }

    /// Returns true if the agent renews its session, and has had time to finish its start.
    pub fn has_settled(&self, session: SessionEpoch) -> bool {
        let first_at_ms = {
            let state = self.state();
            let reported = state.network_problems.get(&session);
            reported.map(|reported| reported.first_at_ms)
        };
        first_at_ms.is_some_and(|at_ms| self.clock.now_ms() >= at_ms + SETTLED_AFTER_MS)
            && self.is_renewing(session)
    }

    /// Returns true if a reported problem with this peer is a real network fault. Both nodes must
    /// have finished starting. The peer must also have renewed its session since the problem
    /// appeared, which shows that it is up.
    pub fn is_peer_problem_confirmed(
        &self,
        session: SessionEpoch,
        peer: &NodeName,
        peer_session: SessionEpoch,
    ) -> bool {
        let now_ms = self.clock.now_ms();
        let all = &self.state().network_problems;
        let Some((own, other)) = all.get(&session).zip(all.get(&peer_session)) else {
            return false;
        };
        let settled_at_ms =
            own.first_at_ms.max(other.first_at_ms) + SETTLED_AFTER_MS.min(self.times.ttl_ms / 6);
        let since_ms = own.peers_since_ms.get(peer);
        now_ms >= settled_at_ms && since_ms.is_some_and(|since_ms| other.last_at_ms > *since_ms)
    }

    /// Returns the problems in the agent's last report, or none if the agent has stopped renewing
    /// its session.
    pub fn network_problems(&self, session: SessionEpoch) -> Vec<Arc<NetworkProblem>> {
        let reported = self
            .state()
            .network_problems
            .get(&session)
            .map(|last_report| last_report.problems.clone());
        reported
            .filter(|_| self.is_renewing(session))
            .unwrap_or_default()
    }

    /// Returns true if the agent has missed session renewals. A new leader waits one renewal
    /// interval, plus some slack, before it considers the first renewal missed.
    pub fn misses_renewals(&self, session: SessionEpoch) -> bool {
        let silent_ms = self
            .time_left(session)
            .map_or(0, |left| left.renewed_ms_ago);
        !self.is_renewing(session) && silent_ms > self.times.ttl_ms / 3
    }

    /// Returns true if this leader has received at least one of the agent's last two expected
    /// renewals.
    pub fn is_renewing(&self, session: SessionEpoch) -> bool {
        let now_ms = self.clock.now_ms();
        self.state().is_renewing(session, now_ms, self.times)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sessions::Times;
    use berth_actors::ManualClock;

    /// Promise: a peer that has stopped or has just started is no fault. One that renews after the failed probes is (the control).
    #[test]
    fn only_a_living_peer_confirms_a_problem() {
        let clock = Arc::new(ManualClock::default());
        let sessions = Sessions::new(clock.clone(), Times::default());
        let [own, peer, rebooted] = [1, 2, 3].map(SessionEpoch);
        let name = NodeName::new("n2").expect("a name");
        let problem = NetworkProblem {
            reason: "PeerUnreachable".into(),
            message: String::new(),
            peer: Some(name.clone()),
        };
        let is_confirmed = |by| {
            sessions.report_network_problems(own, vec![problem.clone()]);
            sessions.is_peer_problem_confirmed(own, &name, by)
        };
        sessions.report_network_problems(peer, Vec::new());
        assert!(!is_confirmed(peer));
        clock.advance(SETTLED_AFTER_MS);
        assert!(!is_confirmed(peer));
        sessions.report_network_problems(rebooted, Vec::new());
        assert!(!is_confirmed(rebooted));
        sessions.report_network_problems(peer, Vec::new());
        assert!(is_confirmed(peer));
    }
}
