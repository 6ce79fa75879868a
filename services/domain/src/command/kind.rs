//! The kinds of commands, by which the history records the cause of each event.

use super::Command;
use std::fmt;

/// Defines [`CommandKind`] from a list of variants and their names.
macro_rules! kinds {
    ($($kind:ident = $name:literal,)+) => {
        /// A command without its fields. Commands that do the same for a user share one kind. For
        /// example, `Bind`, `BindLent` and `Adopt` all give addresses to a pod.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum CommandKind {
            $($kind,)+
        }

        impl CommandKind {
            pub const ALL: &[Self] = &[$(Self::$kind,)+];

            /// Returns the kind's name, such as "bind". The history stores and hashes the name, so
            /// it must never change.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }

            /// Returns the kind that has this name, if there is one.
            pub fn named(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$kind),)+
                    _ => None,
                }
            }
        }
    };
}

kinds! {
    CreateVSwitch = "create-vswitch",
    DeleteVSwitch = "delete-vswitch",
    RegisterNode = "register-node",
    RemoveNode = "remove-node",
    CreateClaim = "create-claim",
    DeleteClaim = "delete-claim",
    Stock = "stock",
    Reclaim = "reclaim",
    Bind = "bind",
    Release = "release",
    Expire = "expire",
    RegisterMember = "register-member",
    RemoveMember = "remove-member",
    SetClusterVersion = "set-cluster-version",
    Repair = "repair",
    Rehearse = "rehearse",
    Recover = "recover",
    ConfirmNode = "confirm-node",
    MergeCopy = "merge-copy",
    BeginJob = "begin-job",
    AdvanceJob = "advance-job",
    NoteForeign = "note-foreign",
    NoteCloud = "note-cloud",
    SetNodePool = "set-node-pool",
    DeleteNodePool = "delete-node-pool",
    SetVSwitch = "set-vswitch",
    SetPodNetworking = "set-pod-networking",
    DeletePodNetworking = "delete-pod-networking",
    OpenSession = "open-session",
    ExpireSession = "expire-session",
    SetClaimTemplate = "set-claim-template",
    DeleteClaimTemplate = "delete-claim-template",
    ExtendClaim = "extend-claim",
    TransferClaim = "transfer-claim",
    MoveClaim = "move-claim",
    SetNextAddress = "set-next-address",
    AwaitAddress = "await-address",
    Lend = "lend",
    BindAll = "bind-all",
    Import = "import",
    DescribeClaim = "describe-claim",
    NoteVSwitch = "note-vswitch",
    SetQuota = "set-quota",
    SetFence = "set-fence",
    SetNodeEndpoint = "set-node-endpoint",
    SetNodeIdentity = "set-node-identity",
    SetNodeUid = "set-node-uid",
    RefuseBoot = "refuse-boot",
    NoteBoot = "note-boot",
    Forget = "forget",
    NoteClockStep = "note-clock-step",
    SetEgress = "set-egress",
    SetNodeGroups = "set-node-groups",
    SetRevoked = "set-revoked",
    SetNodeCertificate = "set-node-certificate",
    NoteClaim = "note-claim",
    NoteOwners = "note-owners",
    SwitchSandbox = "switch-sandbox",
    Withhold = "withhold",
    AdoptEni = "adopt-eni",
    RecoverEni = "recover-eni",
    SetBgpPeer = "set-bgp-peer",
    DeleteBgpPeer = "delete-bgp-peer",
    Acknowledge = "acknowledge",
    Unacknowledge = "unacknowledge",
    SetReporter = "set-reporter",
    DeleteReporter = "delete-reporter",
}

