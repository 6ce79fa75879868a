//! The command for an atomic import. It imports either subnets, reservations and claims from a
//! spreadsheet, or a node with its ENIs and pods.

use super::{
    Adopt, AdoptEni, Command, CreateClaim, CreateVSwitch, NoteForeign, NoteVSwitch, Reclaim,
    RegisterNode,
};
use crate::Ledger;
use crate::id::{ClaimName, Description};
use crate::stored::{self, stored};

stored! {
    /// Applies several steps atomically. If one step is refused, the whole import is refused.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Import {
        /// The steps, which are applied in order. Each sees the result of the previous ones.
        pub steps: Vec<ImportStep> = 1,
    }
}

stored! {
    /// The commands that an import can contain.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum ImportStep {
        /// Creates a vSwitch.
        CreateVSwitch(command: CreateVSwitch) = 1 hashed 1,
        /// Sets a vSwitch's tags, description or reservations.
        Note(command: NoteVSwitch) = 2 hashed 2,
        /// Frees pre-allocated addresses that the next claim needs.
        Reclaim(command: Reclaim) = 3 hashed 3,
        /// Creates a claim. Its vSwitch is looked up by address, because the ID of a newly imported
        /// vSwitch is not known in advance.
        CreateClaim(command: CreateClaim) = 4 hashed 4,
        /// Sets a claim's description.
        DescribeClaim(command: DescribeClaim) = 5 hashed 5,
        /// Registers the node that the following ENIs are attached to.
        RegisterNode(command: RegisterNode) = 6 hashed 6,
        /// Frees the addresses of the ENI that the next step imports. Until now, they were marked
        /// as used outside Berth.
        NoteForeign(command: NoteForeign) = 7 hashed 7,
        /// Records an existing ENI with all its addresses.
        AdoptEni(command: AdoptEni) = 8 hashed 8,
        /// Records a running pod whose addresses are on an imported ENI.
        Adopt(command: Adopt) = 9 hashed 9,
    }
}

stored! {
    /// Sets or removes a claim's description.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DescribeClaim {
        /// The claim to describe.
        pub name: ClaimName = 1,
        /// The new description, or `None` to remove it.
        pub description: Option<Description> = 2,
    }
}

impl Import {
    /// Returns the import's encoded size in a log entry.
    pub fn size_bytes(&self) -> usize {
        stored::to_bytes(self).len()
    }
}

impl ImportStep {
    /// Converts the step into a command. For a claim, this looks up the vSwitch that contains its
    /// first address.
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
