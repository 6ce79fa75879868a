//! Removes the objects that one run has created: first the nodes with their pods, then the claims,
//! and then the subnets.

use berth_client::Client;
use berth_proto::v1::{self, RefusalCode};
use futures::{StreamExt, TryStreamExt, stream};

use super::inventory::{self, Inventory, PAGE_SIZE};
use super::names;
use crate::error::{Error, failed};

/// The number of nodes that are removed concurrently.
const CONCURRENT_NODES: usize = 16;
/// The most concurrent calls when releasing a node's pods or deleting claims.
const CONCURRENT_CALLS: usize = 32;
/// If a node has more pods than this, they are released one by one before the node is removed.
/// Removing a node releases all its pods in a single ledger event, and a large event would delay
/// the ADDs of real pods.
const PODS_PER_EVENT_MAX: u32 = 256;
/// The maximum number of attempts to remove a run's objects. One attempt may not be enough: a call
/// that was in flight when the run stopped can create an object afterwards.
const PASSES: usize = 3;

/// Removes all objects with this name prefix. It succeeds only once the leader no longer lists any
/// of them.
pub(crate) async fn remove(client: &Client, prefix: &str) -> Result<(), Error> {
    let mut found = Inventory::read(client).await?;
    let mut outcome = Ok(());
    for _ in 0..PASSES {
        outcome = pass(client, &found, prefix).await;
        found = Inventory::read(client).await?;
        if !found.prefixes().contains(prefix) {
            return Ok(());
        }
    }
    outcome?;
    Err(Error::Refused(format!(
        "another process keeps creating {prefix}-*; stop it first"
    )))
}

async fn pass(client: &Client, found: &Inventory, prefix: &str) -> Result<(), Error> {
    let nodes = stream::iter(found.nodes_of(Some(prefix))).map(Ok);
    let removed = nodes.try_for_each_concurrent(CONCURRENT_NODES, |node| async move {
        if node.allocations > PODS_PER_EVENT_MAX {
            // Ignore errors, because removing the node also releases any remaining pods.
            drop(release_pods(client, &node.name).await);
        }
        remove_node(client, &node.name).await
    });
    removed.await?;
    let vswitches = found.vswitches_of(Some(prefix));
    // Delete only the claims of the load test's own simulated cluster. Any other claim stays, and
    // keeps its subnet from being deleted.
    let is_ours = |name: &str, vswitch: &str| {
        let cluster = name.split('/').next().unwrap_or_default();
        [prefix, names::KEPT_CLUSTER].contains(&cluster)
            && vswitches.iter().any(|row| row.name == vswitch)
    };
    delete_templates(client, is_ours).await?;
    delete_claims(client, is_ours).await?;
    let mut outcome = Ok(());
    for row in &vswitches {
        let request = v1::DeleteVSwitchRequest {
            change: change(),
            name: row.name.clone(),
        };
        outcome = outcome.and(ignore_not_found(
            client.delete_vswitch(request).await,
            "subnet",
            &row.name,
        ));
    }
    outcome
}

/// Removes the node as confirmed dead, which also releases its pods' addresses.
pub(crate) async fn remove_node(client: &Client, name: &str) -> Result<(), Error> {
    let request = v1::RemoveNodeRequest {
        change: change(),
        name: name.to_owned(),
        confirmed_dead: true,
    };
    ignore_not_found(client.remove_node(request).await, "node", name)
}

async fn release_pods(client: &Client, node: &str) -> Result<(), berth_client::Error> {
    let request = v1::ListAllocationsRequest {
        node: node.to_owned(),
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    let release = |row: v1::Allocation| async move {
        let del = v1::ReleaseRequest {
            attachment: row.attachment,
            node: row.node,
            boot_id: row.boot_id,
            // Use the largest timestamp, so that the servers treat this DEL as later than every
            // ADD.
            invoked_at_ms: i64::MAX as u64,
            generation: row.generation,
            ..Default::default()
        };
        client.release(del).await.map(drop)
    };
    let mut pages = client.pages(request);
    while let Some(page) = pages.next().await? {
        let rows = stream::iter(page.allocations).map(Ok);
        rows.try_for_each_concurrent(CONCURRENT_CALLS, release)
            .await?;
    }
    Ok(())
}

async fn delete_templates(
    client: &Client,
    is_ours: impl Fn(&str, &str) -> bool,
) -> Result<(), Error> {
    let all = client
        .list_claim_templates(Default::default())
        .await
        .map_err(|source| failed("list the claim templates", source))?
        .templates;
    for row in all.iter().filter(|row| is_ours(&row.name, &row.vswitch)) {
        let request = v1::DeleteClaimTemplateRequest {
            change: change(),
            name: row.name.clone(),
        };
        ignore_not_found(
            client.delete_claim_template(request).await,
            "claim template",
            &row.name,
        )?;
    }
    Ok(())
}

async fn delete_claims(client: &Client, is_ours: impl Fn(&str, &str) -> bool) -> Result<(), Error> {
    let mut claims = inventory::claims(client).await?;
    claims.retain(|row| is_ours(&row.name, &row.vswitch));
    let delete = |row: v1::Claim| async move {
        let request = v1::DeleteClaimRequest {
            ends_with_pod: false,
            change: change(),
            name: row.name.clone(),
            override_holder: false,
            claim_id: 0,
        };
        ignore_not_found(client.delete_claim(request).await, "claim", &row.name)
    };
    stream::iter(claims)
        .map(Ok)
        .try_for_each_concurrent(CONCURRENT_CALLS, delete)
        .await
}

fn ignore_not_found<T>(
    outcome: Result<T, berth_client::Error>,
    kind: &str,
    name: &str,
) -> Result<(), Error> {
    match outcome {
        Err(source) if source.code() != RefusalCode::NotFound => {
            Err(failed(format!("remove {kind} {name}"), source))
        }
        _ => Ok(()),
    }
}

/// Returns the metadata that labels a change as "load test" in the ledger's history.
pub(crate) fn change() -> Option<v1::Change> {
    Some(v1::Change {
        request_id: String::new(),
        reason: "load test".to_owned(),
    })
}