impl fmt::Display for CommandKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl Command {
    /// Returns the name of the command's kind, for messages.
    pub fn name(&self) -> &'static str {
        self.kind().as_str()
    }

    /// Returns the kind under which the history records the command.
    pub fn kind(&self) -> CommandKind {
        match self {
            Self::CreateVSwitch(_) => CommandKind::CreateVSwitch,
            Self::DeleteVSwitch(_) => CommandKind::DeleteVSwitch,
            Self::RegisterNode(_) => CommandKind::RegisterNode,
            Self::RemoveNode(_) => CommandKind::RemoveNode,
            Self::CreateClaim(_) | Self::CreateClaimForAdd(_) | Self::CreateProvisionalClaim(_) => {
                CommandKind::CreateClaim
            }
            Self::DeleteClaim(_) => CommandKind::DeleteClaim,
            Self::Stock(_) => CommandKind::Stock,
            Self::Reclaim(_) => CommandKind::Reclaim,
            Self::Bind(_) | Self::BindLent(_) | Self::Adopt(_) => CommandKind::Bind,
            Self::Release(_) => CommandKind::Release,
            Self::Expire(_) => CommandKind::Expire,
            Self::RegisterMember(_) => CommandKind::RegisterMember,
            Self::RemoveMember(_) => CommandKind::RemoveMember,
            Self::SetClusterVersion(_) => CommandKind::SetClusterVersion,
            Self::Repair(_) => CommandKind::Repair,
            Self::Rehearse(_) => CommandKind::Rehearse,
            Self::Recover(_) => CommandKind::Recover,
            Self::ConfirmNode(_) => CommandKind::ConfirmNode,
            Self::MergeCopy(_) => CommandKind::MergeCopy,
            Self::BeginJob(_) => CommandKind::BeginJob,
            Self::AdvanceJob(_) => CommandKind::AdvanceJob,
            Self::NoteCloud(_) => CommandKind::NoteCloud,
            Self::NoteForeign(_) => CommandKind::NoteForeign,
            Self::Withhold(_) => CommandKind::Withhold,
            Self::AdoptEni(_) => CommandKind::AdoptEni,
            Self::RecoverEni(_) => CommandKind::RecoverEni,
            Self::SetNodePool(_) => CommandKind::SetNodePool,
            Self::DeleteNodePool(_) => CommandKind::DeleteNodePool,
            Self::SetVSwitch(_) => CommandKind::SetVSwitch,
            Self::NoteVSwitch(_) => CommandKind::NoteVSwitch,
            Self::SetQuota(_) => CommandKind::SetQuota,
            Self::SetPodNetworking(_) => CommandKind::SetPodNetworking,
            Self::DeletePodNetworking(_) => CommandKind::DeletePodNetworking,
            Self::OpenSession(_) => CommandKind::OpenSession,
            Self::ExpireSession(_) => CommandKind::ExpireSession,
            Self::SetFence(_) => CommandKind::SetFence,
            Self::SetNodeEndpoint(_) => CommandKind::SetNodeEndpoint,
            Self::SetNodeGroups(_) => CommandKind::SetNodeGroups,
            Self::SetNodeIdentity(_) => CommandKind::SetNodeIdentity,
            Self::RefuseBoot(_) => CommandKind::RefuseBoot,
            Self::NoteBoot(_) => CommandKind::NoteBoot,
            Self::Forget(_) => CommandKind::Forget,
            Self::NoteClockStep(_) => CommandKind::NoteClockStep,
            Self::SetEgress(_) => CommandKind::SetEgress,
            Self::SetNodeUid(_) => CommandKind::SetNodeUid,
            Self::SetRevoked(_) => CommandKind::SetRevoked,
            Self::SetNodeCertificate(_) => CommandKind::SetNodeCertificate,
            Self::SetClaimTemplate(_) => CommandKind::SetClaimTemplate,
            Self::DeleteClaimTemplate(_) => CommandKind::DeleteClaimTemplate,
            Self::ExtendClaim(_) => CommandKind::ExtendClaim,
            Self::TransferClaim(_) => CommandKind::TransferClaim,
            Self::MoveClaim(_) | Self::TakeNextAddress(_) => CommandKind::MoveClaim,
            Self::SetNextAddress(_) => CommandKind::SetNextAddress,
            Self::AwaitAddress(_) => CommandKind::AwaitAddress,
            Self::NoteClaim(_) => CommandKind::NoteClaim,
            Self::NoteOwners(_) => CommandKind::NoteOwners,
            Self::SwitchSandbox(_) => CommandKind::SwitchSandbox,
            Self::Lend(_) => CommandKind::Lend,
            Self::Acknowledge(_) => CommandKind::Acknowledge,
            Self::Unacknowledge(_) => CommandKind::Unacknowledge,
            Self::SetReporter(_) => CommandKind::SetReporter,
            Self::DeleteReporter(_) => CommandKind::DeleteReporter,
            Self::SetBgpPeer(_) => CommandKind::SetBgpPeer,
            Self::DeleteBgpPeer(_) => CommandKind::DeleteBgpPeer,
            // No event has this kind, because each interface is recorded as a separate `Bind`.
            Self::BindAll(_) => CommandKind::BindAll,
            Self::Import(_) => CommandKind::Import,
            Self::DescribeClaim(_) => CommandKind::DescribeClaim,
        }
    }
}
