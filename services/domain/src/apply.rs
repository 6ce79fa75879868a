//! The logic of each command, with one file per command. Each file has a pure function that reads
//! the ledger and returns either a list of row changes or a refusal.
//!
//! These functions never modify the ledger. Their only inputs are the ledger, the command, and the
//! time in the log entry's header.

mod acknowledgement;
mod adopt;
mod adopt_eni;
mod advance_job;
mod ahead;
mod auto_assign;
mod begin_job;
mod bgp_peer;
mod bind;
mod bind_all;
mod confirm_node;
mod create_claim;
mod create_vswitch;
mod delete_claim;
mod delete_claim_template;
mod delete_node_pool;
mod delete_pod_networking;
mod delete_vswitch;
mod describe_claim;
mod earmark;
mod egress;
mod ending;
mod expire;
mod expire_session;
mod extend_claim;
mod forget;
mod given;
mod identity;
mod integrity;
mod lend;
mod merge_copy;
mod migration;
mod move_claim;
mod next_address;
mod note_boot;
mod note_claim;
mod note_clock_step;
mod note_cloud;
mod note_foreign;
mod note_owners;
mod note_vswitch;
mod open_session;
mod outside;
mod reclaim;
mod recover;
mod recover_eni;
mod recovering;
mod refuse_boot;
mod register_member;
mod register_node;
mod rehearse;
mod release;
mod remove_member;
mod remove_node;
mod repair;
mod reporter;
mod request;
mod security_groups;
mod session;
mod set_claim_template;
mod set_cluster_version;
mod set_fence;
mod set_node_endpoint;
mod set_node_groups;
mod set_node_identity;
mod set_node_pool;
mod set_node_uid;
mod set_pod_networking;
mod set_vswitch;
mod stock;
mod tenants;
#[cfg(test)]
pub(crate) mod testing;
mod transfer_claim;
mod warm;
mod withhold;

use crate::command::{Command, Proposal};
use crate::id::{NodeId, Revision, VSwitchId};
use crate::ledger::{Ledger, nodes, vswitches};
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Change, Node};
use std::sync::Arc;

pub use begin_job::{DETACHED_ADDRESSES_MAX, JOB_ADDRESSES_MAX};
pub(crate) use bind::addresses::is_shared_eni_primary;
pub use bind_all::{INTERFACES_MAX, Interface, check_interfaces};
pub use confirm_node::LIVE_MAX;
pub(crate) use confirm_node::resolve_stray;
pub(crate) use create_claim::new_claim;
pub use create_claim::{find_adoptable_allocation, find_provisional_claim, is_adoptable};
pub use earmark::FORMER_ADDRESSES_MAX;
pub use egress::{ANNOUNCERS_MAX, check_egress_spec};
pub(crate) use given::check_in_range;
pub use given::in_use_error;
pub(crate) use merge_copy::updated_claim;
pub use reclaim::settled_at_ms;
pub use recover::{JUMP_MIN, revision_jump};
pub use set_claim_template::{SLOTS_MAX, slots_needing_addresses};

/// How long the ledger remembers a DEL, in order to refuse a delayed ADD for the same interface.
/// This is far longer than the longest ADD (120 s) plus its delivery time.
pub const TOMBSTONE_MS: u64 = 300_000;
/// How long a static address must wait after a DEL before another pod gets it, if no agent has
/// confirmed that the old interface is gone. Some plugins call the IPAM plugin's DEL before they
/// remove the interface.
pub const SETTLE_MS: u64 = 2_000;
/// How long an address is withheld after an unknown host on the link has answered a probe for it.
/// Afterwards the address is free, but it is probed again before its next use.
///
/// The host may be a leftover sandbox, which disappears within minutes. A host that really owns the
/// address stays for days.
pub const FOREIGN_MS: u64 = 600_000;
/// How long the result of a request with an ID is stored, so that a retry gets the same result.
pub const REQUEST_MS: u64 = 600_000;
/// The maximum number of stored request results. The oldest are dropped first.
pub const REQUESTS_MAX: usize = 100_000;
/// The maximum number of addresses in one command, so that the command fits into a log entry.
pub const ADDRESSES_MAX: usize = 512;

/// The inputs that a command's logic may read, besides the command itself.
pub(crate) struct Context<'a> {
    pub(crate) ledger: &'a Ledger,
    /// The revision that the command gets if it changes something.
    pub(crate) revision: Revision,
    /// The current ledger time, which never decreases and drives every expiry.
    pub(crate) now_ms: u64,
    /// The current wall-clock time. It never affects which address a pod gets.
    pub(crate) wall_ms: u64,
}

