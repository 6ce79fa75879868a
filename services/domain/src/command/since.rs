//! Defines the minimum cluster version of each command. Every new command must be added here.
//!
//! A command that sets a newly added field needs the version that introduced the field. If the
//! field is not set, the command keeps its old encoding and its old minimum version. This way, a
//! server never receives a field that it does not understand, and never applies only a part of a
//! command.

use super::{BindClaim, Command, ImportStep, Note, Plan, Proof, Repair, Report, Vote, Word};
use crate::id::{ClaimIdentity, ClaimName};
use crate::row::{BOUND_AHEAD, EniKind, Outside, Policy};
use crate::version::{
    ClusterVersion, REHEARSAL, V1, V2, V3, V4, V5, V6, V7, V8, V9, V10, V11, V13,
};

/// Returns the cluster version that introduced cloud support if `uses_cloud` is true, and the first
/// version otherwise.
fn version_for_cloud(uses_cloud: bool) -> ClusterVersion {
    if uses_cloud { V3 } else { V1 }
}

/// Returns the minimum cluster version for a claim. The first release supports only claims that are
/// named after a pod, and lacks the policy `OnScaleDown`.
fn version_for_claim(name: &ClaimName, policy: Policy) -> ClusterVersion {
    if matches!(name.identity, ClaimIdentity::Pod(_)) && policy != Policy::OnScaleDown {
        V1
    } else if name.has_owner() {
        V6
    } else {
        V4
    }
}

fn version_for_bind(claim: &BindClaim) -> ClusterVersion {
    match claim {
        BindClaim::None | BindClaim::Existing(_) => V1,
        BindClaim::New { name, policy } => version_for_claim(name, *policy),
        BindClaim::Slot { .. } | BindClaim::Key { .. } | BindClaim::Elsewhere(_) => V4,
        BindClaim::Owned { .. } | BindClaim::Standby { .. } => V6,
    }
}

// === impl Command ===

