//! Implements `berthctl history --all`, which prints every matching event, streaming the output if
//! there are many.

use std::io::IsTerminal;

use berth_conventions::output::note;

use super::hints;
use super::pages::Pages;
use super::standing::InitialHolders;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::pieces::{Printed, Writer, note_interruption};
use berthctl_common::output::progress::Progress;
use berthctl_common::output::view::event::{BOOKKEEPING, Events};

/// The number of events to buffer before printing starts. A result up to this size is printed at
/// once, so that its columns are aligned.
const HELD_EVENTS: usize = 1_000;
/// If `--sort-by` or the pager is used, all events must be kept in memory. We warn about memory use
/// once there are this many.
const MANY_EVENTS: usize = 100_000;

pub(super) async fn export(mut pages: Pages<'_>) -> Result<Box<dyn Document>, Error> {
    let needs_all = pages.session.listing().needs_all(pages.session.format());
    let held_max = if needs_all { usize::MAX } else { HELD_EVENTS };
    let mut progress = Progress::start();
    let (mut held, mut goes_on) = pages.next().await?;
    while goes_on && held.answer.groups.len() < held_max {
        pages.show_progress(&mut progress, held.answer.revision);
        let mut older = held.answer;
        let page = pages.next().await?;
        (held, goes_on) = page;
        let was_few = older.groups.len() < MANY_EVENTS;
        older.groups.append(&mut held.answer.groups);
        held.answer.groups = older.groups;
        held.answer.hidden_events += older.hidden_events;
        if was_few && held.answer.groups.len() >= MANY_EVENTS {
            progress.erase();
            note(&format!(
                "berthctl: more than {MANY_EVENTS} events match, and --sort-by and the pager need them all in memory; add --no-pager and do not sort, or narrow them with --since"
            ));
        }
    }
    progress.erase();
    let mut standing = InitialHolders::before(&pages, &held);
    let mut holdings = standing.read(held_max).await?;
    hints::add(&pages, &mut held).await;
    if !goes_on && standing.is_finished() {
        standing.add(holdings, &mut held);
        return Ok(Box::new(held));
    }
    let mut writer = Writer::new(pages.session.listing().clone(), pages.session.format());
    while !holdings.is_empty() {
        let mut page = Events::default();
        standing.add(holdings, &mut page);
        writer.first_field = page.since.clone().map(|since| ("since", since));
        if !writer.print("standing", &page)? {
            return Ok(Box::new(Printed::default()));
        }
        holdings = standing
            .read(HELD_EVENTS)
            .await
            .inspect_err(note_interruption)?;
    }
    let mut hides = false;
    loop {
        hides |= held.hides_bookkeeping();
        if !writer.print("events", &held)? {
            return Ok(Box::new(Printed::default()));
        }
        if !goes_on {
            break;
        }
        // On a terminal, the printed events already show how far the export has got.
        if !std::io::stdout().is_terminal() {
            pages.show_progress(&mut progress, held.answer.revision);
        }
        let page = pages.next().await;
        progress.erase();
        (held, goes_on) = page.inspect_err(note_interruption)?;
    }
    held.answer.groups.clear();
    held.answer.hidden_events = 0;
    standing.add(Vec::new(), &mut held);
    let mut printed = writer.finish(&held)?;
    printed.0.extend(hides.then(|| BOOKKEEPING.to_owned()));
    Ok(Box::new(printed))
}
