//! Carries out the operator's order to rebuild the cluster. The order arrives in the bootstrap
//! file.

use crate::config::Config;
use berth_conventions::rebuild::RebuildOrder;
use berthd_recovery::offline::Rebuild;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tracing::{info, warn};

/// How often the bootstrap file is checked for an order to rebuild.
const READ_EVERY: Duration = Duration::from_secs(1);
/// How long to wait before retrying a failed rebuild.
const RETRY_EVERY: Duration = Duration::from_secs(5);

fn read_order(config: &Config) -> Option<Rebuild> {
    let text = berth_conventions::input::text_file(config.bootstrap_file.as_ref()?).ok()?;
    Some(Rebuild {
        order: RebuildOrder::parse(&text)?,
        data_directory: config.data_directory.clone(),
        copy_directory: config.copy_directory.clone()?,
        backups: config
            .backups
            .as_ref()
            .map(|schedule| schedule.location.clone()),
    })
}

/// Waits until the bootstrap file has an order to rebuild that this server has not carried out yet.
pub(super) async fn wait_for_order(config: &Config) {
    while read_order(config).is_none_or(|rebuild| rebuild.is_done()) {
        sleep(READ_EVERY).await;
    }
    info!("the operator has ordered a rebuild of the cluster, for which this server starts again");
}

/// Returns true if the data directory was created by the current order to rebuild. Other servers
/// may then still be running the old cluster.
pub(super) fn is_just_rebuilt(config: &Config) -> bool {
    read_order(config).is_some_and(|rebuild| rebuild.is_done())
}

/// Carries out a pending order to rebuild, and retries until it succeeds or is withdrawn. Returns
/// at once if there is no such order.
pub(super) async fn follow_order(config: &Config) {
    while let Some(rebuild) = read_order(config).filter(|rebuild| !rebuild.is_done()) {
        // Use a plain thread instead of `spawn_blocking`, because the runtime would wait for a
        // blocking task when a signal shuts the server down.
        let (send, outcome) = oneshot::channel();
        std::thread::spawn(move || send.send(rebuild.run().map_err(|error| error.to_string())));
        match outcome.await.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(summary) => info!("the cluster was {summary}"),
            Err(reason) => {
                warn!(reason, "cannot rebuild the cluster yet; trying again");
                sleep(RETRY_EVERY).await;
            }
        }
    }
}
