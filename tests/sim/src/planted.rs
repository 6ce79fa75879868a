//! Planted bugs: known ways to build Berth wrong, each of which the simulation must find.

use crate::plan::Plan;
use berth_agent::planted::SILENT_BESIDE_FOREIGN;
use berth_domain::planted::{self as ledger, Planted as Ledger};
use berth_raft::options::Mutant;
use berthd_replica::planted::{self as server, Planted as Server};

/// Where a bug is planted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    Replica(Mutant),
    Ledger(Ledger),
    Server(Server),
    /// In the agent's report.
    Report,
}

impl Bug {
    /// Plants it in this thread and in the plan.
    pub fn plant(self, plan: &mut Plan) {
        match self {
            Self::Replica(mutant) => plan.replicas.options.mutant = Some(mutant),
            Self::Ledger(planted) => ledger::plant(Some(planted)),
            Self::Server(planted) => server::plant(Some(planted)),
            Self::Report => SILENT_BESIDE_FOREIGN.set(true),
        }
    }
}

/// This thread has none any more.
pub fn clear() {
    ledger::plant(None);
    server::plant(None);
    SILENT_BESIDE_FOREIGN.set(false);
}
