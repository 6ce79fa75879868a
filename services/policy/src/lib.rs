//! A model of Kubernetes NetworkPolicies that does no I/O. It computes what each node must enforce,
//! and explains why a connection is allowed or denied.
//!
//! This crate knows nothing of clocks, threads, the ledger or packet filters. Read `OVERVIEW.md`
//! first.

mod blocks;
mod cluster;
mod label_index;
mod local;
mod model;
mod node;
pub mod peer_addresses;
mod pod;
mod pod_policy;
mod policy;
mod rules;
mod selector;
mod sets;
mod trace;
mod watcher;

pub use local::local_rules;
pub use model::{Model, Removal};
pub use node::{Member, NodeState, PeerSet};
pub use pod::{Binding, Label, Labels, Pod, PodKey, PodLabels};
pub use pod_policy::{PodPolicy, RuleGroup, RuleGroupId, Rules, decode_pods, encode_pods};
pub use policy::{Direction, ENTRIES_MAX, Policy};
pub use rules::policies_over_limit;
pub use trace::{Connection, Endpoint, Owner};
pub use watcher::WatcherId;
