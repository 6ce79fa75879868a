//! The standard gRPC health service (`grpc.health.v1`). It reports these service names:
//!
//! * `""`: serving from the start of the process until it shuts down.
//! * `berth.v1.Allocator`: serving if a call to this replica can reach a leader. The replica either
//!   is the leader, or can redirect the client to it. Not serving during an election, or without a
//!   quorum.
//! * `berth.v1.Admin` and `berth.v1.Facts`: the same.
//! * `berth.leader`: serving if this replica is the leader and is ready. It is for load balancers
//!   that should send only to the leader.

use berth_domain::version::{ClusterVersion, LOWEST_SERVED};
use berth_raft::status::Role;
use std::future::Future;
use tokio::sync::watch;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

/// The services that are reported as healthy whenever this replica is the leader, or can redirect
/// to one.
const FORWARDING: [&str; 3] = ["berth.v1.Allocator", "berth.v1.Admin", "berth.v1.Facts"];
const LEADING: &str = "berth.leader";

/// Updates the health statuses whenever the replica's role changes. When the replica stops or the
/// server shuts down, reports all services as not serving.
pub async fn follow(
    reporter: HealthReporter,
    mut role: watch::Receiver<Role>,
    stopping: impl Future<Output = ()>,
) {
    tokio::pin!(stopping);
    loop {
        let now = *role.borrow_and_update();
        set_statuses(&reporter, &FORWARDING, reaches_a_leader(&now)).await;
        set_statuses(&reporter, &[LEADING], now.leads() && now.ready).await;
        let changed = tokio::select! {
            changed = role.changed() => changed.is_ok(),
            () = &mut stopping => false,
        };
        if !changed {
            break;
        }
    }
    set_statuses(&reporter, &FORWARDING, false).await;
    set_statuses(&reporter, &[LEADING, ""], false).await;
}

/// Returns true if a request to this replica can reach a leader: the replica is a ready leader
/// itself, or knows who the leader is.
pub fn reaches_a_leader(role: &Role) -> bool {
    if role.leads() {
        role.ready
    } else {
        role.leader.is_some()
    }
}

/// Returns the reason why `/readyz` must fail, or `None` if the server is ready. `applied` is the
/// cluster version of this server's ledger.
pub fn why_not_ready(
    role: &Role,
    applied: ClusterVersion,
    is_disk_stuck: bool,
) -> Option<&'static str> {
    if is_disk_stuck {
        Some("this server cannot write to its data directory; check its disk\n")
    } else if !reaches_a_leader(role) {
        Some("this server cannot reach a leader\n")
    } else if applied < LOWEST_SERVED {
        Some(
            "this server has not applied cluster version 12 yet; wait until it has caught up, or if a server of 0.9.0 leads at a lower \
             version, run `berthctl version raise --to 12`\n",
        )
    } else {
        None
    }
}

async fn set_statuses(reporter: &HealthReporter, services: &[&str], serving: bool) {
    let status = if serving {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    };
    for service in services {
        reporter.set_service_status(service, status).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a follower is not ready while its ledger is below cluster version 12. The control:
    /// at 12 it is ready.
    #[test]
    fn a_follower_is_ready_from_version_12() {
        let follower = Role {
            leader: Some(2),
            ..Role::default()
        };
        let reason = why_not_ready(&follower, ClusterVersion(11), false);
        assert!(reason.is_some_and(|reason| reason.contains("version raise --to 12")));
        assert_eq!(why_not_ready(&follower, LOWEST_SERVED, false), None);
    }
}
