//! Displays history events. Each event lists the changes that one command made to the ledger.

mod kinds;

use berth_proto::v1::{self, HoldingKind, RowKind};
use serde::Serialize;

use super::{holding, moment};
use crate::output::listing::Rows;
use crate::output::{Document, table};
use crate::time::{Moment, zone};

/// The columns of the history. New columns must be added at the end, because scripts read CSV by
/// position.
const HEADER: &[&str] = &[
    "REVISION",
    "TIME",
    "CAUSE",
    "KIND",
    "KEY",
    "BEFORE",
    "AFTER",
    "REASON",
    "CHAIN",
    "LEDGER_TIME_MS",
    "PRINCIPAL",
    "REQUEST_ID",
    "TRACE_ID",
    "ADDRESS",
    "CLUSTER",
    "NAMESPACE",
    "POD",
    "POD_UID",
    "WORKLOAD",
    "NODE",
    "INTERFACE",
    "VSWITCH",
    "CLAIM",
];
/// The number of leading columns of `HEADER` that the default table shows.
const TABLE_COLUMNS: usize = 8;
/// The maximum width of a change on a single line, chosen to fit a common terminal. A longer change
/// is split across several lines.
const LINE_CHARACTERS: usize = 100;
/// The length at which lines are truncated without `--verbose`. A line can be very long, for
/// example if it lists hundreds of reservations.
const BRIEF_CHARACTERS_MAX: usize = 600;
/// The number of spaces between two columns.
const COLUMN_GAP: usize = 2;
/// The note that tells the user that internal bookkeeping events were hidden.
pub const BOOKKEEPING: &str = "internal bookkeeping is hidden, such as request IDs and changes of warm addresses; add --verbose to show it";

/// The result of `berthctl history`. Its JSON has the form `{"events": [...], "older_exist": false,
/// "revision": 12}`.
#[derive(Debug, Default, Serialize)]
pub struct Events {
    /// The server's response, with the events ordered oldest first.
    #[serde(flatten)]
    pub answer: v1::ListHistoryResponse,
    /// The start of the queried period. Set only if the `standing` field below is also set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The pods, claims and reservations that already held an address at the start of the period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standing: Option<Vec<v1::Holding>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hints: Vec<String>,
    /// Notes that tell the user if `standing`, the list of holders at the start of the period, is
    /// incomplete.
    #[serde(skip)]
    pub left_out: Vec<String>,
    /// The kind and key of the single object that the user asked about. If set, a table shows only
    /// the changes to that object.
    #[serde(skip)]
    pub only: Option<(RowKind, String)>,
    /// True if a table should omit the changes that are only internal bookkeeping.
    #[serde(skip)]
    pub is_brief: bool,
    /// The start of the queried period, in milliseconds since 1970.
    #[serde(skip)]
    pub since_wall_ms: u64,
}

// === impl Events ===

impl Events {
    /// Returns the changes of `event` that should be displayed. If `only` or `is_brief` would hide
    /// every change of the event, returns all its changes instead.
    fn shown<'a>(&self, event: &'a v1::EventGroup) -> Vec<&'a v1::RowChange> {
        let has_address = event
            .changes
            .iter()
            .any(|change| change.kind() == RowKind::Address);
        let wanted = |change: &&v1::RowChange| match (&self.only, change.kind()) {
            (Some((kind, key)), _) => change.kind() == *kind && change.key == *key,
            // In brief output, hide the allocation's change if the event also changes an address.
            // The address change already names the pod and the node.
            (None, RowKind::Allocation) => !(self.is_brief && has_address),
            (None, _) => !(self.is_brief && kinds::is_bookkeeping(change)),
        };
        let mut shown: Vec<&v1::RowChange> = event.changes.iter().filter(wanted).collect();
        // An event can be in an address's history because it changes only the address's claim.
        if shown.is_empty() && self.only.is_some() {
            shown.extend(
                event
                    .changes
                    .iter()
                    .filter(|change| change.kind() == RowKind::Claim),
            );
        }
        if shown.is_empty() {
            return event.changes.iter().collect();
        }
        shown
    }

    /// Splits the events into two slices. The first has the synthetic events that show who held an
    /// address at the start of the period. The second has the real events.
    fn split(&self) -> (&[v1::EventGroup], &[v1::EventGroup]) {
        let groups = &self.answer.groups;
        groups.split_at(groups.partition_point(kinds::is_initial_holder))
    }

    /// Returns true if there is nothing to show: no event occurred in the period, and nobody held
    /// an address at its start.
    pub fn is_empty(&self) -> bool {
        self.answer.groups.is_empty() && self.standing.as_ref().is_none_or(Vec::is_empty)
    }

    /// Returns true if any event or change is hidden as internal bookkeeping.
    pub fn hides_bookkeeping(&self) -> bool {
        let is_cut = |event: &v1::EventGroup| self.shown(event).len() < event.changes.len();
        self.answer.hidden_events > 0 || self.is_brief && self.answer.groups.iter().any(is_cut)
    }
}

