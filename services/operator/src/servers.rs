//! Looks after the chart's servers while nodes come and go: chooses the first one, adds others, says where they are, and moves one
//! whose node was deleted.

mod hosts;
mod membership;
mod mirror;
mod mover;
mod plan;
mod record;
mod rollout;
mod scale;
mod verdict;
mod volumes;

pub use hosts::{CONFIG_MAP as HOSTS, Publisher, text as hosts_text};
pub use membership::Membership;
pub use mirror::{mirror, watch_config_map};
pub use mover::Mover;
pub use rollout::Rollout;
pub use volumes::Volumes;

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;

const LOOK_EVERY: Duration = Duration::from_secs(5);

/// None = the pod waits for one.
fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| &status.conditions);
    conditions
        .flatten()
        .any(|one| one.type_ == "Ready" && one.status == "True")
}
