//! Implements `berthctl top`, which shows the namespaces, nodes or vSwitches that use the most
//! addresses.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::output::view::{List, if_any};
use berthctl_common::session::Session;

/// Show which namespaces, nodes or vSwitches use the most addresses
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  berthctl top\n  berthctl top nodes --vswitch zone-a --limit 10 --watch"
)]
pub struct Top {
    /// What to group by: namespaces, nodes or vswitches
    #[arg(default_value = "namespaces")]
    by: String,
    /// Only addresses of this vSwitch
    #[arg(long, value_name = "NAME")]
    vswitch: Option<String>,
    #[command(flatten)]
    freshness: Freshness,
}

impl Top {
    /// Fetches the address usage per group, with the largest first.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::ListConsumersRequest {
            by: self.by,
            vswitch: self.vswitch.unwrap_or_default(),
            stale: self.freshness.stale,
        };
        let answer = session.client().list_consumers(request).await?;
        Ok(Box::new(List {
            left_out: if_any(
                answer.omitted,
                "more rows, which use fewer addresses, are not shown; use --vswitch to list one vSwitch at a time",
            ),
            ..List::new(answer.consumers, answer.revision)
        }))
    }
}
