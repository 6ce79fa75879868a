//! Handles calls from a node that exists in Kubernetes but is not registered yet, because it has no
//! agent.

use berth_domain::Ledger;
use berth_domain::row::Certificate;
use berthd_leader::Backend;
use berthd_leader::registration::{BootNote, CertificateNote};
use berthd_replica::failure::Failure;
use berthd_replica::request::{Allocate, Allocated, Collect, Collected};
use std::sync::Arc;

/// Registers the ADD's node, and then retries the ADD with the remaining time.
pub(super) async fn allocate(
    backend: &Backend,
    request: &Allocate,
    certificate: Option<Arc<Certificate>>,
    boot: Option<Box<BootNote>>,
) -> Result<Allocated, Failure> {
    let request = Allocate {
        deadline_ms: join(backend, request, certificate).await?,
        ..request.clone()
    };
    backend
        .registration
        .record_boot(boot.map(|note| *note))
        .await?;
    backend.admission.allocate(request).await
}

/// Registers the node, and then retries an ADD for several interfaces. The registration must finish
/// within the shortest of their deadlines.
pub(super) async fn allocate_all(
    backend: &Backend,
    requests: &[Allocate],
    certificate: Option<Arc<Certificate>>,
    boot: Option<Box<BootNote>>,
) -> Result<Vec<Allocated>, Failure> {
    let mut requests = requests.to_vec();
    if let Some(shortest) = requests
        .iter_mut()
        .min_by_key(|request| request.deadline_ms)
    {
        shortest.deadline_ms = join(backend, shortest, certificate).await?;
    }
    backend
        .registration
        .record_boot(boot.map(|note| *note))
        .await?;
    backend.admission.allocate_all(requests).await
}

/// Handles a CNI GC. If the node exists in Kubernetes but is not registered yet, succeeds without
/// doing anything. This case is normal, because a container runtime sends a GC when it starts,
/// before the node's first ADD.
pub(super) async fn collect(backend: &Backend, request: Collect) -> Result<Collected, Failure> {
    let node = request.node.clone();
    match backend.admission.collect(request).await {
        Err(Failure::Missing { what: "node", .. })
            if backend
                .reads
                .facts()
                .node_registration_details(&node)
                .is_some() =>
        {
            Ok(Collected {
                revision: backend.reads.read(Ledger::revision).await?,
                released: 0,
            })
        }
        collected => collected,
    }
}

/// Registers the ADD's node, and records its certificate so that removing the node revokes it.
/// Returns the time left until the ADD's deadline, in milliseconds.
async fn join(
    backend: &Backend,
    request: &Allocate,
    certificate: Option<Arc<Certificate>>,
) -> Result<u64, Failure> {
    let left_ms = backend.registration.join_at_add(request).await?;
    if let Some(certificate) = certificate {
        let note = CertificateNote {
            principal: request.principal.clone(),
            node: request.node.clone(),
            certificate,
            has_session: false,
        };
        tokio::spawn(Arc::clone(&backend.registration).record_certificate(note));
    }
    Ok(left_ms)
}
