//! Takes a node's report after a recovery.

use super::AdmissionGate;
use crate::failure::Failure;
use crate::request::proposal;
use berth_domain::Ledger;
use berth_domain::command::{Command, ConfirmNode, Live, Word};
use berth_domain::id::{NodeId, NodeIdentity, NodeName, Principal};
use berth_domain::outcome::{Answer, Refusal};
use berth_domain::row::Node;

/// Everything that lives on a node, by its own word.
#[derive(Clone, Debug)]
pub struct Report {
    /// Who says it.
    pub principal: Principal,
    /// The trace it belongs to.
    pub trace_id: Option<[u8; 16]>,
    /// The node's name, as registered.
    pub node: NodeName,
    /// What it was registered with; none = not named.
    pub identity: Option<NodeIdentity>,
    /// Complete.
    pub live: Vec<Live>,
}

// === impl AdmissionGate ===

impl AdmissionGate {
    /// A node's word, answered after its commit. One that was made anew under an old name is another node, and is refused.
    pub async fn report_node(&self, report: Report) -> Result<Answer, Failure> {
        let (node, identity) = (report.node, report.identity);
        let found = self.read(move |ledger| registered(ledger, &node, identity.as_ref()));
        let node = found.await??;
        let command = Command::ConfirmNode(ConfirmNode {
            node,
            word: Word::Report,
            live: report.live,
        });
        let proposal = proposal(&report.principal, report.trace_id, None, command);
        self.propose(proposal).await
    }
}

pub(super) fn registered(
    ledger: &Ledger,
    name: &NodeName,
    identity: Option<&NodeIdentity>,
) -> Result<NodeId, Failure> {
    let row = ledger.node_named(name).ok_or_else(|| Refusal::NotFound {
        what: "node",
        name: name.to_string(),
    })?;
    match identity {
        Some(said) if *said != row.identity && !is_its_name(row, said) => {
            let known = &row.identity;
            Err(Failure::Refused(Refusal::Invalid {
                field: "identity",
                reason: format!(
                    "node {name} is registered as {known}, and this is another machine; register the new machine first \
                     (if the old one is permanently gone, begin with `berthctl node remove {name} --confirmed-dead`)"
                ),
            }))
        }
        _ => Ok(row.id),
    }
}

/// Of a node that has its name for an identity, however that is written, or whose identity is Kubernetes' word.
fn is_its_name(node: &Node, said: &NodeIdentity) -> bool {
    !node.names_its_machine() && node.name.is_said(said.as_str())
}
