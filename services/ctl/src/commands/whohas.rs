//! `berthctl whohas`

pub mod name;
mod range;

use berth_proto::v1;
use clap::Args;

use crate::commands::options::freshness::Freshness;
use crate::error::Error;
use crate::output::Document;
use crate::output::view::holder::Holder;
use crate::output::view::holders::Holders;
use crate::session::Session;
use crate::time::{self, Moment};

/// Show who has an address or the addresses of a CIDR, now or at a past time
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  berthctl whohas 10.0.3.7\n  berthctl whohas 10.0.3.7 --at 14:02:11\n  berthctl whohas 10.0.3.0/28 -o csv"
)]
pub struct WhoHas {
    /// An address, a CIDR, or a range such as 10.0.3.10-20. For a CIDR or range, all addresses that are not free are listed
    address: String,
    /// Show the state at this past time [default: now]
    #[arg(long, value_name = "TIME", value_parser = time::parse_past)]
    at: Option<Moment>,
    #[command(flatten)]
    freshness: Freshness,
}

// === impl WhoHas ===

impl WhoHas {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        if name::is_name(&self.address) {
            return Err(name::refusal(session, &self).await);
        }
        if range::is_range(&self.address) {
            return Ok(Box::new(Holders(range::holders(session, self).await?)));
        }
        let request = v1::WhoHasRequest {
            address: self.address,
            at_wall_ms: self.at.map_or(0, |moment| moment.0),
            stale: self.freshness.stale,
        };
        let response = session.client().who_has(request).await?;
        Ok(Box::new(Holder::new(response, self.at)))
    }
}
