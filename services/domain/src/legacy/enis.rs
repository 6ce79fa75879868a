//! Old rules for ENIs, cloud jobs and node pools.

use crate::command::{Bind, BindClaim};
use crate::ledger::Ledger;
use crate::outcome::Refusal;
use crate::row::Node;
use crate::version::V4;

old_rules! {
    /// A claim's addresses were never recorded as being on an ENI.
    keeps_claims_off_enis before V4;
    /// A job had the nonce 0.
    omits_nonces before V5;
    /// An ENI did not record when it was planned.
    omits_planning_time before V5;
    /// A pool had to name at least one security group.
    requires_security_groups before V7;
    /// A node in a pool had a limit for all its addresses together, besides that of each ENI.
    limits_total_of_pool_nodes before V8;
    /// A detached ENI counted as dedicated to one claim, however many addresses it had.
    never_shares_detached_enis before V9;
    /// The cooling period of an address on an ENI could not be ended early.
    cools_fully_on_enis before V9;
    /// `reclaim` refused a warm address whose ENI had no row.
    keeps_addresses_of_unknown_enis before V9;
    /// An assign job could add the addresses of only one claim.
    assigns_one_claim_per_job before V10;
    /// A detached ENI did not record the instance that it was last on.
    omits_last_instance before V10;
    /// Only a claim's dedicated ENI could be detached and kept. The other ENIs of a removed node
    /// were deleted at once.
    keeps_only_dedicated_enis before V10;
    /// A request to delete a detached ENI was accepted for an attached ENI too.
    deletes_any_eni_as_detached before V10;
    /// A detached trunk ENI could not be deleted while any detached member ENI existed.
    counts_members_of_detached_trunks before V10;
    /// A job in doubt blocked the deletion or recovery of its ENI, like any other job.
    waits_for_jobs_in_doubt before V10;
}

/// Before cluster version 4, refuses a static address on a node that uses ENIs.
pub(crate) fn check_not_static_on_eni(
    ledger: &Ledger,
    node: &Node,
    command: &Bind,
) -> Result<(), Refusal> {
    if !keeps_claims_off_enis(ledger) || node.pool.is_none() || command.claim == BindClaim::None {
        return Ok(());
    }
    Err(Refusal::Invalid {
        field: "claim",
        reason: format!(
            "node {} uses ENIs, and static addresses on ENIs need cluster version {V4} or later; see `berthctl version show`",
            node.name
        ),
    })
}
