//! Implements `berthctl vswitch show`, which prints a subnet's settings and address counts.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// Show a vSwitch's settings, and how many of its addresses are in each state
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl vswitch show zone-a")]
pub struct Show {
    /// The vSwitch's name
    name: String,
    #[command(flatten)]
    freshness: Freshness,
}

// === impl Show ===

impl Show {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::GetVSwitchRequest {
            name: self.name,
            stale: self.freshness.stale,
        };
        let found = session.client().get_vswitch(request).await?;
        Ok(Box::new(found))
    }
}
