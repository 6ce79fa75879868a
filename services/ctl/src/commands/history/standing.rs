//! Finds the pods and claims that already held an address when a history query's period began. They
//! got their addresses earlier, so the period's events do not show them.

use std::time::{Duration, Instant};

use berth_proto::v1;
use berth_proto::v1::HistoryGapCause;
use berth_proto::v1::list_history_request::Subject;

use super::pages::Pages;
use crate::commands::holder_options::holdings_request;
use crate::commands::holdings::pages as holdings;
use berthctl_common::error::Error;
use berthctl_common::output::Format;
use berthctl_common::output::listing::Filter;
use berthctl_common::output::view::event::{Events, initial_holder_event};
use berthctl_common::output::view::holding::with_local_times;
use berthctl_common::output::view::moment;
use berthctl_common::session::Session;
use berthctl_common::time::Moment;

/// The time limit for finding out who held addresses at the start of the period.
///
/// The search can be slow even if the period is short. Some holders have released their addresses
/// since then, and the server can only find those by scanning all events up to the present.
const SEARCH_TIME: Duration = Duration::from_secs(5);

/// A search for the pods and claims that held an address at the start of a history query's period.
pub(super) struct InitialHolders<'a> {
    session: &'a Session,
    /// The paged query that lists the holders, or `None` if the output should not include any
    /// holders.
    pages: Option<holdings::Pages<'a>>,
    start: Moment,
    /// True if the user specified the start time. Otherwise the start is the beginning of the
    /// retained history.
    is_asked: bool,
    /// The time after which no further pages are requested, if there is a limit.
    deadline: Option<Instant>,
    left_out: Vec<String>,
}

impl<'a> InitialHolders<'a> {
    /// Prepares the search for the holders at the start of the period. `asked` is the history
    /// query. `events` are its first results, and the holders will be shown before them.
    pub fn before(asked: &Pages<'a>, events: &Events) -> Self {
        let Pages {
            session,
            request,
            period,
            ..
        } = asked;
        let since_wall_ms = period.since_wall_ms();
        let start = Moment(since_wall_ms.max(events.answer.kept_since_wall_ms));
        let mut standing = Self {
            session,
            pages: None,
            start: period.until.map_or(start, |until| start.min(until)),
            is_asked: period.since.is_some(),
            deadline: None,
            left_out: Vec::new(),
        };
        let has_start = standing.is_asked || start.0 > 0 && !events.answer.more;
        // Skip the search if the user gave `--by`, `--words` or `-o name`. Those options need an
        // event's caller, text or revision, and a holder's record has none of these.
        let is_about_events =
            !request.by.is_empty() || !request.words.is_empty() || session.format() == Format::Name;
        if !has_start || is_about_events || period.validation_error().is_some() {
            return standing;
        }
        if hides_all(session.listing().filters(), standing.start) {
            return standing;
        }
        let wanted = v1::ListHoldingsRequest {
            // Start one millisecond early, to include the holders that lost their address in the
            // period's first millisecond.
            from_wall_ms: standing.start.0 - 1,
            until_wall_ms: standing.start.0,
            stale: request.stale,
            ..holdings_request(asked.holders.clone())
        };
        match &request.subject {
            Some(Subject::Vswitch(vswitch)) => {
                standing.note_omission(format!(
                    "a vSwitch's events are the changes of its settings; `berthctl holdings --vswitch {vswitch}` lists the pods that came and went"
                ));
            }
            Some(Subject::Eni(_)) => {
                standing.note_omission("pods that were already on the ENI at the start of the period are not shown; ask for its node with --node".into());
                return standing;
            }
            _ => {}
        }
        standing.pages = Some(session.client().pages(wanted));
        standing
    }

    fn note_omission(&mut self, sentence: String) {
        self.left_out.extend(self.is_asked.then_some(sentence));
    }

    pub fn is_finished(&self) -> bool {
        self.pages.as_ref().is_none_or(holdings::Pages::is_finished)
    }

