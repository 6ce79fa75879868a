//! Follows the operator's order to rebuild the cluster, which arrives in the bootstrap file.

use crate::config::Config;
use berth_conventions::rebuild::Order;
use berthd_recovery::offline::Rebuild;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tracing::{info, warn};

const READ_EVERY: Duration = Duration::from_secs(1);
const RETRY_EVERY: Duration = Duration::from_secs(5);

fn ordered(config: &Config) -> Option<Rebuild> {
    let text = berth_conventions::input::text_file(config.bootstrap_file.as_ref()?).ok()?;
    Some(Rebuild {
        order: Order::parse(&text)?,
        data_directory: config.data_directory.clone(),
        copy_directory: config.copy_directory.clone()?,
        backups: config
            .backups
            .as_ref()
            .map(|schedule| schedule.location.clone()),
    })
}

/// Returns when there is an order that this server has not followed yet.
pub(super) async fn wait_for_order(config: &Config) {
    while ordered(config).is_none_or(|rebuild| rebuild.is_done()) {
        sleep(READ_EVERY).await;
    }
    info!("the operator has ordered a rebuild of the cluster, for which this server starts again");
}

/// Whether the server's directory was made by the present order. Other servers may still run the old cluster then.
pub(super) fn is_just_rebuilt(config: &Config) -> bool {
    ordered(config).is_some_and(|rebuild| rebuild.is_done())
}

/// Returns when the order is followed or withdrawn, and at once without one.
pub(super) async fn follow_order(config: &Config) {
    while let Some(rebuild) = ordered(config).filter(|rebuild| !rebuild.is_done()) {
        // A signal must not wait for this thread, as it would for a blocking task.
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
