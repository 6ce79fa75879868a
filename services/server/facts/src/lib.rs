//! Facts: reports about Kubernetes' pods and nodes. They live in the leader's memory, never in the log.
//!
//! Knows nothing of who says it: the operator, a test and `berthctl facts report` are the same here.

// std's macros panic when their reader goes away: see berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod annotations;
pub mod audit;

mod store;

pub use store::age::AGE_EVERY;
pub use store::declared;
pub use store::departure::Departure;
pub use store::list::NamedPod;
pub use store::network::ClusterNetwork;
pub use store::place::{NodePlace, POOL_LABEL, TYPE_LABEL, ZONE_LABEL};
pub use store::pod_ips::{PodIp, is_outside};
pub use store::policies::{PolicyChanges, PolicyList};
pub use store::scheduling::SchedulingNode;
pub use store::services::ServiceLogs;
pub use store::vms::{INSTANCE, IPAM_CLAIM, Object};
pub use store::waiting::Waiting;
pub use store::{FENCED, Facts, Kubelet, Lookup, NodeGone, PodFact, STALE_AFTER_MS, Session};