impl Document for Events {
    fn listed(&self) -> Option<Rows> {
        let lines = |event: &v1::EventGroup| {
            let revision = event.revision.to_string();
            let time = moment(event.wall_time_ms);
            let line = |row: &v1::RowChange| {
                [
                    &revision,
                    &time,
                    &event.cause,
                    &row.kind,
                    &row.key,
                    &row.before,
                    &row.after,
                    &event.reason,
                    &event.chain,
                    &event.ledger_time_ms.to_string(),
                    &event.principal,
                    &event.request_id,
                    &event.trace_id,
                    &row.address,
                    &row.cluster,
                    &row.namespace,
                    &row.pod,
                    &row.pod_uid,
                    &row.workload,
                    &row.node,
                    &row.interface,
                    &row.vswitch,
                    &row.claim,
                ]
                .map(String::clone)
                .into()
            };
            self.shown(event).into_iter().map(line).collect()
        };
        Some(Rows {
            key: "events",
            header: HEADER,
            items: self.answer.groups.iter().map(lines).collect(),
        })
    }

    fn table_columns(&self) -> Option<usize> {
        Some(TABLE_COLUMNS)
    }

    fn reword(&self, cells: &mut [String]) {
        if let [_, _, _, kind, key, ..] = cells {
            *key = kinds::shown_key(kind, key);
        }
    }

    fn hints(&self) -> &[String] {
        &self.hints
    }

    fn text(&self) -> String {
        let answer = &self.answer;
        if answer.groups.is_empty() {
            return format!("no matching events up to revision {}", answer.revision);
        }
        let header = ["REVISION", "TIME", "WHAT"].map(str::to_owned);
        let firsts = answer.groups.iter().map(first_line);
        let widths = widths(std::iter::once(header.clone()).chain(firsts));
        let mut lines = vec![aligned(&header, widths)];
        let (standing, events) = self.split();
        lines.extend(
            standing
                .first()
                .map(|first| aligned(&first_line(first), widths)),
        );
        let indent = " ".repeat(widths[0] + COLUMN_GAP);
        for initial in standing {
            let line = |row: &v1::RowChange| {
                let v1::RowChange {
                    kind, key, after, ..
                } = row;
                format!("{indent}{kind} {key}: {after}, {}", initial.reason)
            };
            lines.extend(initial.changes.iter().map(line));
        }
        for event in events {
            lines.push(aligned(&first_line(event), widths));
            if import_counts(event).is_some() {
                continue;
            }
            let changes = self
                .shown(event)
                .into_iter()
                .flat_map(|change| change_lines(change, widths[0] + COLUMN_GAP));
            lines.extend(changes.map(|line| if self.is_brief { clipped(line) } else { line }));
        }
        lines.join("\n")
    }

    fn left_out(&self) -> Vec<String> {
        let answer = &self.answer;
        let older = answer.more.then(|| {
            let count = self.split().1.len();
            format!("only the newest {count} events are shown; add --all to include older ones, or choose a period with --since and --until")
        });
        let is_dropped = !answer.more && answer.kept_since_wall_ms > self.since_wall_ms;
        let dropped = is_dropped.then(|| {
            let since = moment(answer.kept_since_wall_ms);
            format!("events before {since} are no longer kept; berthd's --history-days and --history-mib set the retention")
        });
        let hidden = self.hides_bookkeeping().then(|| BOOKKEEPING.to_owned());
        let own = [older, dropped, hidden].into_iter().flatten();
        let lost = answer.gaps.iter().map(|gap| gap.message.clone());
        own.chain(lost).chain(self.left_out.clone()).collect()
    }
}

/// A batch of new events for `berthctl history --follow`. It prints one line per change, so that
/// the output works with `grep`.
#[derive(Debug, Serialize)]
pub struct Followed(pub Events);

impl Document for Followed {
    fn text(&self) -> String {
        let rows = self
            .listed()
            .unwrap_or_default()
            .items
            .into_iter()
            .flatten();
        table::columns(
            &HEADER[..TABLE_COLUMNS],
            rows.map(|mut cells| {
                cells.truncate(TABLE_COLUMNS);
                self.reword(&mut cells);
                cells
            }),
        )
    }

    fn table_columns(&self) -> Option<usize> {
        self.0.table_columns()
    }

    fn listed(&self) -> Option<Rows> {
        self.0.listed()
    }

    fn reword(&self, cells: &mut [String]) {
        self.0.reword(cells);
    }

