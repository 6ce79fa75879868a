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
    AUDIT, BASE, CARE, CLOUD, ClusterVersion, INTEGRITY, LIFE_CYCLE, LOSSES, MACHINES, OVERLAY,
    OWNERS, REHEARSAL, STATIC,
};

/// Returns the cluster version that introduced cloud support if `of_a_cloud` is true, and the first
/// version otherwise.
fn or_cloud(of_a_cloud: bool) -> ClusterVersion {
    match of_a_cloud {
        true => CLOUD,
        false => BASE,
    }
}

/// Returns the minimum cluster version for a claim. The first release supports only claims that are
/// named after a pod, and lacks the policy `OnScaleDown`.
fn of_claim(name: &ClaimName, policy: Policy) -> ClusterVersion {
    match matches!(name.identity, ClaimIdentity::Pod(_)) && policy != Policy::OnScaleDown {
        true => BASE,
        false if name.has_owner() => OVERLAY,
        false => STATIC,
    }
}

fn of_bind(claim: &BindClaim) -> ClusterVersion {
    match claim {
        BindClaim::None | BindClaim::Existing(_) => BASE,
        BindClaim::New { name, policy } => of_claim(name, *policy),
        BindClaim::Slot { .. } | BindClaim::Key { .. } | BindClaim::Elsewhere(_) => STATIC,
        BindClaim::Owned { .. } | BindClaim::Standby { .. } => OVERLAY,
    }
}

// === impl Command ===

