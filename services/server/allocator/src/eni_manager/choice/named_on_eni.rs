//! Handles the ADD of a pod that requests a specific address on a node with ENIs.
//!
//! Berth assigns a specific address to an ENI only for a claim. So the claim is created first, and
//! the ADD is then retried.

use super::{Plan, REQUESTED, key};
use crate::eni_manager::work::Add;
use berth_domain::command::{BindClaim, CreateClaim};
use berth_domain::outcome::Refusal;
use berth_domain::row::Node;
use berthd_facts::annotations::ADDRESS_ANNOTATION;
use berthd_replica::failure::Failure;

/// Returns the `ClaimNeeded` error, to which the leader responds by creating the claim and retrying
/// the ADD. If this ADD cannot have a claim, returns an error that explains why.
pub fn answer(add: &Add, node: &Node, plan: &Plan) -> Failure {
    let refuse = |remedy: &str| {
        let reason = format!(
            "node {} gets its addresses from ENIs, where a specific address needs a claim; {remedy}run `berthctl claim create \
             NAMESPACE/POD --vswitch NAME --address ADDRESS`",
            node.name
        );
        Failure::Refused(Refusal::Invalid {
            field: REQUESTED,
            reason,
        })
    };
    let (name, policy) = match &plan.claim {
        BindClaim::New { name, policy } | BindClaim::Owned { name, policy } => {
            (name.clone(), *policy)
        }
        BindClaim::Key { key, policy } => (key::name(add, key), *policy),
        _ => return refuse(&format!("use the annotation {ADDRESS_ANNOTATION}, or ")),
    };
    let mut candidates = plan.candidates.iter();
    let Some(vswitch) = candidates.find(|row| row.contains(plan.requested[0])) else {
        return refuse("");
    };
    Failure::ClaimNeeded(Box::new(CreateClaim {
        name,
        vswitch: vswitch.id,
        addresses: plan.requested.clone(),
        policy,
        security_groups: Vec::new(),
    }))
}
