//! Handles the call with which an administrator tells a recovery to stop waiting for a node. This
//! is needed for nodes that cannot report their pods themselves.

use super::{RecoveryService, confirm_response};
use crate::grpc::decode::{self, invalid, name};
use crate::grpc::principal::Caller;
use berth_domain::command::{Command, ConfirmNode, Word};
use berth_domain::id::{NodeId, NodeName};
use berth_domain::outcome::Refusal;
use berth_domain::row::UNKNOWN_NODES;
use berth_proto::v1;
use berthd_replica::failure::Failure;

pub(super) async fn confirm(
    service: &RecoveryService,
    caller: &Caller,
    request: v1::ConfirmNodeRequest,
) -> Result<v1::ConfirmNodeResponse, Failure> {
    let change = decode::change(request.change.clone())?;
    let command = ConfirmNode {
        node: requested_node(service, &request).await?,
        word: Word::Admin,
        live: Vec::new(),
    };
    let answer = service
        .backend
        .admission
        .propose(change.proposal(caller, Command::ConfirmNode(command)));
    confirm_response(&answer.await?)
}

async fn requested_node(
    service: &RecoveryService,
    request: &v1::ConfirmNodeRequest,
) -> Result<NodeId, Failure> {
    match (request.node.as_str(), request.unknown_nodes) {
        ("", true) => Ok(UNKNOWN_NODES),
        ("", false) => {
            Err(invalid("node", "is missing: specify --node NAME or --unknown-nodes").into())
        }
        (_, true) => Err(invalid(
            "node",
            "cannot be combined with unknown_nodes; confirm them in separate requests",
        )
        .into()),
        (node, false) => {
            let node = name("node", node, NodeName::parse_lenient)?;
            let missing = Refusal::NotFound {
                what: "node",
                name: node.to_string(),
            };
            let find =
                move |ledger: &berth_domain::Ledger| ledger.node_named(&node).map(|row| row.id);
            let found = service.backend.reads.read(find).await?;
            found.ok_or(Failure::Refused(missing))
        }
    }
}
