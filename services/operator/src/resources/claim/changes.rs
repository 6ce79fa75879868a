//! Uses the ledger's history to find the claims that have changed, so that a resync does not have
//! to read all claims.

use std::collections::{BTreeSet, HashMap};

use berth_client::{Client, Error};
use berth_proto::v1::{Claim, GetClaimRequest, ListClaimsRequest, ListHistoryRequest, RefusalCode};

use crate::resources::spec::Versions;

/// The maximum number of history events to read, which is one page. If the ledger's revision has
/// advanced by more than that, all claims are read instead. A disaster recovery causes this too,
/// because it makes the revision jump.
const EVENTS_MAX: u32 = 500;

/// Brings `versions` up to date with the claims in the ledger. Instead of the whole claim, it
/// stores the value that `summarize` computes from the claim.
pub async fn update<T>(
    berth: &Client,
    mut versions: Versions<T>,
    summarize: impl Fn(Claim) -> T,
) -> Result<Versions<T>, Error> {
    let first = ListClaimsRequest {
        page_size: 1,
        ..ListClaimsRequest::default()
    };
    let revision = berth.list_claims(first).await?.revision;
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
        if claim.state == "handover" || claim.egress.is_some() {
            passing.push(claim.name.clone());
        }
        rows.insert(claim.name.clone(), summarize(claim));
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
/// Returns `None` if one page of the history cannot answer that.
async fn changed_claims(
    berth: &Client,
    last: Option<u64>,
    revision: u64,
) -> Option<BTreeSet<String>> {
    let events = revision
        .checked_sub(last?)
        .filter(|count| *count < EVENTS_MAX.into())?;
    if events == 0 {
        return Some(BTreeSet::new());
    }
    let request = ListHistoryRequest {
        after_revision: last?,
        page_size: EVENTS_MAX,
        conditions: vec!["kind=claim".to_owned()],
        ..ListHistoryRequest::default()
    };
    let page = berth.list_history(request).await.ok()?;
    // Give up if the page is incomplete or contains a transfer. A transfer renames a claim, and its
    // event has only one of the two names.
    if page.more
        || page.revision < revision
        || page
            .groups
            .iter()
            .any(|event| event.cause.starts_with("transfer"))
    {
        return None;
    }
    let changes = page.groups.into_iter().flat_map(|event| event.changes);
    Some(
        changes
            .filter(|change| change.kind == "claim")
            .map(|change| change.key)
            .collect(),
    )
}