    /// Reads the next holders that pass the filters. Stops once at least `count` were found, none
    /// are left, or the deadline has passed.
    pub async fn read(&mut self, count: usize) -> Result<Vec<v1::Holding>, Error> {
        let mut found = Vec::new();
        while found.len() < count
            && self
                .deadline
                .is_none_or(|deadline| Instant::now() < deadline)
            && let Some(pages) = self.pages.as_mut()
        {
            let is_first = !pages.is_begun();
            let Some(page) = pages.next().await? else {
                break;
            };
            // Warn if events were lost or a clock was wrong at the start of the period, because
            // the real holders may then have been different.
            let lost = page.gaps.iter().filter(|gap| {
                is_first
                    && matches!(
                        gap.cause(),
                        HistoryGapCause::Recovery | HistoryGapCause::Clock
                    )
            });
            self.left_out
                .extend(lost.map(|gap| with_local_times(&gap.message)));
            found.extend(self.apply_filters(page.holdings)?);
        }
        holdings::sort(&mut found);
        Ok(found)
    }

    fn apply_filters(&self, mut found: Vec<v1::Holding>) -> Result<Vec<v1::Holding>, Error> {
        found.retain(|holding| holding.began_earlier || holding.from_wall_ms < self.start.0);
        let mut rows = Events::default();
        rows.answer.groups = found
            .iter()
            .map(|holding| initial_holder_event(holding, self.start))
            .collect();
        let mut matches = self.session.listing().filter_results(&rows)?.into_iter();
        found.retain(|_| matches.next() == Some(true));
        Ok(found)
    }

    /// Adds the holders in `found` to the output. JSON and YAML get them as a separate list. The
    /// other formats only have rows, so the holders are inserted as extra rows before the events.
    pub fn add(&self, found: Vec<v1::Holding>, events: &mut Events) {
        events.left_out.clone_from(&self.left_out);
        events.hints.retain(|hint| !self.left_out.contains(hint));
        if self.pages.is_none() {
            return;
        }
        if self.session.format().is_data() {
            events.since = Some(self.start.rfc3339());
            events.standing = Some(found);
        } else {
            let rows = found
                .iter()
                .map(|holding| initial_holder_event(holding, self.start));
            events.answer.groups.splice(..0, rows);
        }
    }

    /// Reads at most `limit` holders and adds them to `events`. The search is stopped after
    /// `SEARCH_TIME`, unless `limit` is `usize::MAX`.
    pub async fn add_up_to(mut self, limit: usize, events: &mut Events) -> Result<(), Error> {
        self.deadline = (limit < usize::MAX).then(|| Instant::now() + SEARCH_TIME);
        let mut found = self.read(limit.saturating_add(1)).await?;
        if found.len() > limit {
            found.truncate(limit);
            self.left_out.push(format!(
                "only {limit} of the holders at the start of the period are shown; add --all, or use `berthctl holdings`"
            ));
        } else if !self.is_finished() {
            self.left_out.push(format!(
                "the search for the holders at the start of the period was stopped after {} s, so some may be missing; add --all, or use `berthctl holdings`",
                SEARCH_TIME.as_secs()
            ));
        }
        self.add(found, events);
        Ok(())
    }
}

/// Returns true if `filters` would hide every holder, so that the search for holders can be
/// skipped.
///
/// Each holder is shown as a synthetic event, and some columns have the same value in all of these
/// events. If a filter rejects one of those values, no holder can pass.
fn hides_all(filters: &[Filter], start: Moment) -> bool {
    let time = moment(start.0);
    let shared = [
        ("revision", "0"),
        ("time", time.as_str()),
        ("cause", "standing"),
        ("kind", "holding"),
        ("principal", ""),
        ("request_id", ""),
        ("trace_id", ""),
    ];
    shared.into_iter().any(|(column, cell)| {
        let mut own = filters.iter().filter(|filter| filter.is_on(column));
        own.any(|filter| {
            filter
                .evaluate(&[cell])
                .is_ok_and(|all| all.contains(&false))
        })
    })
}
