//! Bugs that tests can inject into the ledger, to prove that the simulation detects them. They need
//! the Cargo feature `planted`, which shipped programs never have. Without it, this module costs
//! nothing.

/// A bug that a test can inject into the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A DEL releases any sandbox of the same pod, matched by the name at the start of the
    /// container ID.
    DeleteByName,
    /// A release succeeds even if its generation does not match the current allocation.
    GenerationIgnored,
    /// A released address can be reused at once, without the cooling period.
    CoolingIgnored,
    /// Snapshots omit the stored results of requests.
    SnapshotWithoutRequests,
    /// The ledger infers from a claim's timestamps whether a pod has used it, instead of reading
    /// the stored flag. That gives the wrong answer after a DEL from an agent.
    HolderInferred,
    /// Recorded DELs are ignored, so a delayed ADD still gets an address.
    TombstonesIgnored,
    /// A claim is deleted together with its sandbox, regardless of its release policy.
    StaticReleasedOnDelete,
    /// After a recovery, addresses are assigned before the nodes have reported their pods.
    GrantsAfterRestore,
    /// Expired rows are processed in a different order on each replica.
    ExpiryUnordered,
    /// A new ENI's addresses are used as soon as the cloud accepts the attach call, before the ENI
    /// is attached.
    GrantedBeforeAttached,
    /// Addresses that are lent to an agent are taken back and assigned without its consent.
    LendingIgnored,
    /// A dual-stack pod can get an address of only one IP family.
    HalfPair,
    /// When a live migration's source pod ends, its target pod loses the addresses too.
    SourceEndsTarget,
    /// A claim goes to another pod while the second sandbox of a live migration still runs.
    StandbyIgnored,
    /// A pod that was reported after a restore, and did not fit the ledger, never gets an
    /// allocation or a route.
    StraysForgotten,
    /// After a restore, an ENI that was created since the backup is never added to the ledger.
    EnisDisowned,
    /// A vSwitch can be deleted or shrunk although an ENI refers to it.
    ReferencesIgnored,
    /// After a restore, removing a node starts cloud jobs based on the backup's outdated rows.
    OldRowsTrusted,
    /// The copy of the claims and settings does not record which cluster it descends from.
    LineageForgotten,
    /// A revoked block of egress ports goes to another node before the old node has confirmed its
    /// release.
    RevokedBlockFree,
    /// Not a bug. It makes the program support one more cluster version, as a future release would.
    /// Tests use it to rehearse an upgrade.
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

    /// Injects this bug into all ledgers on the current thread, or removes the injected bug if
    /// `planted` is `None`.
    pub fn plant(planted: Option<Planted>) {
        SET.set(planted);
    }

    static EVERYWHERE: OnceLock<Planted> = OnceLock::new();

    /// Injects this bug into all ledgers of the process, permanently. Only the first call has an
    /// effect.
    pub fn plant_everywhere(planted: Planted) {
        EVERYWHERE.get_or_init(|| planted);
    }

    /// Returns true if this bug was injected for the current thread or the whole process.
    pub fn has(planted: Planted) -> bool {
        SET.get() == Some(planted) || EVERYWHERE.get() == Some(&planted)
    }
}

#[cfg(feature = "planted")]
pub use set::has;
#[cfg(feature = "planted")]
pub use set::{plant, plant_everywhere};

#[cfg(not(feature = "planted"))]
/// Always returns false, because bugs can be injected only with the feature `planted`.
pub const fn has(_: Planted) -> bool {
    false
}
