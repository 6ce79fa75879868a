//! Syncs egress claims with the leader: reports this node's state, and applies the assignments in
//! the response. No requests are sent while the cluster has no egress claim.

use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::{NodeEgress, RefusalCode, SyncEgressRequest};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::{apply, networks};
use crate::clock::boot_time_ms;
use crate::features::Parts;

/// The timeout of a sync request. It is a long poll, which the leader may keep open for up to five
/// seconds.
const SYNC_TIMEOUT: Duration = Duration::from_secs(7);
/// The pause before retrying after a failed sync.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Syncs the egress claims with the leader forever.
pub async fn run(parts: &'static Parts, client: Client) {
    let egress = parts.egress_claims;
    let client = client
        .tracking(parts.session.ledger.clone())
        .within(SYNC_TIMEOUT);
    let mut role = egress.role();
    let mut demands = egress.usage.demands();
    let mut links = egress.links.subscribe();
    let mut error = String::new();
    loop {
        let applied = egress.applied.borrow().clone();
        if applied.claims.is_empty() && !egress.is_file_lost.load(Ordering::Relaxed) {
            let mut updates = parts.cluster.changed();
            drop(
                updates
                    .wait_for(|()| parts.cluster.mirror().has_egress)
                    .await,
            );
        }
        let Some(epoch) = parts
            .session
            .epoch_by(Instant::now() + RETRY_AFTER)
            .await
            .or(epoch_without_session(&applied))
        else {
            continue;
        };
        if applied.claims.is_empty() {
            // The first report to the leader needs the node's links, so read them here. The
            // reconciler that normally reads them is idle until there is a claim. We can ignore an
            // error, because that reconciler will report it.
            drop(spawn_blocking(|| networks::read_links(parts)).await);
        }
        let mut request = SyncEgressRequest {
            node: egress.node.clone(),
            epoch,
            applied: Some(applied.clone()),
            error: error.clone(),
            supports_many_blocks: true,
            demands: demands.borrow_and_update().clone(),
            ..SyncEgressRequest::default()
        };
        role.borrow_and_update().add_to(&mut request);
        links.mark_unchanged();
        networks::add_to(parts, &mut request);
        let answer = tokio::select! {
            answer = client.sync_egress(request) => answer,
            _ = demands.changed() => continue,
            _ = links.changed() => continue,
            _ = role.changed() => {
                parts.announcer.refresh(&egress.addresses()).await;
                continue;
            }
        };
        let orders = match answer {
            Ok(orders) => orders,
            Err(refusal) => {
                debug!(%refusal, "cannot ask for the egress claims; retrying");
                sleep(RETRY_AFTER).await;
                if refusal.code() != RefusalCode::NotFound {
                    continue;
                }
                without_grants(applied.clone())
            }
        };
        egress
            .leader_answered_at_ms
            .store(boot_time_ms(), Ordering::Relaxed);
        let failure = apply_assignments(parts, &applied, orders)
            .await
            .err()
            .unwrap_or_default();
        if !failure.is_empty() {
            if failure != error {
                warn!(
                    reason = failure,
                    "cannot apply the egress claims; selected pods cannot start on this node. Retrying"
                );
            }
            sleep(RETRY_AFTER).await;
        }
        error = failure;
    }
}

/// Returns 0, which stands for "no session", if the node still has egress settings. Such a node
/// must keep asking the servers even without a session, to find out whether it was removed from the
/// cluster.
fn epoch_without_session(applied: &NodeEgress) -> Option<u64> {
    (!applied.claims.is_empty()).then_some(0)
}

/// Returns the egress settings for a node that was removed from the cluster. The servers have freed
/// its blocks of ports and its role as an announcer, so both are dropped.
///
/// The list of selected pods is kept. Their outgoing traffic is then blocked, instead of leaving
/// with a wrong source address.
fn without_grants(mut orders: NodeEgress) -> NodeEgress {
    for claim in &mut orders.claims {
        claim.blocks.clear();
        claim.closed_blocks.clear();
        claim.announcers.clear();
    }
    orders
}

/// Applies the egress settings that the leader sent. After this returns, the node's next request
/// can tell the leader that they are in effect.
async fn apply_assignments(
    parts: &'static Parts,
    applied: &NodeEgress,
    orders: NodeEgress,
) -> Result<(), String> {
    let egress = parts.egress_claims;
    let is_same =
        orders.claims == applied.claims && orders.node_addresses == applied.node_addresses;
    if is_same && applied.revision != 0 {
        egress.applied.send_if_modified(|applied| {
            applied.revision = orders.revision;
            false
        });
        return Ok(());
    }
    let mut claims = orders.claims.iter();
    if claims.any(|new| applied.claims.iter().all(|known| known.claim != new.claim)) {
        // There is a new egress claim, so renew the session now. The response lists the namespaces
        // whose pods the agent must not start by itself while the leader is unreachable. The new
        // claim may have changed that list.
        parts.session.renew_soon();
    }
    let former = egress.addresses();
    let applying = spawn_blocking(|| apply(parts, orders).map_err(|error| error.to_string()));
    applying.await.map_err(|panic| panic.to_string())??;
    parts.announcer.refresh(&former).await;
    Ok(())
}
