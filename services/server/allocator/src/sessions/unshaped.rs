//! Stores the pods that have bandwidth limits which their node does not enforce. Agents repeat this
//! list in every session renewal. It is used only for diagnostics.

use super::Sessions;
use berth_domain::id::{Generation, SessionEpoch};
use std::sync::Arc;

/// One node's pods whose bandwidth is not limited, identified by the generations of their
/// allocations.
#[derive(Debug)]
pub struct Unshaped {
    /// The pods whose incoming traffic is not limited.
    pub ingress: Vec<Generation>,
    /// The pods whose outgoing traffic is not limited.
    pub egress: Vec<Generation>,
    /// The pods whose packets bypass the node's network stack, so that it cannot limit them.
    pub bypassing: Vec<Generation>,
}

impl Sessions {
    /// Stores the pods that this session's agent reports as not limited, replacing its previous
    /// report.
    pub fn report_unshaped(&self, session: SessionEpoch, pods: Unshaped) {
        self.state().unshaped.insert(session, Arc::new(pods));
    }

    /// Returns the pods whose bandwidth the agent does not limit, or `None` until it has renewed
    /// its session with this leader.
    pub fn unshaped(&self, session: SessionEpoch) -> Option<Arc<Unshaped>> {
        self.state().unshaped.get(&session).cloned()
    }
}