impl Command {
    /// Returns the minimum cluster version for this command, given the fields that it sets. Below
    /// that version, the leader does not propose the command and the ledger refuses it. The match
    /// has no wildcard, so that each new command must be listed.
    pub fn since(&self) -> ClusterVersion {
        match self {
            Self::RefuseBoot(_) | Self::Forget(_) | Self::NoteClockStep(_) => LOSSES,
            Self::SetEgress(_) => LOSSES,
            Self::CreateClaim(create) if create.name.is_egress() => LOSSES,
            Self::DescribeClaim(describe) if describe.name.is_egress() => LOSSES,
            Self::TransferClaim(transfer) if transfer.to.is_egress() => LOSSES,
            Self::OpenSession(open) if open.long_lease => LOSSES,
            Self::SetNodeEndpoint(set) if set.endpoint.tunnel_epoch.is_some() => LOSSES,
            Self::NoteVSwitch(command) if matches!(command.note, Note::AutoAssign(_)) => LOSSES,
            Self::Import(import) if import.steps.iter().any(ImportStep::needs_version_11) => LOSSES,
            Self::Repair(Repair::RebuildAddress { .. } | Repair::MendEni { .. }) => INTEGRITY,
            Self::NoteCloud(super::NoteCloud::TakeOver) => INTEGRITY,
            Self::Bind(bind) if bind.machine.is_some() => INTEGRITY,
            Self::BindLent(lent) if lent.bind.machine.is_some() => INTEGRITY,
            Self::BindAll(all) if all.binds.iter().any(|bind| bind.machine.is_some()) => INTEGRITY,
            Self::NoteOwners(_) | Self::CreateClaimForAdd(_) => OWNERS,
            Self::Bind(bind) if bind.owners.is_some() => OWNERS,
            Self::BindLent(lent) if lent.bind.owners.is_some() => OWNERS,
            Self::BindAll(all) if all.binds.iter().any(|bind| bind.owners.is_some()) => OWNERS,
            Self::SetClaimTemplate(set) if set.template.selector.is_some() => OWNERS,
            Self::SetFence(_) => OWNERS,
            Self::CreateVSwitch(create) if create.overlay_fencing => OWNERS,
            Self::SetVSwitch(set) if set.overlay_fencing => OWNERS,
            Self::Import(import) if import.steps.iter().any(ImportStep::has_overlay_fencing) => {
                OWNERS
            }
            Self::SetClaimTemplate(set) if !set.template.ranges.is_empty() => OWNERS,
            Self::SetClaimTemplate(set) if !set.adopted.is_empty() => OWNERS,
            Self::CreateVSwitch(create) if create.outside.needs_version_8() => LIFE_CYCLE,
            Self::SetVSwitch(set) if set.outside.iter().any(Outside::needs_version_8) => LIFE_CYCLE,
            Self::SetNodeEndpoint(set) if !set.endpoint.macs.is_empty() => LIFE_CYCLE,
            Self::SetBgpPeer(set) if !set.peer.vswitches.is_empty() => LIFE_CYCLE,
            Self::CreateVSwitch(create) if create.outside.is_set() => AUDIT,
            Self::SetVSwitch(set) if set.outside.is_some() => AUDIT,
            Self::SetNodeEndpoint(set) if !set.endpoint.networks.is_empty() => AUDIT,
            Self::Acknowledge(_) | Self::Unacknowledge(_) => LIFE_CYCLE,
            Self::SetBgpPeer(_) | Self::DeleteBgpPeer(_) => AUDIT,
            Self::CreateVSwitch(create) if create.lease => STATIC,
            Self::CreateVSwitch(create) => or_cloud(create.cloud.is_some()),
            Self::RegisterNode(register) if register.joined => MACHINES,
            Self::RegisterNode(register) => or_cloud(register.pool.is_some()),
            Self::Reclaim(reclaim) if reclaim.node == crate::row::NO_NODE => OVERLAY,
            Self::DeleteVSwitch(_)
            | Self::RemoveNode(_)
            | Self::DeleteClaim(_)
            | Self::Stock(_)
            | Self::Reclaim(_)
            | Self::Expire(_)
            | Self::RemoveMember(_) => BASE,
            Self::CreateClaim(create) if create.name.has_owner() => OVERLAY,
            Self::TransferClaim(transfer) if transfer.to.has_owner() => OVERLAY,
            Self::NoteClaim(command) if matches!(command.note, super::ClaimNote::GivesWay(_)) => {
                crate::version::OWNERS
            }
            Self::NoteClaim(_) => LIFE_CYCLE,
            Self::SwitchSandbox(_) => OVERLAY,
            Self::CreateClaim(create) if !create.security_groups.is_empty() => STATIC,
            Self::CreateClaim(create) => of_claim(&create.name, create.policy),
            Self::Bind(bind) if bind.parameters == BOUND_AHEAD => of_bind(&bind.claim).max(STATIC),
            Self::Bind(bind) => match bind.session {
                None => of_bind(&bind.claim),
                Some(_) => of_bind(&bind.claim).max(STATIC),
            },
            Self::Release(release) => match release.proof {
                Proof::Del | Proof::Collect | Proof::Admin | Proof::NodeDead => BASE,
                Proof::LinkGone { .. } | Proof::Absent { .. } | Proof::Answered { .. } => STATIC,
            },
            Self::RegisterMember(register) => match register.vote {
                Vote::AsKnown => BASE,
                Vote::Withheld | Vote::Given => CARE,
            },
            // This command is applied before the version rises, so it needs no minimum.
            // `written_at` marks its log entry with the new version.
            Self::SetClusterVersion(_) => BASE,
            Self::SetVSwitch(set) if set.lease => STATIC,
            Self::OpenSession(_) | Self::ExpireSession(_) => STATIC,
            Self::SetClaimTemplate(_)
            | Self::DeleteClaimTemplate(_)
            | Self::ExtendClaim(_)
            | Self::TransferClaim(_)
            | Self::MoveClaim(_) => STATIC,
            Self::NoteCloud(_) => AUDIT,
            Self::Lend(_) => STATIC,
            Self::BindLent(lent) => of_bind(&lent.bind.claim).max(STATIC),
            Self::BindAll(all) => {
                let binds = all.binds.iter().map(|bind| of_bind(&bind.claim));
                binds.fold(STATIC, Ord::max)
            }
            Self::Recover(recover) if recover.kind.is_in_place() => LIFE_CYCLE,
            Self::ConfirmNode(report) if matches!(report.word, Word::Timeout | Word::Outvoted) => {
                LIFE_CYCLE
            }
            Self::ConfirmNode(report) if report.live.iter().any(|live| live.bind.is_some()) => {
                AUDIT
            }
            Self::Repair(_) | Self::Recover(_) | Self::ConfirmNode(_) => CARE,
            Self::BeginJob(begin) => match &begin.plan {
                Plan::CreateEni { .. } | Plan::Assign { .. } | Plan::Unassign { .. }
                    if begin.node == crate::row::NO_NODE =>
                {
                    OWNERS
                }
                Plan::CreateEni {
                    has_own_groups: true,
                    ..
                } => LIFE_CYCLE,
                Plan::Assign { addresses, .. } if Plan::is_large_assign(addresses) => LIFE_CYCLE,
                Plan::TakeOver { .. } | Plan::MoveEni { .. } | Plan::KeepEni { .. } => STATIC,
                Plan::CreateEni {
                    kind: EniKind::Member,
                    ..
                } => STATIC,
                _ => CLOUD,
            },
            Self::AdvanceJob(advance) => match &advance.report {
                Report::Refused { owner: Some(_), .. } | Report::AttachedToTrunk { .. } => STATIC,
                _ => CLOUD,
            },
            Self::NoteVSwitch(command) if command.note.needs_version_6() => OVERLAY,
            Self::SetNodePool(set) if set.network_policy_exempt => OVERLAY,
            Self::NoteForeign(_)
            | Self::SetNodePool(_)
            | Self::DeleteNodePool(_)
            | Self::SetVSwitch(_) => CLOUD,
            Self::SetPodNetworking(_) | Self::DeletePodNetworking(_) => STATIC,
            Self::AdoptEni(adopt) if adopt.has_own_groups => LIFE_CYCLE,
            Self::Import(import) if import.steps.iter().any(ImportStep::needs_version_8) => {
                LIFE_CYCLE
            }
            Self::AdoptEni(_) => AUDIT,
            Self::RecoverEni(_) => OWNERS,
            Self::Adopt(adopt) if adopt.boot.is_some() => AUDIT,
            Self::Import(import) if import.steps.iter().any(ImportStep::needs_version_7) => AUDIT,
            Self::SetQuota(_) | Self::Adopt(_) => OVERLAY,
            Self::Withhold(_) => crate::version::AUDIT,
            Self::NoteVSwitch(command) if matches!(command.note, Note::Namespaces(_)) => OVERLAY,
            Self::NoteVSwitch(command) if matches!(command.note, Note::Ranges(_)) => AUDIT,
            Self::NoteVSwitch(_) => MACHINES,
            Self::SetNodeIdentity(_) => LIFE_CYCLE,
            Self::SetNodeGroups(_) => AUDIT,
            Self::SetNodeEndpoint(_) | Self::SetNodeUid(_) => OVERLAY,
            Self::SetRevoked(_) | Self::SetNodeCertificate(_) => OVERLAY,
            Self::Import(_) | Self::DescribeClaim(_) => OVERLAY,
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
