//! Deliberate defects of the ledger, to prove that the simulation finds such ones. Without the feature `planted` there are
//! none, and nothing here costs anything; a shipped program never has it.

/// One known way to build the ledger wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A DEL ends whichever sandbox of the pod there is, by the name in front of the container's id.
    DeleteByName,
    /// A release with another generation than the one that is bound goes through, however late it comes.
    GenerationIgnored,
    /// What is given back is free at once.
    CoolingIgnored,
    /// A snapshot leaves the requests' answers out.
    SnapshotWithoutRequests,
    /// Whether a claim had a holder is inferred from its times, which an agent's DEL leaves equal.
    HolderInferred,
    /// A DEL is not remembered: an ADD that comes after it binds.
    TombstonesIgnored,
    /// A static address is given back with its sandbox, whatever its policy.
    StaticReleasedOnDelete,
    /// After a recovery addresses are given out before the nodes have said what lives there.
    GrantsAfterRestore,
    /// What is due expires in an order that each replica has of its own.
    ExpiryUnordered,
    /// An address on a new ENI is given out when the cloud has taken the attach, not when it is attached.
    GrantedBeforeAttached,
    /// What is lent to a node's agent is taken back, and bound, without its word.
    LendingIgnored,
    /// Of a pod's two families one is enough.
    HalfPair,
    /// The end of a migration's source takes the addresses from its target too.
    SourceEndsTarget,
    /// A claim gets its next holder while the second sandbox of a migration still lives.
    StandbyIgnored,
    /// A pod that did not fit the ledger when its node reported is never adopted or routed.
    StraysForgotten,
    /// An ENI that is newer than the backup is never adopted.
    EnisDisowned,
    /// A vSwitch ends or shrinks although an ENI refers to it.
    ReferencesIgnored,
    /// After a restore, a node's removal begins cloud jobs from the backup's rows.
    OldRowsTrusted,
    /// The copy of the claims and settings does not say from which cluster it descends.
    LineageForgotten,
    /// A revoked block of ports goes to another node before its holder has confirmed.
    RevokedBlockFree,
    /// No defect: the program of a later release, which applies one cluster version more, to rehearse an upgrade.
    NextVersion,
}

#[cfg(feature = "planted")]
mod set {
    use super::Planted;
    use std::cell::Cell;
    use std::sync::OnceLock;

    thread_local! {
        static SET: Cell<Option<Planted>> = const { Cell::new(None) };
    }

    /// From now on this thread's ledgers have this defect, or none.
    pub fn plant(planted: Option<Planted>) {
        SET.set(planted);
    }

    static EVERYWHERE: OnceLock<Planted> = OnceLock::new();

    /// All ledgers of this process have this defect, for good. The first call holds.
    pub fn plant_everywhere(planted: Planted) {
        EVERYWHERE.get_or_init(|| planted);
    }

    /// Whether the ledgers of this thread, or of this process, have this defect.
    pub fn has(planted: Planted) -> bool {
        SET.get() == Some(planted) || EVERYWHERE.get() == Some(&planted)
    }
}

#[cfg(feature = "planted")]
pub use set::has;
#[cfg(feature = "planted")]
pub use set::{plant, plant_everywhere};

#[cfg(not(feature = "planted"))]
/// Whether the ledgers of this thread, or of this process, have this defect.
pub const fn has(_: Planted) -> bool {
    false
}
