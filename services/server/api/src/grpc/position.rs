//! Handles the ledger position header. An agent sends the last ledger position it has seen with
//! each call, and the server replies with its own. This reveals when the servers have lost data.

use super::allocator::require_own_node;
use super::authorisation::Role;
use super::decode::name;
use super::principal::Caller;
use berth_client::ledger::{self, REPLACED_FIELD};
use berth_domain::id::NodeName;
use berth_proto::v1::{LedgerPosition, Refusal, RefusalCode};
use berthd_leader::guard::{Denial, LedgerGuard, PositionStatus};
use berthd_replica::failure::Failure;
use berthd_replica::status;
use http::HeaderMap;
use std::sync::Arc;
use tonic::Status;

const REPORT: &str = "/berth.v1.Recovery/NodeReport";
/// The only calls that a node may make if it has seen changes that the ledger lacks, which means
/// that the servers have lost data. The node needs these calls to register again and to report its
/// pods.
const WHILE_AHEAD: [&str; 3] = [
    "/berth.v1.Usage/ReportTerway",
    "/berth.v1.Sessions/Open",
    REPORT,
];

/// The ledger position that an agent sent with a call, and the result of comparing it with the
/// ledger.
pub(super) struct PositionCheck {
    guard: Arc<LedgerGuard>,
    seen: LedgerPosition,
    standing: PositionStatus,
}

impl PositionCheck {
    /// Reads the agent's ledger position from the request headers. Returns `None` if the caller is
    /// not an agent, or sends no position.
    pub fn of(guard: &Arc<LedgerGuard>, caller: &Caller, headers: &HeaderMap) -> Option<Box<Self>> {
        let seen =
            ledger::read(headers).filter(|_| matches!(caller.role, Role::Node | Role::Local))?;
        Some(Box::new(Self {
            guard: Arc::clone(guard),
            seen,
            standing: PositionStatus::Current,
        }))
    }

    pub fn needs_lookup(&self) -> bool {
        !self.guard.is_current(&self.seen)
    }

    /// Compares the agent's position with the ledger. Sets `caller.is_ahead` if the agent has seen
    /// changes that the ledger lacks.
    ///
    /// Returns an error if the agent is ahead and this method is not in `WHILE_AHEAD`. Also returns
    /// an error if the servers refuse all calls from this node.
    pub async fn look_up(&mut self, caller: &mut Caller, method: &str) -> Result<(), Status> {
        let node = name("node", &self.seen.node, NodeName::parse_lenient).map_err(Failure::from)?;
        require_own_node(caller, &node)?;
        let admitted = self
            .guard
            .admit(node, self.seen.clone(), self.guard.has_forked(&self.seen));
        self.standing = admitted.await?.map_err(denied)?;
        caller.is_ahead = self.standing == PositionStatus::Ahead;
        if caller.is_ahead && !WHILE_AHEAD.contains(&method) {
            let message = "the cluster was restored or has lost data, and serves this node once its agent has reported its pods; see \
                `berthctl recover status`";
            return Err(status::refused(RefusalCode::Recovering, message));
        }
        Ok(())
    }

    /// Adds the ledger position header to a successful reply. If the node has seen changes that the
    /// ledger lacks, the header repeats the node's own position until the node has reported its
    /// pods.
    pub fn answer(&self, method: &str, headers: &mut HeaderMap) {
        if self.standing == PositionStatus::Ahead && method != REPORT {
            ledger::write(&self.seen, headers);
        } else {
            ledger::write(&self.guard.answer(&self.seen, self.standing), headers);
        }
    }
}

fn denied(denial: Denial) -> Status {
    // Use the code `NotLeader`, which makes the client try its other endpoints.
    status::from_refusal(&Refusal {
        code: RefusalCode::NotLeader.into(),
        field: REPLACED_FIELD.into(),
        message: denial.to_string(),
        ..Refusal::default()
    })
}
