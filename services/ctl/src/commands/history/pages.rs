//! Reads the history page by page, and keeps what passes the filters.

use berth_proto::v1;

use crate::commands::options::period::Period;
use crate::error::Error;
use crate::output::view::event::Events;
use crate::session::{PAGE_SIZE, Session};

/// One question, and how far it is answered.
#[derive(Clone)]
pub(super) struct Pages<'a> {
    pub session: &'a Session,
    pub request: v1::ListHistoryRequest,
    /// All names and addresses that were asked for, including the request's subject.
    pub holders: v1::HolderFilter,
    /// As it was typed. Filters may narrow the request's.
    pub period: Period,
    /// See [`Events::only`].
    pub only: Option<(&'static str, String)>,
    /// See [`Events::is_brief`].
    pub is_brief: bool,
}

impl Pages<'_> {
    /// The newest so many that match, oldest first. A search may take many pages.
    pub async fn newest(&self, limit: u32) -> Result<Events, Error> {
        let (mut pages, limit) = (self.clone(), limit as usize);
        pages.request.newest_first = true;
        let is_filtered = !self.session.listing().filters().is_empty();
        let mut all = self.events(Default::default());
        loop {
            // The server cannot decide every filter, so a whole page may yield one event.
            let missing = (limit - all.answer.groups.len()) as u32;
            pages.request.page_size = if is_filtered { PAGE_SIZE } else { missing };
            let mut page = pages.passing(pages.fetch().await?)?.answer;
            let answer = &mut all.answer;
            if pages.request.page_token.is_empty() {
                answer.revision = page.revision;
            }
            answer.groups.append(&mut page.groups);
            answer.hidden_events += page.hidden_events;
            answer.kept_since_wall_ms = page.kept_since_wall_ms;
            answer.gaps = page.gaps;
            answer.more = page.more || answer.groups.len() > limit;
            if answer.groups.len() >= limit || page.next_page_token.is_empty() {
                answer.groups.truncate(limit);
                answer.groups.reverse();
                return Ok(all);
            }
            pages.request.page_token = page.next_page_token;
        }
    }

    /// The next page from the oldest on, and whether more is there already. Release 0.1.0 gives no page tokens.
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
        Ok((self.passing(page)?, goes_on))
    }

    async fn fetch(&self) -> Result<v1::ListHistoryResponse, Error> {
        let page = self
            .session
            .client()
            .list_history(self.request.clone())
            .await?;
        if self.request.holders.is_some() && !page.holders_filtered {
            return Err(Error::with_remedy(
                "the server runs an older release, whose history takes only one address or one full name",
                "upgrade the servers first, or use `berthctl holdings`",
            ));
        }
        if page.filtered || self.request.namespace.is_empty() && self.request.by.is_empty() {
            return Ok(page);
        }
        Err(Error::with_remedy(
            "the server runs an older release, which would ignore --namespace and --by",
            "upgrade the servers first, or use --words",
        ))
    }

    fn passing(&self, page: v1::ListHistoryResponse) -> Result<Events, Error> {
        let mut events = self.events(page);
        let mut verdicts = self.session.listing().verdicts(&events)?.into_iter();
        events
            .answer
            .groups
            .retain(|_| verdicts.next() == Some(true));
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
