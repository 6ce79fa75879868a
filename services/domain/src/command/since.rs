//! Defines which commands need a cluster version above 12. Every new command must be added here.
//!
//! A command that sets a newly added field needs the version that introduced the field. If the
//! field is not set, the command keeps its old encoding and its old minimum version. This way, a
//! server never receives a field that it does not understand, and never applies only a part of a
//! command.
//!
//! The commands of versions 1 to 12 need no such gate. This release leads only from version 12 on,
//! and the leaders that wrote older logs proposed no command ahead of its version.

use super::{ClaimNote, Command, EgressChange};
use crate::version::{ClusterVersion, REHEARSAL, V1, V13};

impl Command {
    /// Returns the minimum cluster version for this command, given the fields that it sets. Below
    /// that version, the leader does not propose the command and the ledger refuses it. The match
    /// has no wildcard, so that each new command must be listed.
    pub fn min_version(&self) -> ClusterVersion {
        match self {
            Self::Rehearse(_) => REHEARSAL,
            Self::AwaitAddress(_)
            | Self::CreateProvisionalClaim(_)
            | Self::DeleteReporter(_)
            | Self::MergeCopy(_)
            | Self::NoteBoot(_)
            | Self::SetNextAddress(_)
            | Self::SetReporter(_)
            | Self::TakeNextAddress(_) => V13,
            Self::NoteClaim(command)
                if matches!(command.note, ClaimNote::Ending | ClaimNote::IsNamed(_)) =>
            {
                V13
            }
            Self::SetEgress(set)
                if matches!(
                    set.change,
                    EgressChange::SetNamespace(_) | EgressChange::Suspend(_)
                ) =>
            {
                V13
            }
            Self::Acknowledge(_)
            | Self::Adopt(_)
            | Self::AdoptEni(_)
            | Self::AdvanceJob(_)
            | Self::BeginJob(_)
            | Self::Bind(_)
            | Self::BindAll(_)
            | Self::BindLent(_)
            | Self::ConfirmNode(_)
            | Self::CreateClaim(_)
            | Self::CreateClaimForAdd(_)
            | Self::CreateVSwitch(_)
            | Self::DeleteBgpPeer(_)
            | Self::DeleteClaim(_)
            | Self::DeleteClaimTemplate(_)
            | Self::DeleteNodePool(_)
            | Self::DeletePodNetworking(_)
            | Self::DeleteVSwitch(_)
            | Self::DescribeClaim(_)
            | Self::Expire(_)
            | Self::ExpireSession(_)
            | Self::ExtendClaim(_)
            | Self::Forget(_)
            | Self::Import(_)
            | Self::Lend(_)
            | Self::MoveClaim(_)
            | Self::NoteClaim(_)
            | Self::NoteClockStep(_)
            | Self::NoteCloud(_)
            | Self::NoteForeign(_)
            | Self::NoteOwners(_)
            | Self::NoteVSwitch(_)
            | Self::OpenSession(_)
            | Self::Reclaim(_)
            | Self::Recover(_)
            | Self::RecoverEni(_)
            | Self::RefuseBoot(_)
            | Self::RegisterMember(_)
            | Self::RegisterNode(_)
            | Self::Release(_)
            | Self::RemoveMember(_)
            | Self::RemoveNode(_)
            | Self::Repair(_)
            | Self::SetBgpPeer(_)
            | Self::SetClaimTemplate(_)
            | Self::SetClusterVersion(_)
            | Self::SetEgress(_)
            | Self::SetFence(_)
            | Self::SetNodeCertificate(_)
            | Self::SetNodeEndpoint(_)
            | Self::SetNodeGroups(_)
            | Self::SetNodeIdentity(_)
            | Self::SetNodePool(_)
            | Self::SetNodeUid(_)
            | Self::SetPodNetworking(_)
            | Self::SetQuota(_)
            | Self::SetRevoked(_)
            | Self::SetVSwitch(_)
            | Self::Stock(_)
            | Self::SwitchSandbox(_)
            | Self::TransferClaim(_)
            | Self::Unacknowledge(_)
            | Self::Withhold(_) => V1,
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
