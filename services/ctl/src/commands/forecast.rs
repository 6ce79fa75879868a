//! Implements `berthctl forecast`, which shows how full the subnets are and predicts when they will
//! run out.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::output::view::List;
use berthctl_common::session::Session;
use berthctl_common::time::zone;

const EXAMPLES: &str = "\
Examples:
  berthctl forecast
  berthctl forecast zone-a
  berthctl forecast zone-a --add 500 --prefix 22
  berthctl forecast --sort-by days-left

Growth is measured over the last four weeks, comparing the same hours of the week or day. The range shown is from fast to slow growth.";

/// Show how full the subnets are and when they will run out, with what-if scenarios
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Forecast {
    /// Only this vSwitch, with its growth by hour and weekday
    vswitch: Option<String>,
    /// Assume that this many more addresses are in use
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    add: Option<i32>,
    /// Assume that usage grows by this many addresses per day
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    growth: Option<f64>,
    /// Assume that the IPv4 subnet has this prefix length
    #[arg(long, value_name = "LENGTH", value_parser = |text: &str| text.trim_start_matches('/').parse::<u32>())]
    prefix: Option<u32>,
    #[command(flatten)]
    freshness: Freshness,
}

impl Forecast {
    /// Fetches the forecasts, and repeats the request until the server has finished indexing its
    /// history.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let zone = zone::selected_zone().map_err(|why| {
            Error::with_remedy(why, "also check that the zone is spelled correctly")
        })?;
        let in_full = self.vswitch.is_some();
        let request = v1::ListForecastsRequest {
            vswitch: self.vswitch.unwrap_or_default(),
            stale: self.freshness.stale,
            utc_offset_hours: zone.to_offset(jiff::Timestamp::now()).seconds() / 3_600,
            add_addresses: self.add.unwrap_or(0),
            growth_per_day: self.growth,
            ipv4_prefix_length: self.prefix,
        };
        let mut answer = session.client().list_forecasts(request.clone()).await?;
        if answer.indexing {
            berth_conventions::output::note(
                "berthctl: waiting for the server to index its history, which it does once after each start",
            );
        }
        while answer.indexing {
            answer = session.client().list_forecasts(request.clone()).await?;
        }
        Ok(Box::new(List {
            in_full,
            ..List::new(answer.forecasts, answer.revision)
        }))
    }
}
