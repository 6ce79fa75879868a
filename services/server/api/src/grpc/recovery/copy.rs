//! Builds the copy of the ledger's claims and settings that the operator stores in Kubernetes. No
//! copy is sent if the stored one is up to date or newer than the ledger.

use crate::grpc::decode::{cluster_or_default, name};
use berth_domain::Ledger;
use berth_domain::id::{ClusterName, Revision};
use berth_proto::v1::{CopiedNode, CopyLedgerRequest, CopyLedgerResponse};
use berthd_leader::{Backend, guard};
use berthd_replica::backup::copy::encode;
use berthd_replica::failure::Failure;
use std::collections::BTreeSet;

pub(super) async fn copy(
    backend: &Backend,
    request: CopyLedgerRequest,
) -> Result<Vec<CopyLedgerResponse>, Failure> {
    let (ledger, with_facts) = backend.reads.freeze().await?;
    let stored = request.stored.unwrap_or_default();
    let mut first = CopyLedgerResponse {
        revision: ledger.revision().0,
        ..CopyLedgerResponse::default()
    };
    let position = stored.position.as_ref();
    let has_forked = match position {
        Some(position) => backend.guard.has_forked(position).await,
        None => false,
    };
    let cluster = cluster_or_default(&request.cluster);
    let cluster = name("cluster", cluster, ClusterName::new)?;
    let verdict = backend
        .guard
        .compare_copy(&ledger, &cluster, position, has_forked);
    first.is_behind = verdict.is_behind;
    first.is_wanted = verdict.is_wanted && !request.cluster.is_empty();
    if first.is_behind || first.is_wanted || request.only_compare {
        return Ok(vec![first]);
    }
    let encoded = tokio::task::spawn_blocking(move || {
        let shared_with = shared_with(&ledger, &with_facts).unwrap_or_default();
        let may_stay = (1..=first.revision).contains(&request.checked_revision)
            && stored.shared_with == shared_with;
        let is_unchanged =
            may_stay && !ledger.may_copy_differ_since(Revision(request.checked_revision));
        // Send no copy if the stored one is unchanged. Also send none at revision 0, because a
        // ledger only gets its creation time with its first revision.
        if is_unchanged || first.revision == 0 {
            return vec![first];
        }
        let (mut copy, parts) = encode(&ledger, &with_facts);
        if may_stay && copy.digests == stored.digests {
            return vec![first];
        }
        copy.position = Some(guard::encode(&ledger.position()));
        copy.shared_with = shared_with;
        first.copy = Some(copy);
        first.nodes = nodes(&ledger);
        let parts = parts.into_iter().map(|part| CopyLedgerResponse {
            part: part.into(),
            ..CopyLedgerResponse::default()
        });
        std::iter::once(first).chain(parts).collect()
    });
    encoded.await.map_err(|error| Failure::Unavailable {
        reason: format!(
            "cannot encode the ledger's copy: {error}; try again, and report a bug if this persists"
        ),
    })
}

/// Checks whether the ledger is shared beyond a single Kubernetes cluster, and returns a
/// description for messages if it is. It is shared if it has a machine without an agent, or pods of
/// several clusters. The operator of one cluster cannot account for those.
fn shared_with(ledger: &Ledger, with_facts: &BTreeSet<ClusterName>) -> Option<String> {
    let recorded = ledger.reporters().keys();
    let expected = recorded.filter(|name| !ledger.is_operator_dismissed(name));
    let mut clusters = BTreeSet::from_iter(expected.chain(with_facts));
    for node in ledger.nodes().filter(|node| !node.zone.is_load_test()) {
        let pod = ledger.node_allocations(node.id).next();
        if ledger.last_session(node.id).is_none() && (pod.is_some() || !node.joined) {
            return Some(format!("the machine {}, which has no agent", node.name));
        }
        clusters.extend(pod.map(|pod| &pod.key.cluster));
    }
    let names = Vec::from_iter(
        clusters
            .iter()
            .filter(|name| !name.is_load_test())
            .map(|name| name.as_str()),
    );
    (names.len() > 1).then(|| format!("the clusters {}", names.join(" and ")))
}

fn nodes(ledger: &Ledger) -> Vec<CopiedNode> {
    let real = ledger.nodes().filter(|node| !node.zone.is_load_test());
    real.map(|node| CopiedNode {
        name: node.name.to_lowercase().to_string(),
        addresses: node
            .endpoint
            .iter()
            .flat_map(|own| &own.addresses)
            .map(ToString::to_string)
            .collect(),
    })
    .collect()
}
