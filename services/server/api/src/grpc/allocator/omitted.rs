//! Handles calls that omit `invoked_at_ms`, `boot_id`, the cluster, or the `node` of a DEL.
//!
//! These fields are optional, because the manual allows a CNI shim to omit them. A call is only
//! refused if the omission would lead to a wrong result. That check needs a read of the ledger, so
//! it is skipped for calls that have all the fields.

use crate::grpc::decode::{DEFAULT_CLUSTER, Decoded, invalid};
use berth_domain::Ledger;
use berth_domain::id::{BootId, ClusterName, NodeName};
use berth_domain::outcome::Refusal;
use berth_domain::row::Allocation;
use berth_proto::v1::AllocateRequest;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use berthd_replica::request::{Allocate, Collect, Release};
use std::sync::Arc;

type Rows = Vec<Arc<Allocation>>;

fn needs_time() -> Refusal {
    invalid(
        "invoked_at_ms",
        "is missing, so this call counts as older than the last one for the same container or pod; in every call, send the time at \
         which the shim started, in ms of CLOCK_BOOTTIME",
    )
}

fn needs_boot() -> Refusal {
    invalid(
        "boot_id",
        "is missing, so Berth cannot tell whether the node has rebooted since the last call for the same container or pod; in every \
         call, send the content of /proc/sys/kernel/random/boot_id",
    )
}

/// Returns true if a call has both a boot ID and an invocation time, which are needed to order it
/// relative to the node's other calls.
pub(super) fn is_ordered(boot: &BootId, invoked_at_ms: u64) -> bool {
    !boot.as_bytes().is_empty() && invoked_at_ms > 0
}

/// Refuses an ADD without a boot ID if the attachment's existing allocation has one. The ADD would
/// otherwise look like a reboot, and replace the addresses of a running pod.
pub(super) async fn check_add(backend: &Backend, request: &Allocate) -> Result<(), Failure> {
    if !request.boot.as_bytes().is_empty() {
        return Ok(());
    }
    let key = request.key.clone();
    let had_boot = backend.reads.read(move |ledger| {
        let row = ledger.allocation(&key);
        row.is_some_and(|row| !row.boot.as_bytes().is_empty())
    });
    if had_boot.await? {
        Err(needs_boot().into())
    } else {
        Ok(())
    }
}

/// Checks that each optional field is set either on all interfaces of an `AllocateAll` or on none,
/// because the interfaces do not inherit values from each other.
pub(super) fn check_interfaces(requests: &[Allocate]) -> Decoded<()> {
    let check = |field, is_missing: fn(&Allocate) -> bool| {
        if requests.iter().any(is_missing) && !requests.iter().all(is_missing) {
            Err(invalid(
                field,
                "is missing from some of the interfaces; set it in each",
            ))
        } else {
            Ok(())
        }
    };
    check("boot_id", |request| request.boot.as_bytes().is_empty())?;
    check("invoked_at_ms", |request| request.invoked_at_ms == 0)?;
    check("pod", |request| request.pod.name.as_bytes().is_empty())
}

/// Refuses an `AllocateAll` in which one interface omits the cluster while another names a cluster
/// other than the default. The pod's interfaces would otherwise end up in different clusters.
pub(super) fn check_clusters(interfaces: &[AllocateRequest]) -> Decoded<()> {
    let keys = interfaces.iter().flat_map(|request| &request.attachment);
    let mut clusters = keys.map(|key| key.cluster.as_str());
    if clusters.clone().any(str::is_empty)
        && clusters.any(|name| !name.is_empty() && name != DEFAULT_CLUSTER)
    {
        let reason = "is missing from some of the interfaces; set it in each";
        return Err(invalid("attachment.cluster", reason));
    }
    Ok(())
}

/// If an ADD was refused as outdated and lacks its time or boot ID, returns an error that names the
/// missing field. Requests from agents are left alone, because agents omit the time on purpose.
pub(super) fn explain_add(failure: Failure, request: &Allocate) -> Failure {
    let refusal = match &failure {
        Failure::Interface { why, .. } => why,
        failure => failure,
    };
    let is_outdated = matches!(refusal, Failure::Refused(Refusal::Tombstone { .. }));
    if !is_outdated || request.session.is_some() {
        failure
    } else if request.invoked_at_ms == 0 {
        needs_time().into()
    } else if request.boot.as_bytes().is_empty() {
        needs_boot().into()
    } else {
        failure
    }
}

/// Fills in the fields that a DEL has omitted. Refuses the DEL if the omission would keep it from
/// finding its allocation.
///
/// A DEL without a boot ID gets the boot ID of its ADD. The ledger remembers each DEL (as a
/// "tombstone"), and needs the boot ID to reject a delayed copy of that ADD.
pub(super) async fn complete_del(backend: &Backend, request: &mut Release) -> Result<(), Failure> {
    let asked = request.clone();
    let mut rows = backend
        .reads
        .read(move |ledger| targets(ledger, &asked))
        .await?;
    if rows.is_empty() && request.node.is_none() {
        rows = targets_by_boot(backend, request).await?;
    }
    if rows.is_empty() && request.named.cluster.is_none() {
        assume_default_cluster(backend, request).await?;
    }
    check_order(&rows, &request.boot, request.invoked_at_ms)?;
    if request.boot.as_bytes().is_empty()
        && let Some(newest) = rows.iter().max_by_key(|row| row.generation)
    {
        request.boot = newest.boot.clone();
        let of_boot = rows.iter().filter(|row| row.boot == newest.boot);
        let times = of_boot.map(|row| row.invoked_at_ms);
        request.invoked_at_ms = times.fold(request.invoked_at_ms, u64::max);
    }
    Ok(())
}

