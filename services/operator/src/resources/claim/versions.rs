//! Follows the claims' versions through the history, so that a resync reads only the claims that have changed.

use std::collections::BTreeSet;

use berth_client::{Client, Error};
use berth_proto::v1::{Claim, GetClaimRequest, ListClaimsRequest, ListHistoryRequest, RefusalCode};

use crate::resources::spec::{Row, Versions};

/// One page of the history. After more events, or a recovery's jump, all claims are read.
const EVENTS_MAX: u32 = 500;

pub async fn update(berth: &Client, mut versions: Versions) -> Result<Versions, Error> {
    let first = ListClaimsRequest {
        page_size: 1,
        ..ListClaimsRequest::default()
    };
    let revision = berth.list_claims(first).await?.revision;
    let last = versions.revision.replace(revision);
    let passing = std::mem::take(&mut versions.passing);
    if let Some(mut names) = changed_claims(berth, last, revision).await {
        names.extend(passing);
        for name in names {
            versions.rows.remove(&name);
            match berth
                .get_claim(GetClaimRequest { name, stale: false })
                .await
            {
                Err(error) if error.code() == RefusalCode::NotFound => {}
                found => insert(&mut versions, found?),
            }
        }
    } else {
        versions.rows.clear();
        let mut pages = berth.pages(ListClaimsRequest::default());
        while let Some(page) = pages.next().await? {
            page.claims
                .into_iter()
                .for_each(|claim| insert(&mut versions, claim));
        }
    }
    Ok(versions)
}

fn insert(versions: &mut Versions, claim: Claim) {
    if claim.state == "handover" {
        versions.passing.push(claim.name.clone());
    }
    versions
        .rows
        .insert(claim.name.clone(), Row::from(claim).version());
}

/// The names of the claims that have changed between two revisions. None = the history does not say.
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
    // A transfer's event has only one of the claim's two names.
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
