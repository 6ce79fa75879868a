//! Migrates claims with the release policy `delete` that were created before cluster version 8. The
//! leader looks up in the history whether a pod has ever used each of them, and stores the result
//! in the ledger.

use crate::backend::Backend;
use berth_domain::id::{ClaimId, Revision};
use berthd_allocator::claims::note_from_history;
use berthd_replica::failure::Failure;
use berthd_replica::history::{Query, Subject};
use berthd_replica::versions::server_proposal;
use std::collections::BTreeSet;
use std::time::Duration;

/// How often the leader checks for old claims that still need this lookup.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Periodically migrates old claims while this replica is the leader. Never returns, because an old
/// claim can be given the policy `delete` at any time.
pub async fn supervise(backend: Backend) {
    let mut pruned = BTreeSet::new();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if backend.reads.role().leads()
            && let Err(reason) = resolve_old_claims(&backend, &mut pruned).await
        {
            tracing::debug!(%reason, "cannot read the history of old claims; trying again");
        }
    }
}

/// Looks up every old claim whose past use is unknown, and stores the results. `pruned` collects
/// the claims that are no longer in this server's history, so that they are not looked up again.
async fn resolve_old_claims(
    backend: &Backend,
    pruned: &mut BTreeSet<ClaimId>,
) -> Result<(), Failure> {
    let read = backend.reads.read_frozen(|ledger, _| {
        let doubtful = ledger.claims().filter(|claim| claim.has_unknown_use());
        (doubtful.cloned().collect::<Vec<_>>(), ledger.revision())
    });
    let (mut doubtful, revision) = read.await?;
    doubtful.retain(|claim| !pruned.contains(&claim.id));
    for claim in doubtful {
        let query = Query {
            subject: Subject::Claim(claim.name.clone()),
            from_wall_ms: None,
            until_wall_ms: None,
            after: Revision(0),
            limit: Query::LIMIT_MAX,
            newest_first: true,
        };
        let page = backend.reads.history().list(query, revision).await?;
        let Some(note) = note_from_history(&claim, &page.groups) else {
            pruned.insert(claim.id);
            continue;
        };
        let proposal = server_proposal("the history shows whether a pod has used the claim", note);
        backend.admission.propose(proposal).await?.result?;
    }
    Ok(())
}
