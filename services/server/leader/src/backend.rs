//! The parts of a replica that its API calls.

use crate::admission::AdmissionGate;
use crate::auditor::Auditor;
use crate::cloud::CloudQueries;
use crate::disk::Disk;
use crate::egress::EgressController;
use crate::guard::LedgerGuard;
use crate::reads::Reads;
use crate::refusals::Refusals;
use crate::registration::Registration;
use crate::sessions::NodeSessions;
use crate::terway::TerwayReports;
use std::fmt;
use std::sync::Arc;

/// Every replica has one. On a follower, whatever needs the leader fails with the leader's endpoint. Clones share the parts.
#[derive(Clone)]
pub struct Backend {
    pub reads: Reads,
    pub admission: Arc<AdmissionGate>,
    pub guard: Arc<LedgerGuard>,
    pub registration: Arc<Registration>,
    pub sessions: Arc<NodeSessions>,
    pub auditor: Arc<Auditor>,
    pub cloud: Arc<CloudQueries>,
    pub egress: Arc<EgressController>,
    pub disk: Disk,
    pub stale_backups: crate::StaleBackups,
    /// The ADDs that this replica has refused.
    pub refusals: Refusals,
    pub terway: TerwayReports,
}

impl fmt::Debug for Backend {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.reads.fmt(formatter)
    }
}
