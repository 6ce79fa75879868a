//! Summarizes the BGP sessions in one line of the output of `berthctl check`.

use berth_proto::v1;
use serde::{Deserialize, Serialize};

use crate::variant;

#[derive(Clone, Copy, PartialEq, Deserialize)]
enum CountedState {
    Established,
    /// The node's agent has not reported the session. [`v1::BgpState::Unknown`] would also count a
    /// state that a later release adds.
    Unknown,
}

/// The number of BGP sessions that the nodes should have, and how many are in each state.
#[derive(Debug, Serialize)]
pub struct BgpSessions {
    pub total: usize,
    pub established: usize,
    /// The number of sessions that the nodes' agents have not reported yet.
    pub unknown: usize,
}

impl BgpSessions {
    /// Counts the sessions in `answer`. Returns `None` if the cluster has no BGP peer.
    pub fn count(answer: &v1::ListBgpPeersResponse) -> Option<Self> {
        let count = |state: CountedState| {
            answer
                .sessions
                .iter()
                .filter(|session| variant(&session.state) == Some(state))
                .count()
        };
        (!answer.peers.is_empty()).then(|| Self {
            total: answer.sessions.len(),
            established: count(CountedState::Established),
            unknown: count(CountedState::Unknown),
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
