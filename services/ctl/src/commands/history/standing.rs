//! Who already held an address when a period began. No event of the period says so.

use std::time::{Duration, Instant};

use berth_proto::v1;
use berth_proto::v1::list_history_request::Subject;

use super::pages::Pages;
use crate::commands::holdings::pages::{self as holdings, is_unknown_call};
use crate::commands::options::holders::holdings_request;
use crate::error::Error;
use crate::output::Format;
use crate::output::listing::Filter;
use crate::output::view::event::{Events, standing_event};
use crate::output::view::holding::with_local_times;
use crate::output::view::moment;
use crate::session::Session;
use crate::time::Moment;

/// Those who have left since are found in all events up to today, however short the period is.
const SEARCH_TIME: Duration = Duration::from_secs(5);

pub(super) struct Standing<'a> {
    session: &'a Session,
    /// None = the answer names no holders.
    pages: Option<holdings::Pages<'a>>,
    start: Moment,
    /// The user chose the start. Otherwise it is that of the kept history.
    is_asked: bool,
    /// No further page is asked for after it.
    deadline: Option<Instant>,
    left_out: Vec<String>,
}

impl<'a> Standing<'a> {
    /// The holders that belong before these first events.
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
        // A holding has no caller, words or revision.
        let is_about_events =
            !request.by.is_empty() || !request.words.is_empty() || session.format() == Format::Name;
        if !has_start || is_about_events || period.mistake().is_some() {
            return standing;
        }
        if hides_all(session.listing().filters(), standing.start) {
            return standing;
        }
        let wanted = v1::ListHoldingsRequest {
            // With those that the period's first millisecond ended.
            from_wall_ms: standing.start.0 - 1,
            until_wall_ms: standing.start.0,
            stale: request.stale,
            ..holdings_request(asked.holders.clone())
        };
        match &request.subject {
            Some(Subject::Vswitch(vswitch)) => {
                standing.lacks(format!(
                    "a vSwitch's events are the changes of its settings; `berthctl holdings --vswitch {vswitch}` lists the pods that came and went"
                ));
            }
            Some(Subject::Eni(_)) => {
                standing.lacks("pods that were already on the ENI at the start of the period are not shown; ask for its node with --node".into());
                return standing;
            }
            _ => {}
        }
        standing.pages = Some(session.client().pages(wanted));
        standing
    }

    fn lacks(&mut self, sentence: String) {
        self.left_out.extend(self.is_asked.then_some(sentence));
    }

    pub fn is_read(&self) -> bool {
        self.pages.as_ref().is_none_or(holdings::Pages::is_read)
    }

    /// The next ones that pass the filters: at least so many, or all that are left, or those found by the deadline.
    pub async fn read(&mut self, count: usize) -> Result<Vec<v1::Holding>, Error> {
        let mut found = Vec::new();
        while found.len() < count
            && self
                .deadline
                .is_none_or(|deadline| Instant::now() < deadline)
            && let Some(pages) = self.pages.as_mut()
        {
            let is_first = !pages.is_begun();
            match pages.next().await.map_err(Error::from) {
                Ok(None) => break,
                Ok(Some(page)) => {
                    // Among lost events, the holders may have been others.
                    let lost = page.gaps.iter().filter(|gap| {
                        is_first && ["recovery", "clock"].contains(&gap.cause.as_str())
                    });
                    self.left_out
                        .extend(lost.map(|gap| with_local_times(&gap.message)));
                    found.extend(self.passing(page.holdings)?);
                }
                Err(error) if is_unknown_call(&error) && is_first => {
                    self.pages = None;
                    self.lacks("pods that already had their address at the start of the period are not shown, because the server runs an older release; upgrade the servers, or use `berthctl whohas --at`".into());
                }
                Err(error) => return Err(error),
            }
        }
        holdings::sort(&mut found);
        Ok(found)
    }

    fn passing(&self, mut found: Vec<v1::Holding>) -> Result<Vec<v1::Holding>, Error> {
        found.retain(|one| one.began_earlier || one.from_wall_ms < self.start.0);
        let mut rows = Events::default();
        rows.answer.groups = found
            .iter()
            .map(|one| standing_event(one, self.start))
            .collect();
        let mut verdicts = self.session.listing().verdicts(&rows)?.into_iter();
        found.retain(|_| verdicts.next() == Some(true));
        Ok(found)
    }

    /// JSON and YAML get a list beside the events. The other formats have only rows, so they get further ones.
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
            let rows = found.iter().map(|one| standing_event(one, self.start));
            events.answer.groups.splice(..0, rows);
        }
    }

    /// Reads and adds at most so many. Only `usize::MAX` waits for a long search.
    pub async fn add_up_to(mut self, limit: usize, events: &mut Events) -> Result<(), Error> {
        self.deadline = (limit < usize::MAX).then(|| Instant::now() + SEARCH_TIME);
        let mut found = self.read(limit.saturating_add(1)).await?;
        if found.len() > limit {
            found.truncate(limit);
            self.left_out.push(format!(
                "only {limit} of the holders at the start of the period are shown; add --all, or use `berthctl holdings`"
            ));
        } else if !self.is_read() {
            self.left_out.push(format!(
                "the search for the holders at the start of the period was stopped after {} s, so some may be missing; add --all, or use `berthctl holdings`",
                SEARCH_TIME.as_secs()
            ));
        }
        self.add(found, events);
        Ok(())
    }
}

/// Whether a filter rejects a cell that all holders' rows share, so that the search can be saved.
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
        let mut own = filters.iter().filter(|one| one.is_on(column));
        own.any(|one| one.verdicts(&[cell]).is_ok_and(|all| all.contains(&false)))
    })
}
