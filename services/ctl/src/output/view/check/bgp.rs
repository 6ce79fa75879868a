//! The check's line about BGP sessions.

use berth_proto::v1;
use serde::Serialize;

/// How many sessions the nodes should have, and their states.
#[derive(Debug, Serialize)]
pub struct BgpSessions {
    pub total: usize,
    pub established: usize,
    /// Their agents have not reported them.
    pub unknown: usize,
}

impl BgpSessions {
    /// None if the cluster has no peer.
    pub fn of(answer: &v1::ListBgpPeersResponse) -> Option<Self> {
        let count = |state: &str| {
            answer
                .sessions
                .iter()
                .filter(|one| one.state == state)
                .count()
        };
        (!answer.peers.is_empty()).then(|| Self {
            total: answer.sessions.len(),
            established: count("Established"),
            unknown: count("Unknown"),
        })
    }

    pub(super) fn line(&self) -> String {
        let line = format!(
            "BGP sessions: {} of {} established",
            self.established, self.total
        );
        match self.unknown {
            _ if self.established == self.total => line,
            0 => format!("{line}; see `berthctl bgp sessions`"),
            unknown => format!("{line}, {unknown} not reported; see `berthctl bgp sessions`"),
        }
    }
}
