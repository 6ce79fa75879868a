//! Implements `berthctl claim extend`, which postpones a claim's expiry or changes its release
//! policy.

use std::time::Duration;

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::session::Session;
use berthctl_common::time;

const EXAMPLES: &str = "\
Examples:
  berthctl claim extend shop/db-0 --for 2h --reason 'its node is being repaired'
  berthctl claim extend shop/db-0 --policy keep

`berthctl claim list --expiring 1h` shows which claims expire soon. --for never shortens a claim's lifetime.";

/// Postpone a claim's expiry, or change its release policy
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Extend {
    /// The claim's name, [CLUSTER/]NAMESPACE/POD
    #[arg(value_parser = super::name::parse)]
    name: String,
    /// Postpone the claim's expiry until at least this long from now, such as 2h or 3d; only for a
    /// claim whose TTL is counting down
    #[arg(long = "for", value_name = "TIME", value_parser = time::parse_distance, required_unless_present = "policy")]
    lasts: Option<Duration>,
    /// The new release policy: keep (or never), delete, scale-down, or ttl=10m
    #[arg(long)]
    policy: Option<String>,
    #[command(flatten)]
    change: Change,
}

// === impl Extend ===

impl Extend {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let for_ms =
            { self.lasts }.map_or(0, |lasts| lasts.as_millis().try_into().unwrap_or(u64::MAX));
        let request = v1::ExtendClaimRequest {
            change: Some(self.change.to_wire()),
            name: self.name,
            policy: self.policy.unwrap_or_default(),
            for_ms,
        };
        let claim = session.client().extend_claim(request).await?;
        Ok(Box::new(claim))
    }
}
