//! Stores the reported state of Kubernetes pods and nodes, which Berth calls "facts". Facts are
//! kept only in the leader's memory, and are never written to the Raft log.
//!
//! The ledger records only who reports for each cluster, so that a new leader waits for the
//! reports. See `store/reporters.rs`.
//!
//! This crate knows nothing of how a report arrives, or of how addresses are chosen.

// `println!` and `eprintln!` panic if the output pipe is closed. Use `berth_conventions::output`
// instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod annotations;
pub mod audit;

mod pod;
mod recovery;
mod store;

pub use pod::{PodFact, PodNode, PodTemplate};
pub use store::age::AGE_EVERY;
pub use store::declared;
pub use store::departure::Departure;
pub use store::list::NamedPod;
pub use store::named::{NamedList, Namer, NamespaceNamers};
pub use store::namespaces::NamespaceLookup;
pub use store::network::ClusterNetwork;
pub use store::place::{NodeRegistrationDetails, POOL_LABEL, TYPE_LABEL, ZONE_LABEL};
pub use store::pod_ips::{PodIp, is_outside};
pub use store::policies::{PolicyChanges, PolicyList};
pub use store::scheduling::SchedulingNode;
pub use store::services::ServiceLogs;
pub use store::stamp::Stamp;
pub use store::vms::{INSTANCE, IPAM_CLAIM, Object};
pub use store::waiting::Waiting;
pub use store::workloads::Workload;
pub use store::{Facts, Kubelet, Lookup, NodeGone, OPERATOR_EPOCH_MIN, STALE_AFTER_MS, Session};
