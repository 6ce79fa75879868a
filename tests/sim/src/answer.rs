//! What a server answers.

use crate::admin::proposal;
use crate::call::Body;
use berth_domain::Ledger;
use berth_domain::id::{AttachmentKey, Revision};
use berth_domain::outcome;
use berth_domain::row::Allocation;
use berthd_leader::Backend;
use berthd_leader::sessions::{Opened, Renewal, Renewed};
use berthd_replica::failure::Failure;
use berthd_replica::request::{Allocated, Collected, Released};
use std::sync::Arc;

/// The answer of each kind of call.
#[derive(Clone, Debug)]
pub enum Answer {
    Added(Result<Allocated, Failure>),
    Deleted(Result<Released, Failure>),
    /// Of a GC.
    Collected(Result<Collected, Failure>),
    /// Of an administrator's command.
    Proposed(Result<outcome::Answer, Failure>),
    /// Of an agent's opening.
    Opened(Result<Opened, Failure>),
    /// Of its renewal.
    Renewed(Result<Renewed, Failure>),
    /// Of what it gave by itself.
    Given(Result<(Arc<Allocation>, Revision), Failure>),
    /// Of a read, linearizable or not.
    Read(Result<Sight, Failure>),
}

/// What a read saw.
#[derive(Clone, Debug)]
pub struct Sight {
    pub key: AttachmentKey,
    /// As of.
    pub revision: Revision,
    /// The generation that is bound.
    pub generation: Option<u64>,
}

// === impl Answer ===

impl Answer {
    /// Asks the shipped gate.
    pub async fn of(backend: &Backend, body: Body) -> Self {
        let look = |key: AttachmentKey| {
            move |ledger: &Ledger| Sight {
                revision: ledger.revision(),
                generation: ledger.allocation(&key).map(|row| row.generation.0),
                key,
            }
        };
        match body {
            Body::Add(add) => Self::Added(backend.admission.allocate(*add).await),
            Body::Del(del) => Self::Deleted(backend.admission.release(*del).await),
            Body::Collect(collect) => Self::Collected(backend.admission.collect(*collect).await),
            Body::Propose(proposal) => Self::Proposed(backend.admission.propose(*proposal).await),
            Body::Report(report) => Self::Proposed(backend.sessions.report_node(*report).await),
            Body::Open(opening) => Self::Opened(backend.sessions.open(*opening).await),
            Body::Renew(renewal) => Self::Renewed(renew(backend, *renewal).await),
            Body::Given(given) => Self::Given(backend.sessions.report_bind(*given).await),
            Body::Read(key) => Self::Read(backend.reads.read(look(key)).await),
            Body::ReadStale(key) => {
                let look = look(key);
                Self::Read(
                    backend
                        .reads
                        .read_stale(move |ledger, _| look(ledger))
                        .await,
                )
            }
        }
    }

    /// Why it was not done.
    pub fn failure(&self) -> Option<&Failure> {
        match self {
            Self::Added(result) => result.as_ref().err(),
            Self::Deleted(result) => result.as_ref().err(),
            Self::Collected(result) => result.as_ref().err(),
            Self::Proposed(result) => result.as_ref().err(),
            Self::Opened(result) => result.as_ref().err(),
            Self::Renewed(result) => result.as_ref().err(),
            Self::Given(result) => result.as_ref().err(),
            Self::Read(result) => result.as_ref().err(),
        }
    }

    /// The revision at which it became true.
    pub fn revision(&self) -> Option<Revision> {
        match self {
            Self::Added(Ok(allocated)) => Some(allocated.revision),
            Self::Deleted(Ok(released)) => Some(released.revision),
            Self::Collected(Ok(collected)) => Some(collected.revision),
            Self::Proposed(Ok(answer)) => Some(answer.revision),
            Self::Opened(Ok(opened)) => Some(opened.revision),
            Self::Renewed(Ok(renewed)) => Some(renewed.revision),
            Self::Given(Ok((_, revision))) => Some(*revision),
            Self::Read(Ok(sight)) => Some(sight.revision),
            _ => None,
        }
    }
}

/// Stores in the background what a renewal has brought, as the API does.
async fn renew(backend: &Backend, renewal: Renewal) -> Result<Renewed, Failure> {
    let mut renewed = backend.sessions.renew(renewal).await?;
    for command in std::mem::take(&mut renewed.changes) {
        let admission = Arc::clone(&backend.admission);
        tokio::task::spawn_local(async move { admission.propose(proposal("", command)).await });
    }
    Ok(renewed)
}
