//! The limit for a node's clock, which agents and servers both apply to flow records.

/// A larger difference between a node's clock and the leader's is the gap
/// [`Clock`](crate::v1::FlowGapCause::Clock).
pub const CLOCKS_DIFFER_MS: u64 = 2_000;
