//! Lets one server create a cluster on its own, which the others then join. The operator starts
//! clusters this way when it does not know how many of the listed members will be able to run.

use crate::config::{ClusterState, Config, Start};
use berthd_api::peer::{Dialer, REMIND_EVERY, join};
use clap::ValueEnum;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::info;

/// How often the bootstrap file is read while the server waits for the operator's decision.
const READ_EVERY: Duration = Duration::from_millis(100);

/// Returns the start mode for an empty data directory. With `--bootstrap-file`, first waits until
/// that file states whether this server creates the cluster or joins it.
pub(super) async fn resolve(start: &Start, config: &Config, dialer: &Dialer) -> Start {
    let Some(file) = &config.bootstrap_file else {
        return start.clone();
    };
    let Start::Bootstrap {
        cluster_id,
        members,
        id,
    } = start
    else {
        return start.clone();
    };
    let (own, others): (Vec<_>, Vec<_>) =
        members.iter().cloned().partition(|member| member.id == *id);
    let endpoints = Vec::from_iter(others.into_iter().map(|member| member.peer));
    if wait_for_state(file).await == ClusterState::New {
        // If another listed member is running, join it even though the file says "new". The
        // operator may have lost its record of the existing cluster.
        let running = join::clusters(endpoints.clone(), dialer, config.name.as_str()).await;
        if running.is_empty() {
            info!("creating a new cluster, with this server as its only voter");
            return Start::Bootstrap {
                cluster_id: cluster_id.clone(),
                members: own,
                id: *id,
            };
        }
    }
    Start::Join {
        endpoints,
        set_aside: true,
        stays_learner: false,
    }
}

async fn wait_for_state(file: &Path) -> ClusterState {
    let mut remind_at = Instant::now();
    loop {
        let found =
            berth_conventions::input::text_file(file).unwrap_or_else(|error| error.to_string());
        if let Ok(state) = ClusterState::from_str(found.trim(), true) {
            return state;
        }
        if Instant::now() >= remind_at {
            info!(
                file = %file.display(),
                found,
                "waiting until the bootstrap file says new or existing; if this lasts, read berth-operator's log"
            );
            remind_at += REMIND_EVERY;
        }
        sleep(READ_EVERY).await;
    }
}
