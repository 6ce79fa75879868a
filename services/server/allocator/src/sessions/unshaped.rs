//! The pods whose bandwidth their node does not limit. Agents repeat them in each renewal; only diagnostics read them.

use super::Sessions;
use berth_domain::id::{Generation, SessionEpoch};
use std::sync::Arc;

/// One node's, by their binds.
#[derive(Debug)]
pub struct Unshaped {
    /// Nothing limits what these receive.
    pub ingress: Vec<Generation>,
    /// Nothing limits what these send.
    pub egress: Vec<Generation>,
    /// Their packets bypass the node, so it cannot limit them.
    pub bypassing: Vec<Generation>,
}

impl Sessions {
    /// Replaces what this session's agent reported before.
    pub fn report_unshaped(&self, session: SessionEpoch, pods: Unshaped) {
        self.state().unshaped.insert(session, Arc::new(pods));
    }

    /// None until the agent has renewed its session with this leader.
    pub fn unshaped(&self, session: SessionEpoch) -> Option<Arc<Unshaped>> {
        self.state().unshaped.get(&session).cloned()
    }
}
