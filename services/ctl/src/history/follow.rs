//! `berthctl history --follow`. It asks for pages, so it keeps its filters and its place when the leader changes.

use std::time::Duration;

use berth_client::output::{note, print};
use berth_proto::v1;

use crate::error::Error;
use crate::moment::Moment;
use crate::output::Document;
use crate::session::Session;
use crate::view::event::{Events, Followed};

const PAUSE: Duration = Duration::from_millis(300);
const OUTAGE_PAUSE: Duration = Duration::from_secs(2);

/// Until nobody reads any more.
pub(super) async fn follow(
    session: &Session,
    mut request: v1::ListHistoryRequest,
    first: Events,
) -> Result<Box<dyn Document>, Error> {
    request.after_revision = first.answer.revision;
    let (mut events, mut listing) = (Followed(first), session.listing().clone());
    let (mut read_wall_ms, mut is_behind) = (Moment::now().0, false);
    loop {
        if !events.0.answer.groups.is_empty() {
            if !print(&listing.render(&events, session.format())?).map_err(Error::Output)? {
                return Ok(Box::new(events));
            }
            listing.no_headers = true;
        }
        let page = next(session, &request, is_behind).await?;
        if page.kept_since_wall_ms > read_wall_ms {
            note(
                "berthctl: the server dropped events before they were read; read faster, or keep more history",
            );
        }
        is_behind = super::advance(&mut request, &page);
        let last = page
            .groups
            .last()
            .map_or(read_wall_ms, |group| group.wall_time_ms);
        read_wall_ms = if is_behind { last } else { Moment::now().0 }.max(page.kept_since_wall_ms);
        events.0.answer = v1::ListHistoryResponse {
            more: false,
            ..page
        };
    }
}

async fn next(
    session: &Session,
    request: &v1::ListHistoryRequest,
    mut at_once: bool,
) -> Result<v1::ListHistoryResponse, Error> {
    loop {
        if !std::mem::take(&mut at_once) {
            tokio::time::sleep(PAUSE).await;
        }
        match session.client().list_history(request.clone()).await {
            Ok(page) => return Ok(page),
            Err(error) => Error::from(error).unless_passing()?,
        }
        tokio::time::sleep(OUTAGE_PAUSE).await;
    }
}
