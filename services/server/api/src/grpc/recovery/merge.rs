//! Handles the call with which the operator sends its copy of the claims and settings, and the
//! generated IPClaims, to a ledger that has lost data.

use crate::grpc::decode::{self, Decoded, invalid, name};
use berth_conventions::rebuild::PARTS_MAX;
use berth_domain::id::{ClaimId, ClusterName, Revision};
use berth_domain::merge::{Fork, Offer, ShownClaim};
use berth_proto::v1::{self, MergeCopyRequest};
use berthd_leader::{Backend, guard};
use berthd_replica::backup::copy;
use berthd_replica::failure::Failure;
use berthd_replica::history::{Query, Reader, Subject, blocking};
use prost::Message;
use tonic::{Status, Streaming};

/// The maximum size of all messages of one call. The largest copy has 8 MiB.
const OFFER_BYTES_MAX: usize = 32 << 20;

pub(super) async fn merge(
    backend: &Backend,
    mut messages: Streaming<MergeCopyRequest>,
) -> Result<(), Status> {
    let mut all = Vec::new();
    let mut size_bytes = 0;
    while let Some(message) = messages.message().await? {
        size_bytes += message.encoded_len().max(size_of::<MergeCopyRequest>());
        if size_bytes > OFFER_BYTES_MAX {
            let reason = format!("is larger than {OFFER_BYTES_MAX} bytes; delete unused claims");
            return Err(Failure::from(invalid("copy", reason)).into());
        }
        all.push(message);
    }
    let offer = blocking(move || Ok(decode_offer(all)?)).await?;
    let has_forked = match &offer.copy {
        Some(copy) => {
            let position = guard::encode(&copy.position());
            backend.guard.has_forked(&position).await
        }
        None => false,
    };
    let (ledger, _) = backend.reads.freeze().await?;
    let mut fork = Fork::new(&offer, &ledger);
    find_fork(&mut fork, backend.reads.history(), ledger.revision()).await?;
    Ok(backend.guard.merge(offer, has_forked, fork).await?)
}

/// Finds the last event that the ledger shares with the operator's copy. Passes the history's
/// events to `fork`, from the revision `newest` backwards, until `fork` recognizes that event.
async fn find_fork(fork: &mut Fork, history: &Reader, newest: Revision) -> Result<(), Failure> {
    let mut query = Query {
        subject: Subject::All,
        from_wall_ms: None,
        until_wall_ms: None,
        after: Revision(0),
        limit: Query::LIMIT_MAX,
        newest_first: true,
    };
    loop {
        let page = history.list(query.clone(), newest).await?;
        let is_found = page.groups.iter().any(|group| fork.visit(group).is_break());
        match page.groups.last() {
            Some(oldest) if page.more && !is_found => query.after = oldest.revision,
            _ => return Ok(()),
        }
    }
}

fn decode_offer(messages: Vec<MergeCopyRequest>) -> Decoded<Offer> {
    let first = messages.first().cloned().unwrap_or_default();
    let cluster = name("cluster", &first.cluster, ClusterName::new)?;
    let mut parts = vec![Vec::new(); PARTS_MAX];
    let mut shown = Vec::new();
    for message in messages {
        let Some(part) = parts.get_mut(message.part_number as usize) else {
            return Err(invalid("part_number", format!("must be below {PARTS_MAX}")));
        };
        part.extend_from_slice(&message.part);
        // Skip an object that somebody has damaged, so that it cannot block the recovery.
        let claims = message.claims.iter().flat_map(decode_claim);
        shown.extend(claims.filter(|claim| claim.name.cluster == cluster));
    }
    let copy = first.copy.map(|copy| copy::decode(&copy, &parts));
    // A damaged copy that the administrator does not want must not block the recovery.
    let copy = copy.filter(|decoded| decoded.is_ok() || !first.is_dismissed);
    let copy = copy.transpose().map_err(|cause| {
        let reason = format!(
            "is damaged: {cause}; restore the Secrets berth-copy-*, or delete the ConfigMap berth-copy, which gives up all \
             claims that the ledger has lost and no pod uses"
        );
        invalid("copy", reason)
    })?;
    Ok(Offer {
        cluster,
        copy: copy.map(|loaded| loaded.ledger),
        is_dismissed: first.is_dismissed,
        shown,
    })
}

fn decode_claim(claim: &v1::ShownClaim) -> Decoded<ShownClaim> {
    Ok(ShownClaim {
        id: ClaimId(claim.id),
        name: decode::claim_name("claims.name", &claim.name)?,
        addresses: decode::addresses("claims.addresses", &claim.addresses)?,
        created_wall_ms: claim.created_wall_ms,
    })
}