    fn is_one_of_many(&self) -> bool {
        true
    }
}

/// Creates a synthetic event for a pod, claim or reservation that already held an address at the
/// `start` of the period. This lets us list that holder among the real events.
///
/// The event cannot be mistaken for a real one, because no real event has its revision (0), its
/// cause or its kind of change.
pub fn initial_holder_event(record: &v1::Holding, start: Moment) -> v1::EventGroup {
    let holder = holding::short_holder(record);
    let after = match record.kind() {
        HoldingKind::Pod => format!("bound {holder} on {}", record.node),
        HoldingKind::Reservation => format!("reserved for {holder}"),
        _ => format!("held for {} {holder}", record.kind),
    };
    let row = v1::RowChange {
        kind: "holding".into(),
        key: record.address.clone(),
        after,
        address: record.address.clone(),
        cluster: record.cluster.clone(),
        namespace: record.namespace.clone(),
        pod: record.pod.clone(),
        pod_uid: record.pod_uid.clone(),
        workload: record.workload.clone(),
        node: record.node.clone(),
        interface: record.interface.clone(),
        vswitch: record.vswitch.clone(),
        claim: record.claim.clone(),
        ..Default::default()
    };
    v1::EventGroup {
        wall_time_ms: start.0,
        cause: kinds::INITIAL_HOLDER_CAUSE.into(),
        reason: format!("since {}", holding::beginning(record)),
        changes: vec![row],
        ..Default::default()
    }
}

/// If `event` is the summary of an import, returns its counts, such as "3 subnets, 40
/// reservations".
fn import_counts(event: &v1::EventGroup) -> Option<&str> {
    let summary = event.changes.first().filter(|_| kinds::is_import(event))?;
    Some(&summary.after)
}

fn clipped(line: String) -> String {
    match line.char_indices().nth(BRIEF_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}… (--verbose shows more)", &line[..end]),
        None => line,
    }
}

/// Returns the cells of an event's first line: its revision, its time, and what was done by whom
/// and why.
fn first_line(event: &v1::EventGroup) -> [String; 3] {
    if kinds::is_initial_holder(event) {
        let what = "already there at the start of the period";
        return ["-".into(), moment(event.wall_time_ms), what.into()];
    }
    let why = match event.reason.as_str() {
        "" => String::new(),
        reason => format!(": {reason}"),
    };
    let counts_suffix =
        import_counts(event).map_or(String::new(), |counts| format!(" of {counts}"));
    let what = format!("{}{counts_suffix} by {}{why}", event.cause, event.principal);
    let time = zone::shown(&Moment(event.wall_time_ms).rfc3339());
    [event.revision.to_string(), time, what]
}

/// Formats one change as the changed object with its old and new values. Uses a single line if it
/// fits.
fn change_lines(change: &v1::RowChange, indent: usize) -> Vec<String> {
    let key = kinds::shown_key(&change.kind, &change.key);
    let row = format!("{:indent$}{} {}:", "", change.kind, shortened(&key));
    let became = match (change.before.as_str(), change.after.as_str()) {
        ("", "") => return vec![row],
        ("", after) => vec![format!("now {after}")],
        (before, "") => vec![format!("removed, was {before}")],
        (before, after) => vec![before.to_owned(), format!("→ {after}")],
    };
    let together = format!("{row} {}", became.join(" "));
    if together.chars().count() <= LINE_CHARACTERS {
        return vec![together];
    }
    let below = became.iter().map(|part| format!("{:indent$}  {part}", ""));
    std::iter::once(row).chain(below).collect()
}

/// Returns the widths of the first two columns.
fn widths(rows: impl Iterator<Item = [String; 3]>) -> [usize; 2] {
    rows.fold([0, 0], |[revision, time], row| {
        [revision.max(row[0].len()), time.max(row[1].len())]
    })
}

fn aligned(row: &[String; 3], [revision, time]: [usize; 2]) -> String {
    let [first, second, rest] = row;
    format!("{first:revision$}  {second:time$}  {rest}")
}

/// Abbreviates the container IDs in `key` from 64 hex digits to 12. That leaves room for the rest
/// of the line, and is enough to compare IDs.
fn shortened(key: &str) -> String {
    /// The number of digits of a container ID to display.
    const SHOWN: usize = 12;
    let is_id =
        |part: &str| part.len() > 2 * SHOWN && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    // Keep both the start and the end of the ID, because sequentially generated IDs differ only at
    // the end.
    let short = |part: &str| format!("{}…{}", &part[..SHOWN / 2], &part[part.len() - SHOWN / 2..]);
    let parts = key.split('/').map(|part| {
        if is_id(part) {
            short(part)
        } else {
            part.to_owned()
        }
    });
    parts.collect::<Vec<_>>().join("/")
}
