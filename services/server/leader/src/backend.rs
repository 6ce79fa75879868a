//! Bundles the parts of a server replica that the API calls.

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

/// The parts of a replica that the API calls. Clones share the same parts. Followers have a
/// `Backend` too, but calls that need the leader fail there with an error that names the leader's
/// endpoint.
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
    pub stuck_disks: crate::StuckDisks,
    /// Counts the ADDs that this replica has refused.
    pub refusals: Refusals,
    pub terway: TerwayReports,
}

impl fmt::Debug for Backend {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.reads.fmt(formatter)
    }
}