/// Fills in the default cluster for a DEL that names no cluster and matches no allocation.
///
/// The matching ADD may simply be delayed, and would also get the default cluster. To reject that
/// ADD, the ledger must remember the DEL, which it only does if the DEL's key is complete.
async fn assume_default_cluster(backend: &Backend, request: &mut Release) -> Result<(), Failure> {
    let mut named = request.named.clone();
    named.cluster = ClusterName::new(DEFAULT_CLUSTER).ok();
    let Some(key) = named.key() else {
        return Ok(());
    };
    // Do not complete the key if an allocation has it. That allocation must be on another node, so
    // this DEL must not release it.
    let is_free = move |ledger: &Ledger| ledger.allocation(&key).is_none();
    if backend.reads.read(is_free).await? {
        request.named = named;
    }
    Ok(())
}

/// Refuses a GC that omits the cluster if the node has allocations in this network that belong to a
/// cluster other than the default one.
pub(super) async fn check_gc_cluster(backend: &Backend, request: &Collect) -> Result<(), Failure> {
    let node = request.node.clone();
    let rows = backend
        .reads
        .read(move |ledger| on_node(ledger, &node))
        .await?
        .unwrap_or_default();
    let mut keys = rows.iter().map(|row| &row.key);
    let other = keys.find(|key| key.network == request.network && key.cluster != request.cluster);
    let Some(cluster) = other.map(|key| &key.cluster) else {
        return Ok(());
    };
    let reason = format_args!(
        "is missing, but this node has addresses of cluster {cluster} in this network; send the cluster that the ADDs named"
    );
    Err(invalid("cluster", reason).into())
}

/// Refuses a GC that omits its time or boot ID, if that could lead to a wrong result. Without these
/// fields, the GC might keep a stale allocation, or release one that was made after the runtime
/// listed its attachments.
pub(super) async fn check_gc(backend: &Backend, request: &Collect) -> Result<(), Failure> {
    if is_ordered(&request.boot, request.invoked_at_ms) {
        return Ok(());
    }
    let node = request.node.clone();
    let mut rows = backend
        .reads
        .read(move |ledger| on_node(ledger, &node))
        .await?
        .unwrap_or_default();
    rows.retain(|row| {
        let key = &row.key;
        let entry = (key.container.clone(), key.interface.clone());
        key.cluster == request.cluster
            && key.network == request.network
            && !request.valid.contains(&entry)
    });
    Ok(check_order(&rows, &request.boot, request.invoked_at_ms)?)
}

/// Refuses a call that looks older than the ADD of one of these allocations, but may only look so
/// because it lacks its time or boot ID.
fn check_order(rows: &[Arc<Allocation>], boot: &BootId, invoked_at_ms: u64) -> Decoded<()> {
    let mut later = rows.iter().filter(|row| row.invoked_at_ms > invoked_at_ms);
    match invoked_at_ms {
        0 if later.any(|row| row.boot == *boot) => Err(needs_time()),
        1.. if boot.as_bytes().is_empty() && later.next().is_some() => Err(needs_boot()),
        _ => Ok(()),
    }
}

/// Returns the allocations on the named node, or `None` if the node is not registered.
fn on_node(ledger: &Ledger, name: &NodeName) -> Option<Rows> {
    let node = ledger.node_named(name)?;
    Some(ledger.node_allocations(node.id).cloned().collect())
}

/// Returns the allocations that a DEL refers to. That is the allocation with exactly the DEL's key,
/// if there is one. Otherwise it is every allocation on the DEL's node that matches the given parts
/// of the key.
pub(super) fn targets(ledger: &Ledger, request: &Release) -> Rows {
    let exact = request
        .named
        .key()
        .and_then(|key| ledger.allocation(&key).cloned());
    let Some(mut rows) = request.node.as_ref().and_then(|name| on_node(ledger, name)) else {
        return exact.into_iter().collect();
    };
    rows.retain(|row| request.named.matches_sandbox(&row.key));
    let exact = exact.filter(|row| rows.contains(row));
    exact.map_or(rows, |row| vec![row])
}

/// Finds the allocations for a DEL that does not name its node. Container IDs are only unique
/// within a node, so the boot ID must identify which container is meant.
async fn targets_by_boot(backend: &Backend, request: &Release) -> Result<Rows, Failure> {
    let named = request.named.clone();
    let search = backend.reads.read(move |ledger| {
        let rows = ledger.container_allocations(&named.container);
        Rows::from_iter(rows.filter(|row| named.matches_sandbox(&row.key)).cloned())
    });
    let mut found = search.await?;
    found.sort_by_key(|row| (row.node, row.generation));
    let (same_boot, others): (Rows, Rows) = found
        .into_iter()
        .partition(|row| row.boot == request.boot && !row.boot.as_bytes().is_empty());
    if same_boot.is_empty() && !others.is_empty() {
        let reason = "is missing, and neither attachment nor boot_id says on which node the container is; send the node's name";
        return Err(invalid("node", reason).into());
    }
    Ok(same_boot)
}
