//! Implements `berthctl reservation`, which sets address ranges aside for a named owner so that no
//! pod gets them.

use std::time::Duration;

use berth_address::{parse, without};
use berth_proto::v1;
use clap::{Args, Subcommand};

use crate::commands::vswitch;
use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::output::view::List;
use berthctl_common::output::view::removal::Done;
use berthctl_common::session::Session;
use berthctl_common::time::{self, Moment};

const EXAMPLES: &str = "\
Examples:
  berthctl reservation set 10.0.3.200-220 --owner network-team --comment 'load balancers'
  berthctl reservation set 10.0.3.64/28 --owner storage --until 2031-03-31

If the range is already reserved, only the options that you give change. The command fails while a pod or a claim has one of
the addresses.";

/// The subcommands of `berthctl reservation`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Reserve a range of addresses so that no pod gets them, or change a reservation
    #[command(visible_alias = "create", after_help = EXAMPLES)]
    Set(Set),
    /// List the reservations
    #[command(after_help = "Example:\n  berthctl reservation list --sort-by until")]
    List(Freshness),
    /// Delete a reservation, so that pods can get its addresses again
    #[command(after_help = "Example:\n  berthctl reservation delete 10.0.3.200-220")]
    Delete {
        /// The reserved range, as shown by `berthctl reservation list`
        range: String,
        /// The `--reason` and `--request-id` options.
        #[command(flatten)]
        change: Change,
    },
}

/// The arguments of `berthctl reservation set`.
#[derive(Debug, Args)]
pub struct Set {
    /// An address, a range or a CIDR
    range: String,
    /// The person or team responsible for these addresses; required for a new reservation
    #[arg(long, value_name = "NAME")]
    owner: Option<String>,
    /// What the addresses are used for
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
    /// When the reservation expires [default: never]
    #[arg(long, value_name = "TIME", value_parser = end)]
    until: Option<Moment>,
    /// How long the reservation lasts from now, such as 30d
    #[arg(long = "for", value_name = "TIME", value_parser = time::parse_distance, conflicts_with_all = ["until", "request_id"])]
    lasts: Option<Duration>,
    #[command(flatten)]
    change: Change,
}

fn end(text: &str) -> Result<Moment, String> {
    if text.trim().eq_ignore_ascii_case("never") {
        return Ok(Moment(0));
    }
    let ahead = time::parse(text).ok().filter(|end| *end > Moment::now());
    ahead.ok_or_else(|| {
        "expected a future date such as 2031-03-31 18:00, or `never`; for a duration, use --for"
            .into()
    })
}

async fn all(session: &Session, freshness: Freshness) -> Result<List<v1::Reservation>, Error> {
    let all = vswitch::list::List { freshness }.all(session).await?;
    Ok(List::new(
        all.items
            .into_iter()
            .flat_map(|row| row.reservations)
            .collect(),
        all.revision,
    ))
}

fn find_by_range(among: Vec<v1::Reservation>, range: &str) -> Option<v1::Reservation> {
    among
        .into_iter()
        .find(|reservation| parse::ranges(&reservation.range).ok() == parse::ranges(range).ok())
}

/// Builds a helpful error after the server refused to delete the reservation `range`. It handles
/// two mistakes: `range` differs from the reservation that it overlaps, or it overlaps an exclusion
/// instead.
///
/// Returns `None` in other cases, where the server's own error is sufficient.
async fn explain_failed_delete(session: &Session, range: &str) -> Option<Error> {
    let [asked] = parse::ranges(range).ok()?[..] else {
        return None;
    };
    let overlapping = |text: &str| {
        parse::ranges(text)
            .ok()?
            .pop()
            .filter(|parsed| parsed.overlaps(&asked))
    };
    let freshness = Freshness { stale: false };
    let subnets = vswitch::list::List { freshness }
        .all(session)
        .await
        .ok()?
        .items;
    let mut reservations = subnets.iter().flat_map(|subnet| &subnet.reservations);
    let Some((whole, owner)) = reservations
        .find_map(|reservation| Some((overlapping(&reservation.range)?, &reservation.owner)))
    else {
        let subnet = subnets.iter().find(|candidate| {
            candidate
                .exclusions
                .iter()
                .any(|text| overlapping(text).is_some())
        })?;
        return Some(Error::with_remedy(
            format!(
                "{asked} is not reserved, but overlaps an exclusion of vSwitch {}",
                subnet.name
            ),
            format!(
                "run `berthctl vswitch set {} --remove-exclude {asked}`",
                subnet.name
            ),
        ));
    };
    let rest: Vec<String> = without(vec![whole], &[asked])
        .iter()
        .map(ToString::to_string)
        .collect();
    let mut remedy = format!("run `berthctl reservation delete {whole}`");
    if !rest.is_empty() {
        remedy += &format!(
            ", and at once reserve {} again with `berthctl reservation set`",
            rest.join(" and ")
        );
    }
    let is_inside = whole.first <= asked.first && asked.last <= whole.last;
    let relation = if is_inside { "is part of" } else { "overlaps" };
    let what = format!(
        "{asked} {relation} the reservation {whole} of {owner}, which can only be deleted by its exact range"
    );
    (whole != asked).then(|| Error::with_remedy(what, remedy))
}

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Set(command) => command.run(session).await,
            Self::List(freshness) => Ok(Box::new(all(session, freshness).await?)),
            Self::Delete { range, change } => {
                let request = v1::UnreserveRequest {
                    change: Some(change.to_wire()),
                    range: range.clone(),
                };
                let row = match session.client().unreserve(request).await {
                    Ok(row) => row,
                    Err(error @ berth_client::Error::Refused(_)) => {
                        return Err(explain_failed_delete(session, &range)
                            .await
                            .unwrap_or(error.into()));
                    }
                    Err(error) => return Err(error.into()),
                };
                Ok(Box::new(Done::deleted("reservation", range, row.revision)))
            }
        }
    }
}

impl Set {
    async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let before = find_by_range(
            all(session, Freshness { stale: false }).await?.items,
            &self.range,
        );
        if before.is_none() && self.owner.is_none() && parse::ranges(&self.range).is_ok() {
            return Err(Error::with_remedy(
                format!("no reservation has exactly the range {}", self.range),
                "add --owner to create it, or see `berthctl reservation list`",
            ));
        }
        let before = before.unwrap_or_default();
        let from_now = |lasts: Duration| {
            Moment::now()
                .0
                .saturating_add(lasts.as_millis().try_into().unwrap_or(u64::MAX))
        };
        let request = v1::ReserveRequest {
            change: Some(self.change.to_wire()),
            range: self.range.clone(),
            owner: self.owner.unwrap_or(before.owner),
            comment: self.comment.unwrap_or(before.comment),
            until_wall_ms: self
                .until
                .map(|until| until.0)
                .or(self.lasts.map(from_now))
                .unwrap_or(before.until_wall_ms),
        };
        let row = session.client_with_long_timeout().reserve(request).await?;
        Ok(Box::new(
            find_by_range(row.reservations, &self.range).unwrap_or_default(),
        ))
    }
}