/// The result of an accepted command. Its changes are installed atomically. A command without
/// changes does not use up a revision.
pub(crate) struct Decision {
    pub(crate) changes: Vec<Change>,
    pub(crate) outcome: Outcome,
}

pub(crate) type Decided = Result<Decision, Refusal>;

/// Decides what a command does, without modifying the ledger. After the command's own logic, it
/// runs the checks that apply to all commands, such as references between rows and quotas.
pub(crate) fn decide(context: &Context, proposal: &Proposal) -> Decided {
    check_version(context, &proposal.command)?;
    request::decide_once(context, proposal, |context| {
        let mut decision = decide_command(context, proposal)?;
        auto_assign::set_defaults(context, &proposal.command, &mut decision.changes);
        integrity::enforce(context, &mut decision.changes)?;
        egress::check(context, &proposal.command, &decision.changes)?;
        earmark::update(context, &proposal.command, &mut decision.changes)?;
        tenants::check(context, &proposal.command, &decision.changes)?;
        Ok(decision)
    })
}

fn decide_command(context: &Context, proposal: &Proposal) -> Decided {
    match &proposal.command {
        Command::CreateVSwitch(command) => create_vswitch::decide(context, command),
        Command::DeleteVSwitch(command) => delete_vswitch::decide(context, command),
        Command::RegisterNode(command) => register_node::decide(context, command),
        Command::RemoveNode(command) => remove_node::decide(context, command),
        Command::CreateClaim(command) => create_claim::decide(context, command),
        Command::CreateClaimForAdd(command) => create_claim::create_for_add(context, command),
        Command::CreateProvisionalClaim(command) => {
            create_claim::create_provisional(context, command)
        }
        Command::DeleteClaim(command) => delete_claim::decide(context, command),
        Command::Stock(command) => stock::decide(context, command),
        Command::Reclaim(command) => reclaim::decide(context, command),
        Command::Bind(command) => bind::decide(context, command),
        Command::Release(command) => release::decide(context, command),
        Command::Expire(command) => expire::decide(context, command),
        Command::RegisterMember(command) => register_member::decide(context, command),
        Command::RemoveMember(command) => remove_member::decide(context, command),
        Command::SetClusterVersion(command) => set_cluster_version::decide(context, command),
        Command::Repair(command) => repair::decide(context, command),
        Command::Rehearse(_) => rehearse::decide(context),
        Command::Recover(command) => recover::decide(context, proposal, command),
        Command::ConfirmNode(command) => confirm_node::decide(context, command),
        Command::MergeCopy(command) => merge_copy::decide(context, command),
        Command::BeginJob(command) => begin_job::decide(context, command),
        Command::AdvanceJob(command) => advance_job::decide(context, command),
        Command::NoteCloud(command) => note_cloud::decide(context, command),
        Command::NoteForeign(command) => note_foreign::decide(context, command),
        Command::SetNodePool(command) => set_node_pool::decide(context, command),
        Command::DeleteNodePool(command) => delete_node_pool::decide(context, command),
        Command::NoteVSwitch(command) => note_vswitch::decide(context, command),
        Command::SetQuota(quota) => tenants::set_quota(context, quota),
        Command::Adopt(command) => adopt::decide(context, command),
        Command::AdoptEni(command) => adopt_eni::decide(context, command),
        Command::RecoverEni(command) => recover_eni::decide(context, command),
        Command::Withhold(command) => withhold::decide(context, command),
        Command::SetVSwitch(command) => set_vswitch::decide(context, command),
        Command::SetPodNetworking(command) => set_pod_networking::decide(context, command),
        Command::DeletePodNetworking(command) => delete_pod_networking::decide(context, command),
        Command::OpenSession(command) => open_session::decide(context, command),
        Command::ExpireSession(command) => expire_session::decide(context, command),
        Command::SetFence(command) => set_fence::decide(context, command),
        Command::RefuseBoot(command) => refuse_boot::decide(context, command),
        Command::NoteBoot(command) => note_boot::decide(context, command),
        Command::Forget(command) => forget::decide(context, command),
        Command::NoteClockStep(step) => note_clock_step::decide(context, step),
        Command::SetEgress(command) => egress::decide(context, command),
        Command::SetNodeEndpoint(command) => set_node_endpoint::decide(context, command),
        Command::SetNodeGroups(command) => set_node_groups::decide(context, command),
        Command::SetNodeIdentity(command) => set_node_identity::decide(context, command),
        Command::SetNodeUid(command) => set_node_uid::decide(context, command),
        Command::Lend(command) => lend::decide(context, command),
        Command::BindLent(command) => bind::decide_lent(context, command),
        Command::BindAll(command) => bind_all::decide(proposal, command),
        // `ledger/import.rs` applies each step of an import as a separate command, so there is
        // nothing to do here.
        Command::Import(_) => Ok(Decision::nothing(Outcome::Done)),
        Command::DescribeClaim(command) => describe_claim::decide(context, command),
        Command::SetClaimTemplate(command) => set_claim_template::decide(context, command),
        Command::DeleteClaimTemplate(command) => delete_claim_template::decide(context, command),
        Command::ExtendClaim(command) => extend_claim::decide(context, command),
        Command::TransferClaim(command) => transfer_claim::decide(context, command),
        Command::MoveClaim(command) => move_claim::decide(context, command),
        Command::SetNextAddress(command) => next_address::set(context, command),
        Command::TakeNextAddress(command) => next_address::take(context, command),
        Command::AwaitAddress(command) => earmark::await_address(context, command),
        Command::NoteClaim(command) => Ok(note_claim::decide(context, command)),
        Command::NoteOwners(command) => Ok(note_owners::decide(context, command)),
        Command::SwitchSandbox(command) => migration::switch(context, command),
        Command::Acknowledge(command) => acknowledgement::set(context, command),
        Command::Unacknowledge(command) => acknowledgement::delete(context, command),
        Command::SetReporter(row) => Ok(reporter::replace(context, &row.cluster, Some(row))),
        Command::DeleteReporter(cluster) => Ok(reporter::replace(context, cluster, None)),
        Command::SetBgpPeer(command) => bgp_peer::set(context, command),
        Command::DeleteBgpPeer(command) => bgp_peer::delete(context, command),
        Command::SetRevoked(command) => identity::set_revoked(context, command),
        Command::SetNodeCertificate(command) => identity::set_node_certificate(context, command),
    }
}

