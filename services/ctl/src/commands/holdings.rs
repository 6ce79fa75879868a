//! Implements `berthctl holdings`, which lists the pod, claim or reservation that held each
//! address, with the start and end of that period.

pub mod pages;

use berth_conventions::output::note;
use berth_proto::v1;
use clap::Args;

use crate::commands::holder_options::{Holders, holdings_request};
use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::options::period::Period;
use berthctl_common::output::Document;
use berthctl_common::output::pieces::{Printed, Writer, note_interruption};
use berthctl_common::output::progress::Progress;
use berthctl_common::output::view::holding;
use berthctl_common::session::Session;
use berthctl_common::time::{self, Moment};
use pages::Pages;

/// The maximum number of rows that are sorted before printing. A longer result is printed unsorted,
/// as it arrives.
const SORTED_MAX: usize = 10_000;

const EXAMPLES: &str = "\
Examples:
  berthctl holdings 10.0.3.7 --since 'yesterday 09:00' --until 'yesterday 17:00'
  berthctl holdings --namespace shop --since 7d -o csv
  berthctl holdings --ip 10.0.3.0/24 --node worker-1 --at 14:02:11
  berthctl holdings --workload shop/web
  berthctl holdings --pod 'web-*' --sort-by address

A holding is one address with one pod, claim or reservation. You get every holding that overlaps the period and matches all options,
oldest first. Names match in any letter case; in them * stands for any text, and ? for one character.";

/// List which pod, claim or reservation held each address, and for which period
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Holdings {
    #[command(flatten)]
    holders: Holders,
    /// The start of the period [default: as far back as the history goes]
    #[arg(long, alias = "from", value_name = "TIME", value_parser = time::parse_past)]
    since: Option<Moment>,
    /// The end of the period [default: now]
    #[arg(long, alias = "to", value_name = "TIME", value_parser = time::parse)]
    until: Option<Moment>,
    /// A single point in time, instead of --since and --until
    #[arg(long, value_name = "TIME", value_parser = time::parse_past, conflicts_with_all = ["since", "until"])]
    at: Option<Moment>,
    #[command(flatten)]
    freshness: Freshness,
}

impl Holdings {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let period = Period {
            since: self.at.or(self.since),
            until: self.at.or(self.until),
        };
        if let Some(reversal) = period.reversed_error() {
            return Err(Error::Period(reversal));
        }
        let request = self.into_request(period)?;
        let listing = session.listing();
        // Omit the period from the output with `--watch`. A relative time such as "1h ago" moves
        // constantly, which would count as a change on every refresh.
        let shown = |end: Option<Moment>| end.filter(|_| !listing.watch).map(Moment::rfc3339);
        let mut answer = holding::Holdings {
            since: shown(period.since),
            until: shown(period.until),
            ..Default::default()
        };
        let mut pages = session.client().pages(request.clone());
        let mut unfiltered = 0;
        let mut progress = Progress::start();
        while !pages.is_finished() {
            if answer.items.len() > SORTED_MAX && !listing.needs_all(session.format()) {
                progress.erase();
                return Ok(Box::new(stream(session, pages, answer).await?));
            }
            unfiltered += read(session, &mut pages, &mut answer, Some(&mut progress)).await?;
            if let Some(count) = listing.first_needed() {
                pages::sort(&mut answer.items);
                answer.items.truncate(count);
            }
        }
        pages::sort(&mut answer.items);
        if unfiltered == 0 {
            let period = period.in_words().filter(|_| !listing.watch);
            answer.hints.extend(period.map(|period| {
                format!("no holding matches {period}; omit the period to search the whole history")
            }));
            let gaps = answer.left_out();
            let hints = pages::hints(session, hints_request(request)).await;
            answer
                .hints
                .extend(hints.into_iter().filter(|hint| !gaps.contains(hint)));
        } else if answer.items.is_empty() {
            answer.hints.push(format!(
                "--filter hides all holdings ({unfiltered}); omit it and add -o wide to see the columns and their values"
            ));
        }
        Ok(Box::new(answer))
    }

    fn into_request(self, period: Period) -> Result<v1::ListHoldingsRequest, Error> {
        let filter = self.holders.into_filter()?;
        Ok(v1::ListHoldingsRequest {
            from_wall_ms: period.since_wall_ms(),
            until_wall_ms: period.until_wall_ms(),
            with_nodes: !filter.address.is_empty(),
            stale: self.freshness.stale,
            ..holdings_request(filter)
        })
    }
}

/// Reads the next page, and adds the entries that pass the filters to `answer`. Returns the number
/// of entries on the page before filtering.
async fn read(
    session: &Session,
    pages: &mut Pages<'_>,
    answer: &mut holding::Holdings,
    progress: Option<&mut Progress>,
) -> Result<usize, Error> {
    let Some(page) = pages.next().await? else {
        return Ok(0);
    };
    if let Some(progress) = progress {
        progress.show(pages::describe_progress(&page));
    }
    let found = holding::Holdings {
        items: page.holdings,
        ..Default::default()
    };
    let matches = session.listing().filter_results(&found)?;
    let judged = found.items.into_iter().zip(&matches);
    answer
        .items
        .extend(judged.filter_map(|(entry, passes)| passes.then_some(entry)));
    answer.kept_since =
        (page.kept_since_wall_ms > 0).then(|| Moment(page.kept_since_wall_ms).rfc3339());
    answer.gaps = page.gaps;
    answer.revision = page.revision;
    Ok(matches.len())
}

async fn stream(
    session: &Session,
    mut pages: Pages<'_>,
    mut answer: holding::Holdings,
) -> Result<Printed, Error> {
    note(&format!(
        "berthctl: more than {SORTED_MAX} holdings match, so they are printed as they are read; add --sort-by from to sort them in memory"
    ));
    let mut writer = Writer::new(session.listing().clone(), session.format());
    while writer.print("items", &answer)? {
        answer.items.clear();
        if pages.is_finished() {
            return writer.finish(&answer);
        }
        read(session, &mut pages, &mut answer, None)
            .await
            .inspect_err(note_interruption)?;
    }
    Ok(Printed::default())
}

/// Builds the request that asks the server for hints on why `request` returned no results.
pub fn hints_request(request: v1::ListHoldingsRequest) -> v1::ListHintsRequest {
    v1::ListHintsRequest {
        address: request.address,
        cluster: request.cluster,
        namespace: request.namespace,
        pod: request.pod,
        workload: request.workload,
        node: request.node,
        claim: request.claim,
        vswitch: request.vswitch,
        eni: String::new(),
        from_wall_ms: request.from_wall_ms,
        until_wall_ms: request.until_wall_ms,
        stale: request.stale,
    }
}
