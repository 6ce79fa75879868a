//! Reports what the node does for egress claims, and applies the leader's answers. It is silent while the cluster has no such claim.

use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::{NodeEgress, RefusalCode, SyncEgressRequest};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::apply;
use crate::clock::boot_time_ms;
use crate::features::Parts;

/// The leader holds a call for up to five seconds.
const ANSWERED_WITHIN: Duration = Duration::from_secs(7);
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Never returns.
pub async fn run(parts: &'static Parts, client: Client) {
    let egress = parts.egress_ips;
    let client = client
        .tracking(parts.session.ledger.clone())
        .within(ANSWERED_WITHIN);
    let mut role = egress.role();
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
            .or(has_lost_session(&applied))
        else {
            continue;
        };
        let own = role.borrow_and_update().clone();
        let request = SyncEgressRequest {
            node: egress.node.clone(),
            epoch,
            applied: Some(applied.clone()),
            error: error.clone(),
            can_announce: own.can_announce.into_iter().collect(),
            announcing: own.announcing.into_iter().collect(),
        };
        let answer = tokio::select! {
            answer = client.sync_egress(request) => answer,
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
        egress.heard_at_ms.store(boot_time_ms(), Ordering::Relaxed);
        let failure = follow(parts, &applied, orders)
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

/// A node without a session still asks while it holds something, to hear whether it was removed.
fn has_lost_session(applied: &NodeEgress) -> Option<u64> {
    (!applied.claims.is_empty()).then_some(0)
}

/// The ledger has freed all that a removed node held. Its pods stay selected, so that they call nobody.
fn without_grants(mut orders: NodeEgress) -> NodeEgress {
    for claim in &mut orders.claims {
        claim.blocks.clear();
        claim.announcers.clear();
    }
    orders
}

/// Returns when the node's next report can confirm these orders.
async fn follow(
    parts: &'static Parts,
    applied: &NodeEgress,
    orders: NodeEgress,
) -> Result<(), String> {
    let egress = parts.egress_ips;
    if orders.claims == applied.claims && applied.revision != 0 {
        egress.applied.send_if_modified(|applied| {
            applied.revision = orders.revision;
            false
        });
        return Ok(());
    }
    let mut claims = orders.claims.iter();
    if claims.any(|new| applied.claims.iter().all(|known| known.claim != new.claim)) {
        // The renewal's answer says that this namespace's pods must not start without a leader.
        parts.session.renew_soon();
    }
    let former = egress.addresses();
    let applying = spawn_blocking(|| apply(parts, orders).map_err(|error| error.to_string()));
    applying.await.map_err(|panic| panic.to_string())??;
    parts.announcer.refresh(&former).await;
    Ok(())
}
