//! Uses the ledger's history to find the claims that have changed, so that a resync does not have
//! to read all claims.

use std::collections::{BTreeSet, HashMap};

use berth_client::{Client, Error};
use berth_proto::v1::{
    Claim, ClaimState, GetClaimRequest, ListClaimsRequest, ListHistoryRequest, RefusalCode, RowKind,
};

use crate::resources::spec::Versions;

/// The maximum number of history events to search for changed claims. If the ledger's revision has
/// advanced further since the last read, all claims are read instead. That also happens after a
/// disaster recovery, which makes the revision jump.
const EVENTS_MAX: u64 = 100_000;
/// The maximum number of changed claims to fetch one by one. If more have changed, listing all
/// claims is cheaper.
const CHANGED_CLAIMS_MAX: usize = 500;
/// The number of events to request per page of the history.
const PAGE_SIZE: u32 = 500;
/// The name of the command that transfers a claim, which the history gives as the event's cause.
const TRANSFER: &str = "transfer-claim";

/// Brings `versions` up to date with the claims in the ledger. Instead of the whole claim, it
/// stores the value that `summarize` computes from the claim. If `summarize` returns `None`, the
/// claim is left out.
pub async fn update<T>(
    berth: &Client,
    mut versions: Versions<T>,
    summarize: impl Fn(Claim) -> Option<T>,
) -> Result<Versions<T>, Error> {
    let first = ListClaimsRequest {
        page_size: 1,
        ..ListClaimsRequest::default()
    };
    let first = berth.list_claims(first).await?;
    let revision = first.revision;
    if first.claims.is_empty() && first.next_page_token.is_empty() {
        // The ledger has no claims, so there is no need to search the history.
        return Ok(Versions {
            revision: Some(revision),
            ..Versions::default()
        });
    }
    let last = versions.revision.replace(revision);
    let Versions {
        rows,
        volatile: passing,
        ..
    } = &mut versions;
    let were_passing = std::mem::take(passing);
    let mut insert = |rows: &mut HashMap<String, T>, claim: Claim| {
        // Some claims change without a history event, so read them again at the next resync. A
        // claim that is being handed over to a new pod leaves that state by itself. An egress
        // claim's lists of pods and announcing nodes can change at any time.
        let is_volatile = claim.state() == ClaimState::Handover || claim.egress.is_some();
        let name = claim.name.clone();
        if let Some(summary) = summarize(claim) {
            passing.extend(is_volatile.then(|| name.clone()));
            rows.insert(name, summary);
        }
    };
    if let Some(mut names) = changed_claims(berth, last, revision).await {
        names.extend(were_passing);
        for name in names {
            rows.remove(&name);
            if let Some(claim) = find(berth, name).await? {
                insert(rows, claim);
            }
        }
    } else {
        rows.clear();
        let mut pages = berth.pages(ListClaimsRequest::default());
        while let Some(page) = pages.next().await? {
            page.claims
                .into_iter()
                .for_each(|claim| insert(rows, claim));
        }
    }
    Ok(versions)
}

pub async fn find(berth: &Client, name: String) -> Result<Option<Claim>, Error> {
    match berth
        .get_claim(GetClaimRequest { name, stale: false })
        .await
    {
        Err(error) if error.code() == RefusalCode::NotFound => Ok(None),
        found => found.map(Some),
    }
}

/// Returns the names of the claims that changed between the revisions `last` and `revision`.
/// Returns `None` if the history cannot answer that, or if too many claims have changed.
async fn changed_claims(
    berth: &Client,
    last: Option<u64>,
    revision: u64,
) -> Option<BTreeSet<String>> {
    let events = revision
        .checked_sub(last?)
        .filter(|count| *count <= EVENTS_MAX)?;
    let mut names = BTreeSet::new();
    if events == 0 {
        return Some(names);
    }
    let mut request = ListHistoryRequest {
        after_revision: last?,
        page_size: PAGE_SIZE,
        conditions: vec!["kind=claim".to_owned()],
        // Let the server skip routine events, which saves it time. It never skips an event that
        // changes a claim.
        hide_bookkeeping: true,
        ..ListHistoryRequest::default()
    };
    loop {
        let page = berth.list_history(request.clone()).await.ok()?;
        for event in page.groups {
            // A transfer renames a claim, but the event contains only one of the two names. So give
            // up, and let the caller read all claims.
            if event.cause == TRANSFER {
                return None;
            }
            let changes = event.changes.into_iter();
            let of_claims = changes.filter(|change| change.kind() == RowKind::Claim);
            names.extend(of_claims.map(|change| change.key));
            if names.len() > CHANGED_CLAIMS_MAX {
                return None;
            }
            if event.revision >= revision && !event.continues {
                return Some(names);
            }
        }
        if !page.more {
            return (page.revision >= revision).then_some(names);
        }
        // Give up if the history grows faster than we read it.
        if page.revision > request.after_revision + EVENTS_MAX {
            return None;
        }
        request.page_token = page.next_page_token;
    }
}
