//! What an import brings, all or none: a spreadsheet's subnets, reservations and claims, or a node with its ENIs and pods.

use super::{
    Adopt, AdoptEni, Command, CreateClaim, CreateVSwitch, Note, NoteForeign, NoteVSwitch, Reclaim,
    RegisterNode,
};
use crate::Ledger;
use crate::id::{ClaimName, Description};
use crate::stored::{self, stored};

stored! {
    /// See [`Command::Import`]. The refusal of one step is that of all.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Import {
        /// In this order; each finds what the ones before it have left.
        pub steps: Vec<ImportStep> = 1,
    }
}

stored! {
    /// The commands that an import may have.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum ImportStep {
        /// A new subnet.
        CreateVSwitch(command: CreateVSwitch) = 1 hashed 1,
        /// Its tags, description or reservations.
        Note(command: NoteVSwitch) = 2 hashed 2,
        /// Frees warm addresses that the next claim names.
        Reclaim(command: Reclaim) = 3 hashed 3,
        /// A new claim, in the vSwitch that has its addresses: the id of a new vSwitch is not known ahead.
        CreateClaim(command: CreateClaim) = 4 hashed 4,
        /// Sets a claim's description.
        DescribeClaim(command: DescribeClaim) = 5 hashed 5,
        /// The node of the ENIs that follow.
        RegisterNode(command: RegisterNode) = 6 hashed 6,
        /// Frees the next ENI's addresses, which Berth has avoided so far.
        NoteForeign(command: NoteForeign) = 7 hashed 7,
        /// An ENI with all its addresses.
        AdoptEni(command: AdoptEni) = 8 hashed 8,
        /// A pod on such an ENI.
        Adopt(command: Adopt) = 9 hashed 9,
    }
}

stored! {
    /// See [`Command::DescribeClaim`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DescribeClaim {
        /// The claim to describe.
        pub name: ClaimName = 1,
        /// None removes it.
        pub description: Option<Description> = 2,
    }
}

impl Import {
    /// How much of a log entry it takes.
    pub fn size_bytes(&self) -> usize {
        stored::to_bytes(self).len()
    }
}

impl ImportStep {
    pub(super) fn has_overlay_fencing(&self) -> bool {
        matches!(self, Self::CreateVSwitch(create) if create.overlay_fencing)
    }

    pub(super) fn needs_version_11(&self) -> bool {
        match self {
            Self::Note(command) => matches!(command.note, Note::AutoAssign(_)),
            Self::CreateClaim(command) => command.name.is_egress(),
            Self::DescribeClaim(command) => command.name.is_egress(),
            _ => false,
        }
    }

    pub(super) fn needs_version_8(&self) -> bool {
        match self {
            Self::AdoptEni(adopt) => adopt.has_own_groups,
            Self::CreateVSwitch(create) => create.outside.needs_version_8(),
            _ => false,
        }
    }

    pub(super) fn needs_version_7(&self) -> bool {
        match self {
            Self::CreateVSwitch(create) => create.outside.is_set(),
            Self::RegisterNode(_) | Self::NoteForeign(_) | Self::AdoptEni(_) | Self::Adopt(_) => {
                true
            }
            _ => false,
        }
    }

    /// The command that it stands for in this ledger.
    pub fn command(self, ledger: &Ledger) -> Command {
        match self {
            Self::CreateVSwitch(command) => Command::CreateVSwitch(command),
            Self::Note(command) => Command::NoteVSwitch(command),
            Self::Reclaim(command) => Command::Reclaim(command),
            Self::CreateClaim(mut command) => {
                let first = command.addresses.first();
                if let Some(row) = first.and_then(|at| ledger.vswitch_containing(*at)) {
                    command.vswitch = row.id;
                }
                Command::CreateClaim(command)
            }
            Self::DescribeClaim(command) => Command::DescribeClaim(command),
            Self::RegisterNode(command) => Command::RegisterNode(command),
            Self::NoteForeign(command) => Command::NoteForeign(command),
            Self::AdoptEni(command) => Command::AdoptEni(command),
            Self::Adopt(command) => Command::Adopt(command),
        }
    }
}
