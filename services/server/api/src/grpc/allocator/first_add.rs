//! Calls of a node that the operator reports, and that no agent has registered.

use berth_domain::Ledger;
use berth_domain::row::Certificate;
use berthd_leader::Backend;
use berthd_leader::registration::CertificateNote;
use berthd_replica::failure::Failure;
use berthd_replica::request::{Allocate, Allocated, Collect, Collected};
use std::sync::Arc;

/// Registers the node, and repeats its ADD.
pub(super) async fn allocate(
    backend: &Backend,
    request: &Allocate,
    certificate: Option<Arc<Certificate>>,
) -> Result<Allocated, Failure> {
    let request = Allocate {
        deadline_ms: join(backend, request, certificate).await?,
        ..request.clone()
    };
    backend.admission.allocate(request).await
}

/// The same for several interfaces, whose shortest deadline counts.
pub(super) async fn allocate_all(
    backend: &Backend,
    requests: &[Allocate],
    certificate: Option<Arc<Certificate>>,
) -> Result<Vec<Allocated>, Failure> {
    let mut requests = requests.to_vec();
    if let Some(shortest) = requests.iter_mut().min_by_key(|one| one.deadline_ms) {
        shortest.deadline_ms = join(backend, shortest, certificate).await?;
    }
    backend.admission.allocate_all(requests).await
}

/// A runtime sends a GC when it starts, which is before the node's first ADD.
pub(super) async fn collect(backend: &Backend, request: Collect) -> Result<Collected, Failure> {
    let node = request.node.clone();
    match backend.admission.collect(request).await {
        Err(Failure::Missing { what: "node", .. })
            if backend.reads.facts().place(&node).is_some() =>
        {
            Ok(Collected {
                revision: backend.reads.read(Ledger::revision).await?,
                released: 0,
            })
        }
        collected => collected,
    }
}

/// Also records the node's certificate, so that its removal revokes that. Returns what is left of the deadline, in ms.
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