/// Refuses a command that needs a higher cluster version than the current one. The leader should
/// never propose such a command. If it does, this check makes all replicas refuse the command in
/// the same way.
fn check_version(context: &Context, command: &Command) -> Result<(), Refusal> {
    let needed = command.min_version();
    let current = context.ledger.version();
    if needed <= current {
        Ok(())
    } else {
        Err(Refusal::VersionTooLow {
            command: command.name(),
            needed,
            current,
        })
    }
}

fn invalid(field: &'static str, reason: impl Into<String>) -> Refusal {
    Refusal::Invalid {
        field,
        reason: reason.into(),
    }
}

/// Returns the change that `edit` makes to a node's row, or `None` if the row stays the same.
fn edit_node(before: &Arc<Node>, edit: impl FnOnce(&mut Node)) -> Option<Change> {
    let mut after = Node::clone(before);
    edit(&mut after);
    (after != **before).then(|| Change::Node {
        id: before.id,
        before: Some(Arc::clone(before)),
        after: Some(Arc::new(after)),
    })
}

// === impl Decision ===

impl Decision {
    /// Returns the decision of a command that changes at most one row, and has no result to report.
    fn done(change: Option<Change>) -> Self {
        Self {
            changes: Vec::from_iter(change),
            outcome: Outcome::Done,
        }
    }

    fn nothing(outcome: Outcome) -> Self {
        Self {
            changes: Vec::new(),
            outcome,
        }
    }
}

// === impl Context ===

impl<'a> Context<'a> {
    fn node(&self, id: NodeId) -> Result<&'a nodes::Entry, Refusal> {
        let missing = || Refusal::NotFound {
            what: "node",
            name: id.to_string(),
        };
        self.ledger.nodes.get(id).ok_or_else(missing)
    }

    fn vswitch(&self, id: VSwitchId) -> Result<&'a vswitches::Entry, Refusal> {
        let missing = || Refusal::NotFound {
            what: "vSwitch",
            name: id.to_string(),
        };
        self.ledger.vswitches.get(id).ok_or_else(missing)
    }

    /// Returns a number that is unique to this cluster and revision, for uses such as
    /// [`crate::row::Job::nonce`].
    ///
    /// The number is taken from the hash of the whole history. That hash differs between clusters,
    /// because the first events contain timestamps and the IDs of the servers' data directories.
    fn nonce(&self) -> u64 {
        if legacy::omits_nonces(self.ledger) {
            return 0;
        }
        let [a, b, c, d, e, f, g, h, ..] = self.ledger.chain().0;
        u64::from_be_bytes([a, b, c, d, e, f, g, h]).max(1)
    }
}
