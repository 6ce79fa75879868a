//! Implements `berthctl claim list`, which lists the claims on static addresses.

use std::time::Duration;

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::output::view::List as Page;
use berthctl_common::session::Session;
use berthctl_common::time;

const NONE_EXPIRES: &str = "no claim expires within the time given with --expiring; `berthctl claim list` shows all claims";

/// List claims: all of them, or those of one namespace
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  berthctl claim list --namespace shop\n  berthctl claim list --expiring 1h"
)]
pub struct List {
    /// Only this namespace
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Only claims that expire within this time, such as 30m or 1h
    #[arg(long, value_name = "WITHIN", value_parser = time::parse_distance)]
    expiring: Option<Duration>,
    /// Only claims whose workload or namespace is gone; `berthctl claim prune` deletes them
    #[arg(long, conflicts_with_all = ["expiring", "stale"])]
    orphaned: bool,
    #[command(flatten)]
    freshness: Freshness,
}

// === impl List ===

impl List {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        if self.orphaned {
            let namespace = self.namespace.unwrap_or_default();
            return Ok(Box::new(super::prune::orphans(session, namespace).await?));
        }
        let namespace = self
            .namespace
            .or_else(|| session.listing().namespace())
            .unwrap_or_default();
        let within = self.expiring.map(|within| within.as_millis().max(1));
        let ending_within_ms = within.map_or(0, |ms| ms.try_into().unwrap_or(u64::MAX));
        let request = v1::ListClaimsRequest {
            namespace,
            stale: self.freshness.stale,
            ending_within_ms,
            ..Default::default()
        };
        Ok(Box::new(Page {
            none: within.map(|_| NONE_EXPIRES),
            ..all_pages(session, request).await?
        }))
    }
}

pub(super) async fn all_pages(
    session: &Session,
    mut request: v1::ListClaimsRequest,
) -> Result<Page<v1::Claim>, Error> {
    request.page_size = session.page_size();
    session.fetch_list(request).await
}
