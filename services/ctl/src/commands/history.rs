//! Implements `berthctl history`, which lists the changes that were made to the ledger.

mod export;
mod follow;
mod hints;
mod pages;
mod pushdown;
mod standing;
mod subject;

use berth_conventions::output::note;
use berth_proto::v1;
use berth_proto::v1::list_history_request::Subject;
use clap::Args;

use crate::commands::allocation::pod::PodName;
use crate::commands::holder_options::{Holders, not_empty};
use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::options::period::Period;
use berthctl_common::output::{Document, Format};
use berthctl_common::session::{PAGE_SIZE, Session};
use berthctl_common::time::{self, Moment};
use pages::Pages;
use standing::InitialHolders;

const EXAMPLES: &str = "\
Examples:
  berthctl history 10.0.3.7
  berthctl history 10.0.3.0/24 --pod 'web-*'
  berthctl history --pod shop/db-0 --since '1h ago'
  berthctl history --node worker-1 --at 14:02:11
  berthctl history --limit 20 --follow
  berthctl history --words 'firewall rule'
  berthctl history --namespace shop --by ada
  berthctl history --filter cause=create-claim
  berthctl history --all -o json > history.json

Filters search the whole history. --vswitch NAME alone shows the changes of its settings. Patterns and --cluster find no claim templates.
Tables and CSV hide internal bookkeeping unless you add --verbose; JSON and YAML include everything.
Pods that were refused an address do not appear in the history: see `berthctl refusals`.
For one line per address and holder, with its start and end, see `berthctl holdings`.";

/// Show the history of changes, oldest first
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct History {
    #[command(flatten)]
    holders: Holders,
    /// Only this ENI
    #[arg(long, value_name = "ID")]
    eni: Option<String>,
    /// Only events up to this time; the last line shows the state at that time
    #[arg(long, value_name = "TIME", value_parser = time::parse_past, conflicts_with = "until")]
    at: Option<Moment>,
    /// Only events from this time on. The output starts with a list of who already held an address
    /// at that time
    #[arg(long, alias = "from", value_name = "TIME", value_parser = time::parse)]
    since: Option<Moment>,
    /// Only events up to this time
    #[arg(long, alias = "to", value_name = "TIME", value_parser = time::parse)]
    until: Option<Moment>,
    /// How many of the newest events to show
    #[arg(long, value_name = "COUNT", default_value_t = 200, allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(1..=i64::from(PAGE_SIZE)))]
    limit: u32,
    /// Show all matching events, printing them as they are read
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// Only events that contain all these words in their reason, command, caller or object names
    #[arg(long, value_name = "TEXT")]
    words: Option<String>,
    /// Only changes made by this caller: admin/ada, ada, or a role such as operator
    #[arg(long, value_name = "CALLER", value_parser = not_empty)]
    by: Option<String>,
    /// Also show internal bookkeeping: records of deleted pods (tombstones), request ids,
    /// allocations, warm addresses, cloud jobs, sessions and the steps of imports
    #[arg(short, long)]
    verbose: bool,
    /// Keep printing new events as they happen
    #[arg(short, long, short_alias = 'w', alias = "watch", conflicts_with_all = ["at", "until"])]
    follow: bool,
    #[command(flatten)]
    freshness: Freshness,
}

impl History {
    /// Returns the newest matching events. With `--all`, prints all matching events instead, page
    /// by page from the oldest.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let pages = self.pages(session)?;
        self.note_refusals(session, &pages.holders.pod).await;
        if self.all && !self.follow {
            return export::export(pages).await;
        }
        let mut events = pages.newest(if self.all { 1 } else { self.limit }).await?;
        // If the result is empty, add hints that explain why. With `--follow`, skip the hints if
        // the start time is in the future, because an empty result is expected then.
        if !self.follow || pages.period.validation_error().is_none() {
            hints::add(&pages, &mut events).await;
        }
        let mut limit = self.limit as usize;
        if self.all {
            // With `--all --follow`, discard the events fetched so far. `follow` will read all
            // events again, starting with the oldest. It also tells the user if the server has
            // already deleted old events.
            let kept_since_wall_ms = events.answer.kept_since_wall_ms;
            events.answer = v1::ListHistoryResponse {
                kept_since_wall_ms,
                ..Default::default()
            };
            events.since_wall_ms = kept_since_wall_ms;
            limit = usize::MAX;
        }
        InitialHolders::before(&pages, &events)
            .add_up_to(limit, &mut events)
            .await?;
        if self.follow {
            return follow::follow(pages, events).await;
        }
        Ok(Box::new(events))
    }

    fn pages<'a>(&self, session: &'a Session) -> Result<Pages<'a>, Error> {
        let filters = session.listing().filters();
        let mut holders = self.holders.clone().into_filter()?;
        let chosen = subject::request(&mut holders, self.eni.clone());
        let only = match &chosen.subject {
            Some(Subject::Address(address)) => Some((v1::RowKind::Address, address.clone())),
            Some(Subject::Claim(claim)) => Some((v1::RowKind::Claim, claim.clone())),
            _ => None,
        };
        // Hide internal bookkeeping events by default. Show them for a single address, claim or
        // ENI, whose timeline needs every change.
        let is_brief =
            !(self.verbose || session.format().is_data() || only.is_some() || self.eni.is_some());
        let period = Period {
            since: self.since,
            until: self.at.or(self.until),
        };
        let mut request = v1::ListHistoryRequest {
            from_wall_ms: period.since_wall_ms(),
            until_wall_ms: period.until_wall_ms(),
            page_size: PAGE_SIZE,
            stale: self.freshness.stale,
            words: self.words.clone().unwrap_or_default(),
            by: self.by.clone().unwrap_or_default(),
            hide_bookkeeping: is_brief && !pushdown::asks_for(filters, &["cause", "kind", "key"]),
            with_reservations: !holders.address.is_empty(),
            fold_imports: is_brief
                && filters.is_empty()
                && matches!(session.format(), Format::Table | Format::Wide),
            ..chosen
        };
        pushdown::narrow(&mut request, filters);
        Ok(Pages {
            holders,
            session,
            request,
            period,
            only,
            is_brief: is_brief && !pushdown::asks_for(filters, &["kind", "key"]),
        })
    }

    /// Prints a hint if `pod` was refused an address. Users often search the history for such a
    /// pod, but the history does not record refusals.
    async fn note_refusals(&self, session: &Session, pod: &str) {
        let Ok(pod) = pod.parse::<PodName>() else {
            return;
        };
        let request = v1::ListRefusedPodsRequest {
            namespace: pod.namespace.clone(),
            pod: pod.name.clone(),
            stale: self.freshness.stale,
            ..Default::default()
        };
        // Ignore errors, because this is only a hint.
        let answer = session.client().list_refused_pods(request).await;
        for refused in answer.unwrap_or_default().pods {
            let node = refused.node;
            let reason = refused.reason;
            let count = refused.count;
            note(&format!(
                "berthctl: {pod} was refused an address on {node} ({reason}, count {count}); see `berthctl refusals --pod {pod}`"
            ));
        }
    }
}
