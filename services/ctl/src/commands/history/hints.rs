//! Produces hints that explain why a history query matched no events.

use berth_proto::v1;
use berth_proto::v1::list_history_request::Subject;

use super::pages::Pages;
use crate::commands::holder_options::holdings_request;
use crate::commands::holdings::hints_request;
use crate::commands::holdings::pages::hints;
use berthctl_common::output::view::event::Events;

/// Adds hints to `events` that explain why the result is empty. Does nothing if there is at least
/// one event.
pub(super) async fn add(pages: &Pages<'_>, events: &mut Events) {
    if !events.answer.groups.is_empty() {
        return;
    }
    let Pages {
        session,
        request,
        period,
        ..
    } = pages;
    if let Some(mistake) = period.validation_error() {
        events.hints.push(mistake);
        return;
    }
    let mut asked = v1::ListHintsRequest {
        from_wall_ms: request.from_wall_ms,
        until_wall_ms: request.until_wall_ms,
        stale: request.stale,
        ..hints_request(holdings_request(pages.holders.clone()))
    };
    if let Some(Subject::Eni(eni)) = &request.subject {
        asked.eni.clone_from(eni);
    }
    let messages = &mut events.hints;
    messages.extend(
        period
            .in_words()
            .map(|period| format!("no event matches {period}")),
    );
    messages.extend(hints(session, asked).await);
    if !request.by.is_empty() {
        messages.push(format!(
            "--by {:?} must be a caller's whole name or role; omit it to see who made the changes",
            request.by
        ));
    }
    if !request.words.is_empty() {
        messages.push(format!("--words {:?} needs all its words in one event, and does not search addresses; use fewer words, or --ip", request.words));
    }
    if !session.listing().filters().is_empty() {
        messages.push(
            "no event passes --filter; omit it and add -o wide to see the columns and their values"
                .into(),
        );
    }
}
