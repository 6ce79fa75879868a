//! Implements `berthctl history --follow`. It polls for new pages instead of opening a gRPC stream.
//! That way, the command keeps its filters and its position in the history when the leader changes.

use std::time::Duration;

use berth_conventions::output::note;

use super::pages::Pages;
use berthctl_common::error::Error;
use berthctl_common::output::view::event::{BOOKKEEPING, Events, Followed};
use berthctl_common::output::{Document, note_left_out};
use berthctl_common::time::Moment;

/// The pause between polls for new events.
const PAUSE: Duration = Duration::from_millis(300);
/// The additional pause before retrying while the servers are unavailable.
const OUTAGE_PAUSE: Duration = Duration::from_secs(2);

/// Prints the events in `first`, and then each new event as it happens, until stdout is closed.
pub(super) async fn follow(
    mut pages: Pages<'_>,
    first: Events,
) -> Result<Box<dyn Document>, Error> {
    let session = pages.session;
    pages.request.after_revision = first.answer.revision;
    // Print the notes about omitted events only once, since they also apply to all later output.
    let mut left_out = first.left_out();
    if pages.is_brief && !first.hides_bookkeeping() {
        left_out.push(BOOKKEEPING.into());
    }
    note_left_out(&left_out);
    note_left_out(&first.hints);
    let mut events = Followed(first);
    let mut listing = session.listing().clone();
    let mut read_wall_ms = Moment::now().0;
    let mut is_behind = false;
    loop {
        if !events.0.is_empty() {
            if !listing.render(&events, session.format())?.print()? {
                return Ok(Box::new(events));
            }
            listing.no_headers = true;
        }
        let is_from_the_start = pages.request.after_revision == 0 && !is_behind;
        (events.0, is_behind) = next(&mut pages, is_behind).await?;
        let page = &events.0.answer;
        if is_from_the_start {
            let mut left_out = events.0.left_out();
            left_out.retain(|sentence| sentence != BOOKKEEPING);
            note_left_out(&left_out);
        } else if page.kept_since_wall_ms > read_wall_ms {
            note(
                "berthctl: some events were skipped, because the server pruned them before they were read; read the output faster, or raise berthd's --history-mib",
            );
        }
        let last = page
            .groups
            .last()
            .map_or(read_wall_ms, |group| group.wall_time_ms);
        read_wall_ms = if is_behind { last } else { Moment::now().0 }.max(page.kept_since_wall_ms);
    }
}

async fn next(pages: &mut Pages<'_>, mut at_once: bool) -> Result<(Events, bool), Error> {
    loop {
        if !std::mem::take(&mut at_once) {
            tokio::time::sleep(PAUSE).await;
        }
        match pages.next().await {
            Ok(page) => return Ok(page),
            Err(error) => error.ignore_if_transient()?,
        }
        tokio::time::sleep(OUTAGE_PAUSE).await;
    }
}
