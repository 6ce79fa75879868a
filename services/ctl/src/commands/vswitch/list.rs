//! Implements `berthctl vswitch list`, which lists the subnets with their address counts.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::output::view::List as Page;
use berthctl_common::session::{PAGE_SIZE, Session};

/// List the vSwitches with their address counts, one line per IP family; -o wide adds their
/// settings, such as outside.announce
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl vswitch list -o json | jq '.items[].name'")]
pub struct List {
    #[command(flatten)]
    pub freshness: Freshness,
}

// === impl List ===

impl List {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::ListVSwitchesRequest {
            page_size: session.page_size(),
            page_token: String::new(),
            stale: self.freshness.stale,
        };
        Ok(Box::new(session.fetch_list(request).await?))
    }

    pub(crate) async fn all(self, session: &Session) -> Result<Page<v1::VSwitch>, Error> {
        let request = v1::ListVSwitchesRequest {
            page_size: PAGE_SIZE,
            page_token: String::new(),
            stale: self.freshness.stale,
        };
        Ok(Page::fetch(session.client(), request).await?)
    }
}
