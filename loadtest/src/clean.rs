//! Implements `berth-loadtest clean`, which removes the objects that finished runs have left on a
//! cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_client::Client;

use crate::Error;
use crate::cluster::inventory::{self, Inventory};
use crate::cluster::{Cluster, confirm, names, removal};

/// A run is treated as ended only if it looks inactive in this many checks. One check is not
/// enough, because a live run needs a moment to reconnect after a leader change.
const ACTIVITY_CHECKS: usize = 12;
/// The pause between two checks for active runs.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// Removes the subnets, nodes and claims of all runs that have ended. `print_line` is called with
/// one line of output for each run that is found.
pub fn clean(cluster: &Cluster, is_dry_run: bool, print_line: impl Fn(&str)) -> Result<(), Error> {
    cluster.run(async {
        let client = cluster.client()?;
        let found = Inventory::read(&client).await?;
        let all = found.prefixes();
        let mut outcome = Ok(());
        if all.is_empty() {
            print_line("No load test has left anything on this cluster.");
        }
        let ended = find_ended_runs(&client, all.clone()).await?;
        for prefix in all {
            let what = format!("{} of {prefix}-*", found.summary(Some(prefix)));
            if !ended.contains(prefix) {
                print_line(&format!("Kept {what}: that run is still going."));
            } else if is_dry_run {
                print_line(&format!("Would remove {what}."));
            } else {
                if let Some(doubt) = confirmation_reason(&found, prefix) {
                    confirm(&format!("This will remove {what}. {doubt}"), cluster.yes).await?;
                }
                let removed = removal::remove(&client, prefix).await;
                outcome = outcome.and(removed.map(|()| print_line(&format!("Removed {what}."))));
            }
        }
        outcome
    })
}

/// Returns the reason why the user must confirm the removal of this run's objects, or `None` if it
/// is clearly safe.
fn confirmation_reason(found: &Inventory, prefix: &str) -> Option<&'static str> {
    (found.is_shared() && !names::is_temporary(prefix)).then_some(
        "Load tests use these names, but they are not reserved, and others use this cluster.",
    )
}

async fn find_ended_runs<'a>(
    client: &Client,
    mut prefixes: BTreeSet<&'a str>,
) -> Result<BTreeSet<&'a str>, Error> {
    for _ in 0..ACTIVITY_CHECKS {
        if prefixes.is_empty() {
            break;
        }
        tokio::time::sleep(CHECK_EVERY).await;
        let open = inventory::status(client).await?.reporting_clusters;
        for running in open
            .iter()
            .filter_map(|name| names::prefix_of_presence(name))
        {
            prefixes.remove(running);
        }
    }
    Ok(prefixes)
}
