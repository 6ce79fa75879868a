//! Chooses for a pod that names its address on a node with ENIs.
//!
//! The cloud brings a particular address only for a claim, so the claim comes first and the bind follows.

use super::{Plan, REQUESTED, key};
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use berth_domain::command::{BindClaim, CreateClaim};
use berth_domain::outcome::Refusal;
use berth_domain::row::Node;
use berth_domain::version::OWNERS;
use berthd_facts::annotations::ADDRESS_ANNOTATION;
use berthd_replica::failure::Failure;

/// Asks admission for the claim, or says why this ADD cannot have one.
pub fn answer(add: &Add, node: &Node, plan: &Plan, world: &World<'_>) -> Failure {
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
    if world.view.version() < OWNERS {
        return refuse("finish the upgrade of the servers, or ");
    }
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
