//! Lists the bugs that the negative controls plant.

use clap::ValueEnum;

/// A bug that is planted between the model and a planner, to show that the checks can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Planted {
    /// Safety: servers start on data that the operator's record shows to be replaced.
    ServersIgnoreTheRecord,
    /// Safety: the operator takes a silent node for a deleted one.
    SilentMeansDeleted,
    /// Safety: the operator deletes a server's PVC whenever it restarts the pod.
    RestartDeletesTheClaim,
    /// Safety: every empty server creates a cluster of its own.
    EmptyServersCreateClusters,
    /// Progress: a PVC that names a volume counts as bound.
    NamedMeansBound,
    /// Progress: the operator does not notice that the node selector excludes a node.
    SelectorIsIgnored,
    /// Progress: the operator does not notice that data are damaged.
    DamageIsIgnored,
    /// Safety: berthctl takes every volume for one that outlasts its PVC.
    VolumesLookRetained,
    /// Interruptions: berthctl does not see which source an interrupted run has chosen.
    SourceIsForgotten,
    /// Interruptions: berthctl does not see that an interrupted run has started the new cluster.
    StartIsForgotten,
}
