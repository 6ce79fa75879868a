//! Shows an import as a single history event. The ledger stores each step of an import as a
//! separate event, and they share a trace ID.

use berth_domain::command::CommandKind;
use berth_domain::event::EventGroup;
use berth_domain::id::{ClaimId, Revision, VSwitchId};
use berth_domain::row::{Change, Reservation, VSwitch};
use berth_proto::v1;
use berthd_replica::failure::Failure;
use berthd_replica::history::{Page, Query, Reader};
use std::collections::{BTreeMap, BTreeSet};

/// The first bytes of every import's trace ID. This value is stored in the history, so it must
/// never change.
const MARK: &[u8] = b"import";

/// Generates a random trace ID that is marked as belonging to an import.
pub(super) fn trace_id() -> [u8; 16] {
    let mut id = uuid::Uuid::new_v4().into_bytes();
    id[..MARK.len()].copy_from_slice(MARK);
    id
}

/// Returns true if the event is a step of an import. Checks the event's cause as well as its trace
/// ID. Callers choose their own trace IDs, so they could otherwise hide any event inside an
/// import's summary.
fn is_step(group: &EventGroup) -> bool {
    let causes = [
        CommandKind::CreateVSwitch,
        CommandKind::NoteVSwitch,
        CommandKind::Reclaim,
        CommandKind::CreateClaim,
        CommandKind::DescribeClaim,
    ];
    group.trace_id.is_some_and(|id| id.starts_with(MARK)) && causes.contains(&group.cause)
}

fn continues(step: &EventGroup, next: &EventGroup) -> bool {
    is_step(step)
        && is_step(next)
        && step.trace_id == next.trace_id
        && step.wall_time_ms == next.wall_time_ms
        && step.principal == next.principal
}

/// The revisions of one import, and the subnets, reservations and claims that it created or
/// changed.
#[derive(Default)]
pub(super) struct Summary {
    pub revisions: BTreeSet<Revision>,
    subnets: BTreeSet<VSwitchId>,
    reservations: usize,
    claims: BTreeSet<ClaimId>,
}

/// Replaces the events of each import in the page with a single event. Returns a summary of each
/// import, keyed by the revision of its remaining event.
///
/// If the page ends in the middle of an import, also reads the rest of that import, and moves
/// `last` to its end.
pub(super) async fn fold(
    history: &Reader,
    query: Query,
    page: &mut Page,
    last: &mut Revision,
) -> Result<BTreeMap<Revision, Summary>, Failure> {
    let mut summaries: BTreeMap<Revision, Summary> = BTreeMap::new();
    for mut group in std::mem::take(&mut page.groups) {
        if let Some(kept) = page.groups.last().filter(|kept| continues(kept, &group)) {
            summaries.entry(kept.revision).or_default().add(&group);
            continue;
        }
        if is_step(&group) {
            summaries.entry(group.revision).or_default().add(&group);
            group.changes.clear();
        }
        page.groups.push(group);
    }
    let Some(kept) = page.groups.last().filter(|kept| is_step(kept)) else {
        return Ok(summaries);
    };
    while page.more {
        let rest = Query {
            after: *last,
            limit: Query::LIMIT_MAX,
            ..query.clone()
        };
        let rest = history.list(rest, page.revision).await?;
        for group in &rest.groups {
            if !continues(kept, group) {
                return Ok(summaries);
            }
            summaries.entry(kept.revision).or_default().add(group);
            *last = group.revision;
            page.revision = page.revision.max(group.revision);
        }
        page.more = rest.more;
    }
    Ok(summaries)
}

impl Summary {
    fn add(&mut self, group: &EventGroup) {
        self.revisions.insert(group.revision);
        for change in &group.changes {
            match change {
                Change::VSwitch {
                    id,
                    before,
                    after: Some(after),
                } => {
                    let count = new_reservations(before.as_deref(), after);
                    self.reservations += count;
                    self.subnets.extend((count == 0).then_some(*id));
                }
                Change::Claim { id, .. } => {
                    self.claims.insert(*id);
                }
                _ => {}
            }
        }
    }

    /// Rewrites the one remaining event of an import so that it shows this summary, with the
    /// import's last revision.
    pub fn write(&self, event: &mut v1::EventGroup) {
        let (Some(first), Some(last)) = (self.revisions.first(), self.revisions.last()) else {
            return;
        };
        let counts = [
            (self.subnets.len(), "subnet"),
            (self.reservations, "reservation"),
            (self.claims.len(), "claim"),
        ]
        .into_iter()
        .filter_map(|(count, noun)| match count {
            0 => None,
            1 => Some(format!("1 {noun}")),
            _ => Some(format!("{count} {noun}s")),
        });
        event.revision = last.0;
        event.cause = "import".into();
        event.chain.clear();
        event.changes = vec![v1::RowChange {
            kind: "revisions".into(),
            key: format!("{first}-{last}"),
            after: counts.collect::<Vec<_>>().join(", "),
            ..Default::default()
        }];
    }
}

fn new_reservations(before: Option<&VSwitch>, after: &VSwitch) -> usize {
    let is_new = |reservation: &&Reservation| {
        before.and_then(|row| row.reservation_of(reservation.range.first)) != Some(*reservation)
    };
    after.reservations().iter().filter(is_new).count()
}
