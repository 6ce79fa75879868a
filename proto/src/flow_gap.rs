//! The values of `FlowGap.cause`, which agents and servers both write and read.

/// The node's agent did not answer.
pub const NO_ANSWER: &str = "no_answer";
/// The node has left the cluster with its records.
pub const REMOVED: &str = "removed";
/// The node was not recording, or has deleted these records.
pub const NOT_RECORDED: &str = "not_recorded";
/// The kernel's set of allowed calls was full.
pub const FULL: &str = "full";
/// The kernel's set of denied calls was full, or was read too late.
pub const DENIALS_FULL: &str = "denials_full";
/// The node's clock differed from the leader's.
pub const CLOCK: &str = "clock";
/// The answer had no room for all records.
pub const CUT: &str = "cut";
/// The agent did not finish its search in time.
pub const TIMEOUT: &str = "timeout";
/// The records lack open connections.
pub const OPEN_UNKNOWN: &str = "open_unknown";
/// The records were merged over several holders of an address.
pub const COARSE: &str = "coarse";
/// The node masqueraded a caller that is none of its known pods.
pub const UNNAMED: &str = "unnamed";
/// The export fell more than a day behind.
pub const NOT_EXPORTED: &str = "not_exported";

/// A larger difference between a node's clock and the leader's is the gap [`CLOCK`].
pub const CLOCKS_DIFFER_MS: u64 = 2_000;
