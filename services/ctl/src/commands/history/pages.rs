//! Reads the history from the server page by page, and keeps the events that pass the user's
//! `--filter` options.

use berth_proto::v1;

use berthctl_common::error::Error;
use berthctl_common::options::period::Period;
use berthctl_common::output::progress::Progress;
use berthctl_common::output::view::event::Events;
use berthctl_common::session::{PAGE_SIZE, Session};

/// A history query, together with the position up to which its results have been read.
#[derive(Clone)]
pub(super) struct Pages<'a> {
    pub session: &'a Session,
    pub request: v1::ListHistoryRequest,
    /// All names and addresses that the user asked for. This includes the one in `request.subject`,
    /// which selects the server's index.
    pub holders: v1::HolderFilter,
    /// The time period as the user specified it. The period in `request` may be narrower, because
    /// of filters on the time.
    pub period: Period,
    /// The kind and name of the single address or claim that the query is about, if any. See
    /// [`Events::only`].
    pub only: Option<(v1::RowKind, String)>,
    /// True if internal bookkeeping should be hidden in the output. See [`Events::is_brief`].
    pub is_brief: bool,
}

impl Pages<'_> {
    /// Returns the newest `limit` matching events, oldest first. Finding them may take many pages.
    pub async fn newest(&self, limit: u32) -> Result<Events, Error> {
        let mut pages = self.clone();
        let limit = limit as usize;
        pages.request.newest_first = true;
        let is_filtered = !self.session.listing().filters().is_empty();
        let mut all = self.events(Default::default());
        let mut progress = Progress::start();
        loop {
            // Request full pages if there are filters. The server cannot evaluate every filter, so
            // a whole page may contain only one match.
            let missing = (limit - all.answer.groups.len()).max(1) as u32;
            pages.request.page_size = if is_filtered { PAGE_SIZE } else { missing };
            let page = pages.apply_filters(pages.fetch().await?)?.answer;
            let answer = &mut all.answer;
            if pages.request.page_token.is_empty() {
                answer.revision = page.revision;
            }
            append_joining_parts(&mut answer.groups, page.groups);
            answer.hidden_events += page.hidden_events;
            answer.kept_since_wall_ms = page.kept_since_wall_ms;
            answer.gaps = page.gaps;
            answer.more = page.more || answer.groups.len() > limit;
            let is_incomplete = answer.groups.last().is_some_and(|last| last.continues);
            let complete = answer.groups.len() - usize::from(is_incomplete);
            if complete >= limit || page.next_page_token.is_empty() {
                answer.groups.truncate(limit);
                answer.groups.reverse();
                return Ok(all);
            }
            pages.request.page_token = page.next_page_token;
            pages.show_progress(&mut progress, answer.revision);
        }
    }

    /// Shows how much of the history has been read, such as "at revision 500 of 2000". The first
    /// number is where the next page starts, and the second is `newest`.
    pub fn show_progress(&self, progress: &mut Progress, newest: u64) {
        let token = &self.request.page_token;
        if let Ok(revision) = token.parse::<u64>() {
            progress.show(format_args!(
                "reading the history, at revision {revision} of {newest}"
            ));
        }
    }

    /// Fetches the next page in chronological order. Also returns a flag that is true if more
    /// events are already available.
    ///
    /// Besides the page token, we record the last revision that we have read. The last page has no
    /// token, so `--follow` continues from that revision.
    pub async fn next(&mut self) -> Result<(Events, bool), Error> {
        let page = self.fetch().await?;
        let before = self.request.after_revision;
        let last = page.groups.last().map_or(before, |group| group.revision);
        self.request.after_revision = before.max(if page.more { last } else { page.revision });
        self.request.page_token.clone_from(&page.next_page_token);
        let goes_on = page.more && (last > before || !page.next_page_token.is_empty());
        let page = v1::ListHistoryResponse {
            more: false,
            ..page
        };
        Ok((self.apply_filters(page)?, goes_on))
    }

    async fn fetch(&self) -> Result<v1::ListHistoryResponse, Error> {
        let client = self.session.client();
        Ok(client.list_history(self.request.clone()).await?)
    }

    fn apply_filters(&self, page: v1::ListHistoryResponse) -> Result<Events, Error> {
        let mut events = self.events(page);
        let mut matches = self.session.listing().filter_results(&events)?.into_iter();
        events
            .answer
            .groups
            .retain(|_| matches.next() == Some(true));
        Ok(events)
    }

    fn events(&self, answer: v1::ListHistoryResponse) -> Events {
        Events {
            answer,
            only: self.only.clone(),
            is_brief: self.is_brief,
            since_wall_ms: self.request.from_wall_ms,
            ..Default::default()
        }
    }
}

/// Appends `more` to `events`. If the server has split one event into several parts, they are
/// merged back into one event.
fn append_joining_parts(events: &mut Vec<v1::EventGroup>, more: Vec<v1::EventGroup>) {
    for event in more {
        match events.last_mut() {
            Some(last) if last.continues && last.revision == event.revision => {
                last.changes.extend(event.changes);
                last.continues = event.continues;
            }
            _ => events.push(event),
        }
    }
}