impl Command {
    /// Returns the minimum cluster version for this command, given the fields that it sets. Below
    /// that version, the leader does not propose the command and the ledger refuses it. The match
    /// has no wildcard, so that each new command must be listed.
    pub fn min_version(&self) -> ClusterVersion {
        match self {
            Self::SetNextAddress(_) | Self::TakeNextAddress(_) | Self::AwaitAddress(_) => V13,
            Self::NoteClaim(command) if command.note == super::ClaimNote::Ending => V13,
            Self::RefuseBoot(_) | Self::Forget(_) | Self::NoteClockStep(_) => V11,
            Self::SetEgress(set) => set.change.min_version(),
            Self::CreateClaim(create) if create.name.is_egress() => V11,
            Self::DescribeClaim(describe) if describe.name.is_egress() => V11,
            Self::TransferClaim(transfer) if transfer.to.is_egress() => V11,
            Self::OpenSession(open) if open.long_lease => V11,
            Self::SetNodeEndpoint(set) if set.endpoint.tunnel_epoch.is_some() => V11,
            Self::NoteVSwitch(command) if matches!(command.note, Note::AutoAssign(_)) => V11,
            Self::Import(import) if import.steps.iter().any(ImportStep::needs_version_11) => V11,
            Self::Repair(Repair::RebuildAddress { .. } | Repair::MendEni { .. }) => V10,
            Self::NoteCloud(super::NoteCloud::TakeOver) => V10,
            Self::Bind(bind) if bind.machine.is_some() => V10,
            Self::BindLent(lent) if lent.bind.machine.is_some() => V10,
            Self::BindAll(all) if all.binds.iter().any(|bind| bind.machine.is_some()) => V10,
            Self::CreateProvisionalClaim(_) => V13,
            Self::NoteClaim(command) if matches!(command.note, super::ClaimNote::IsNamed(_)) => V13,
            Self::NoteOwners(_) | Self::CreateClaimForAdd(_) => V9,
            Self::Bind(bind) if bind.owners.is_some() => V9,
            Self::BindLent(lent) if lent.bind.owners.is_some() => V9,
            Self::BindAll(all) if all.binds.iter().any(|bind| bind.owners.is_some()) => V9,
            Self::SetClaimTemplate(set) if set.template.selector.is_some() => V9,
            Self::SetFence(_) => V9,
            Self::NoteBoot(_) => V13,
            Self::CreateVSwitch(create) if create.overlay_fencing => V9,
            Self::SetVSwitch(set) if set.overlay_fencing => V9,
            Self::Import(import) if import.steps.iter().any(ImportStep::has_overlay_fencing) => V9,
            Self::SetClaimTemplate(set) if !set.template.ranges.is_empty() => V9,
            Self::SetClaimTemplate(set) if !set.adopted.is_empty() => V9,
            Self::CreateVSwitch(create) if create.outside.needs_version_8() => V8,
            Self::SetVSwitch(set) if set.outside.iter().any(Outside::needs_version_8) => V8,
            Self::SetNodeEndpoint(set) if !set.endpoint.macs.is_empty() => V8,
            Self::SetBgpPeer(set) if !set.peer.vswitches.is_empty() => V8,
            Self::CreateVSwitch(create) if create.outside.is_set() => V7,
            Self::SetVSwitch(set) if set.outside.is_some() => V7,
            Self::SetNodeEndpoint(set) if !set.endpoint.networks.is_empty() => V7,
            Self::Acknowledge(_) | Self::Unacknowledge(_) => V8,
            Self::SetReporter(_) | Self::DeleteReporter(_) => V13,
            Self::SetBgpPeer(_) | Self::DeleteBgpPeer(_) => V7,
            Self::CreateVSwitch(create) if create.lease => V4,
            Self::CreateVSwitch(create) => version_for_cloud(create.cloud.is_some()),
            Self::RegisterNode(register) if register.joined => V5,
            Self::RegisterNode(register) => version_for_cloud(register.pool.is_some()),
            Self::Reclaim(reclaim) if reclaim.node == crate::row::NO_NODE => V6,
            Self::DeleteVSwitch(_)
            | Self::RemoveNode(_)
            | Self::DeleteClaim(_)
            | Self::Stock(_)
            | Self::Reclaim(_)
            | Self::Expire(_)
            | Self::RemoveMember(_) => V1,
            Self::CreateClaim(create) if create.name.has_owner() => V6,
            Self::TransferClaim(transfer) if transfer.to.has_owner() => V6,
            Self::NoteClaim(command) if matches!(command.note, super::ClaimNote::GivesWay(_)) => {
                crate::version::V9
            }
            Self::NoteClaim(_) => V8,
            Self::SwitchSandbox(_) => V6,
            Self::CreateClaim(create) if !create.security_groups.is_empty() => V4,
            Self::CreateClaim(create) => version_for_claim(&create.name, create.policy),
            Self::Bind(bind) if bind.parameters == BOUND_AHEAD => {
                version_for_bind(&bind.claim).max(V4)
            }
            Self::Bind(bind) => match bind.session {
                None => version_for_bind(&bind.claim),
                Some(_) => version_for_bind(&bind.claim).max(V4),
            },
            Self::Release(release) => match release.proof {
                Proof::Del | Proof::Collect | Proof::Admin | Proof::NodeDead => V1,
                Proof::LinkGone { .. } | Proof::Absent { .. } | Proof::Answered { .. } => V4,
            },
            Self::RegisterMember(register) => match register.vote {
                Vote::AsKnown => V1,
                Vote::Withheld | Vote::Given => V2,
            },
            // This command is applied before the version rises, so it needs no minimum.
            // `written_at` marks its log entry with the new version.
            Self::SetClusterVersion(_) => V1,
            Self::SetVSwitch(set) if set.lease => V4,
            Self::OpenSession(_) | Self::ExpireSession(_) => V4,
            Self::SetClaimTemplate(_)
            | Self::DeleteClaimTemplate(_)
            | Self::ExtendClaim(_)
            | Self::TransferClaim(_)
            | Self::MoveClaim(_) => V4,
            Self::NoteCloud(_) => V7,
            Self::Lend(_) => V4,
            Self::BindLent(lent) => version_for_bind(&lent.bind.claim).max(V4),
            Self::BindAll(all) => {
                let binds = all.binds.iter().map(|bind| version_for_bind(&bind.claim));
                binds.fold(V4, Ord::max)
            }
            Self::MergeCopy(_) => V13,
            Self::Recover(recover) if recover.kind.is_in_place() => V8,
            Self::ConfirmNode(report) if matches!(report.word, Word::Timeout | Word::Outvoted) => {
                V8
            }
            Self::ConfirmNode(report) if report.live.iter().any(|live| live.bind.is_some()) => V7,
            Self::Repair(_) | Self::Recover(_) | Self::ConfirmNode(_) => V2,
            Self::BeginJob(begin) => match &begin.plan {
                Plan::CreateEni { .. } | Plan::Assign { .. } | Plan::Unassign { .. }
                    if begin.node == crate::row::NO_NODE =>
                {
                    V9
                }
                Plan::CreateEni {
                    has_own_groups: true,
                    ..
                } => V8,
                Plan::Assign { addresses, .. } if Plan::is_large_assign(addresses) => V8,
                Plan::TakeOver { .. } | Plan::MoveEni { .. } | Plan::KeepEni { .. } => V4,
                Plan::CreateEni {
                    kind: EniKind::Member,
                    ..
                } => V4,
                _ => V3,
            },
            Self::AdvanceJob(advance) => match &advance.report {
                Report::Refused { owner: Some(_), .. } | Report::AttachedToTrunk { .. } => V4,
                _ => V3,
            },
            Self::NoteVSwitch(command) if command.note.needs_version_6() => V6,
            Self::SetNodePool(set) if set.network_policy_exempt => V6,
            Self::NoteForeign(_)
            | Self::SetNodePool(_)
            | Self::DeleteNodePool(_)
            | Self::SetVSwitch(_) => V3,
            Self::SetPodNetworking(_) | Self::DeletePodNetworking(_) => V4,
            Self::AdoptEni(adopt) if adopt.has_own_groups => V8,
            Self::Import(import) if import.steps.iter().any(ImportStep::needs_version_8) => V8,
            Self::AdoptEni(_) => V7,
            Self::RecoverEni(_) => V9,
            Self::Adopt(adopt) if adopt.boot.is_some() => V7,
            Self::Import(import) if import.steps.iter().any(ImportStep::needs_version_7) => V7,
            Self::SetQuota(_) | Self::Adopt(_) => V6,
            Self::Withhold(_) => crate::version::V7,
            Self::NoteVSwitch(command) if matches!(command.note, Note::Namespaces(_)) => V6,
            Self::NoteVSwitch(command) if matches!(command.note, Note::Ranges(_)) => V7,
            Self::NoteVSwitch(_) => V5,
            Self::SetNodeIdentity(_) => V8,
            Self::SetNodeGroups(_) => V7,
            Self::SetNodeEndpoint(_) | Self::SetNodeUid(_) => V6,
            Self::SetRevoked(_) | Self::SetNodeCertificate(_) => V6,
            Self::Import(_) | Self::DescribeClaim(_) => V6,
            Self::Rehearse(_) => REHEARSAL,
        }
    }

    /// Returns the cluster version to write into this command's log entry, when the cluster is at
    /// version `current`.
    ///
    /// The entry that raises the version already carries the new version. So a server that does not
    /// support the new version stops before it applies that entry.
    pub fn written_at(&self, current: ClusterVersion) -> ClusterVersion {
        match self {
            Self::SetClusterVersion(set) => current.max(set.to),
            _ => current,
        }
    }
}
