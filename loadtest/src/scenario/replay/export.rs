//! Parses all output formats of `berthctl history` as a stream, and keeps only the rows that a
//! replay needs.

use std::io::{BufRead, BufReader, Cursor, Read};

use berth_proto::v1::HoldingKind;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::limits::check_rows;
use crate::text_file::ShortLines;

/// The first columns of the CSV format and of the wide table format.
const COLUMNS: [&str; 7] = [
    "REVISION", "TIME", "CAUSE", "KIND", "KEY", "BEFORE", "AFTER",
];

/// The number of bytes to read from the start of the file in order to detect its format.
const HEAD_BYTES: u64 = 64 << 10;

/// The revision given to rows that are not real changes. These rows list the pods that already had
/// an address when the exported period began.
pub(super) const STANDING: u64 = 0;

/// The kind of thing that a row describes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RowKind {
    Address,
    /// A pod that already had its address when the exported period began.
    Holding,
    Node,
    VSwitch,
    #[default]
    Other,
}

impl RowKind {
    fn parse(text: &str) -> Self {
        match text {
            "address" => Self::Address,
            "holding" => Self::Holding,
            "node" => Self::Node,
            "vswitch" => Self::VSwitch,
            _ => Self::Other,
        }
    }
}

/// One change to the ledger, as read from an exported history.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Row {
    pub(super) revision: u64,
    pub(super) time_ms: u64,
    pub(super) kind: RowKind,
    pub(super) key: String,
    pub(super) before: String,
    pub(super) after: String,
}

#[derive(Deserialize)]
struct Document {
    #[serde(deserialize_with = "rows_of_events")]
    events: Vec<Row>,
    since: Option<String>,
    standing: Option<Vec<Holding>>,
}

#[derive(Deserialize)]
struct Holding {
    address: String,
    kind: String,
    namespace: Option<String>,
    pod: Option<String>,
    node: Option<String>,
}

#[derive(Deserialize)]
#[serde(try_from = "Event")]
struct Rows(Vec<Row>);

#[derive(Deserialize)]
struct Event {
    revision: u64,
    time: String,
    changes: Vec<Change>,
}

#[derive(Deserialize)]
struct Change {
    kind: String,
    key: Option<String>,
    before: Option<String>,
    after: Option<String>,
}

/// Reads the rows of an exported history, detecting the format from its first line.
pub(super) fn read(input: impl BufRead) -> Result<Vec<Row>, String> {
    let mut input = ShortLines {
        input,
        run_bytes: 0,
    };
    let mut head = Vec::new();
    input
        .by_ref()
        .take(HEAD_BYTES)
        .read_to_end(&mut head)
        .map_err(text)?;
    let lines = String::from_utf8_lossy(&head).into_owned();
    let first = lines
        .trim_start()
        .lines()
        .next()
        .ok_or("the file is empty")?
        .trim();
    let input = BufReader::new(Cursor::new(head).chain(input));
    let after_word =
        first.trim_start_matches(|letter: char| letter.is_alphanumeric() || "\"_".contains(letter));
    match after_word.trim_start().bytes().next() {
        _ if after_word.starts_with('\t') => csv(input, b'\t'),
        Some(b'{') => json(input),
        Some(b':' | b'-' | b'#') => yaml(input),
        Some(delimiter @ (b',' | b';')) => csv(input, delimiter),
        None if first.parse::<u64>().is_ok() => {
            Err("the output of `-o name` has only revisions, and no pods".to_owned())
        }
        _ => table(input),
    }
}

/// Reads a JSON export. It may contain several documents, because `--follow` writes them one after
/// another.
fn json(input: impl BufRead) -> Result<Vec<Row>, String> {
    let mut rows = Vec::new();
    for document in serde_json::Deserializer::from_reader(input).into_iter::<Document>() {
        let document = document
            .map_err(|error| format!("this is not a complete history, or too large: {error}"))?;
        check_rows(rows.len() + document.events.len())?;
        rows.extend(document.events);
        let since_ms = document.since.as_deref().map_or(Ok(0), time_ms)?;
        rows.extend(
            document
                .standing
                .iter()
                .flatten()
                .filter_map(|holding| holding.row(since_ms)),
        );
    }
    Ok(rows)
}

/// Deserializes a list of events into only the rows that a replay needs. It fails as soon as there
/// are too many rows.
fn rows_of_events<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Row>, D::Error> {
    struct Events;
    impl<'de> Visitor<'de> for Events {
        type Value = Vec<Row>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a list of events")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut events: A) -> Result<Vec<Row>, A::Error> {
            let mut rows = Vec::new();
            while let Some(Rows(more)) = events.next_element()? {
                rows.extend(more);
                check_rows(rows.len()).map_err(A::Error::custom)?;
            }
            Ok(rows)
        }
    }
    input.deserialize_seq(Events)
}

/// Reads a YAML export. It parses one list item at a time, because the YAML parser limits the size
/// of a document.
fn yaml(input: impl BufRead) -> Result<Vec<Row>, String> {
    let mut rows = Vec::new();
    let mut list = String::new();
    let mut item = String::new();
    let mut item_indent = 0;
    let mut since_ms = 0;
    for (at, line) in input.lines().enumerate() {
        let line = line.map_err(text)?;
        check_rows(rows.len())?;
        let content = line.trim_start();
        let indent = line.len() - content.len();
        if content.is_empty() || content.starts_with('#') {
            continue;
        }
        if indent <= item_indent {
            let parsed = yaml_item(&list, &std::mem::take(&mut item), since_ms);
            rows.extend(
                parsed.map_err(|error| format!("in the item that ends at line {at}: {error}"))?,
            );
        }
        if indent == 0 && !content.starts_with("- ") {
            content.trim_end().clone_into(&mut list);
            if let Some(value) = content.strip_prefix("since:") {
                let since: Option<String> = serde_saphyr::from_str(value).map_err(text)?;
                since_ms = since.as_deref().map_or(Ok(0), time_ms)?;
            }
            continue;
        }
        if item.is_empty() {
            item_indent = indent;
        }
        item.extend([line.as_str(), "\n"]);
    }
    if list == "events:" {
        return Err("this is not a complete history: it ends within its events".to_owned());
    }
    rows.extend(yaml_item(&list, &item, since_ms)?);
    Ok(rows)
}

fn yaml_item(list: &str, item: &str, since_ms: u64) -> Result<Vec<Row>, String> {
    Ok(match list {
        _ if item.is_empty() => Vec::new(),
        "events:" => {
            let events: Vec<Rows> = serde_saphyr::from_str(item).map_err(text)?;
            events.into_iter().flat_map(|event| event.0).collect()
        }
        "standing:" => {
            let holdings: Vec<Holding> = serde_saphyr::from_str(item).map_err(text)?;
            holdings
                .iter()
                .filter_map(|holding| holding.row(since_ms))
                .collect()
        }
        _ => Vec::new(),
    })
}

fn csv(input: impl BufRead, delimiter: u8) -> Result<Vec<Row>, String> {
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true)
        .trim(csv::Trim::All)
        .from_reader(input);
    let mut rows = Vec::new();
    let mut places = [0, 1, 2, 3, 4, 5, 6];
    for record in reader.records() {
        let record = record.map_err(text)?;
        check_rows(rows.len())?;
        let line = record.position().map_or(0, csv::Position::line);
        let column = |name: &str| {
            record
                .iter()
                .position(|cell| cell.eq_ignore_ascii_case(name))
        };
        if column("REVISION").and(column("KIND")).is_some() {
            for (place, name) in places.iter_mut().zip(COLUMNS) {
                *place = column(name).ok_or(format!("line {line} has no column {name}"))?;
            }
        } else if record.iter().any(|cell| !cell.is_empty()) {
            let cells: Vec<&str> = places.iter().filter_map(|at| record.get(*at)).collect();
            let row = Row::from_cells(&cells).map_err(|reason| format!("line {line}: {reason}"))?;
            rows.extend(row.if_needed());
        }
    }
    Ok(rows)
}

/// Reads an export in either table format. The wide table has one line per change. The default
/// table has one line per event, with its changes indented below.
fn table(input: impl BufRead) -> Result<Vec<Row>, String> {
    let mut rows = Vec::new();
    let mut event = Row::default();
    let mut change = String::new();
    let mut change_indent = 0;
    for (at, line) in input.lines().enumerate() {
        let line = line.map_err(text)?;
        check_rows(rows.len())?;
        let indent = line.len() - line.trim_start().len();
        if !change.is_empty() && indent > change_indent {
            change.extend([" ", line.trim()]);
            continue;
        }
        rows.extend(event.with_change(&std::mem::take(&mut change)));
        let located = |reason| format!("line {}: {reason}", at + 1);
        let cells: Vec<&str> = line
            .split("  ")
            .map(str::trim)
            .filter(|cell| !cell.is_empty())
            .collect();
        match cells[..] {
            [] | ["REVISION", ..] => {}
            _ if line.starts_with("berthctl: ") || line.starts_with("no matching events") => {}
            _ if indent > 0 => (change, change_indent) = (line.trim().to_owned(), indent),
            [revision, time, what, ..]
                if what.contains(" by") || what.starts_with("already there") =>
            {
                event = Row::at(revision, time).map_err(located)?
            }
            _ => rows.extend(Row::from_cells(&cells).map_err(located)?.if_needed()),
        }
    }
    rows.extend(event.with_change(&change));
    Ok(rows)
}

fn time_ms(time: &str) -> Result<u64, String> {
    let parsed = time.parse::<jiff::Timestamp>().ok();
    let ms = parsed.and_then(|time| u64::try_from(time.as_millisecond()).ok());
    ms.ok_or_else(|| format!("{time:?} is not a time such as 2026-03-01T14:02:11.250Z"))
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

// === impl Row ===

impl Row {
    fn at(revision: &str, time: &str) -> Result<Self, String> {
        Ok(Self {
            revision: match revision {
                "-" => STANDING,
                _ => revision
                    .parse()
                    .map_err(|_| format!("{revision:?} is not a revision"))?,
            },
            time_ms: time_ms(time)?,
            ..Self::default()
        })
    }

    fn from_cells(cells: &[&str]) -> Result<Self, String> {
        let [revision, time, _, kind, key, before, after, ..] = *cells else {
            return Err(format!("expected the columns {}", COLUMNS.join(", ")));
        };
        Ok(Self::at(revision, time)?.with([kind, key, before, after]))
    }

    /// Parses an indented change of this event, such as "address 10.0.3.7: free → bound shop/web-0
    /// on worker-1". Returns `None` if a replay does not need it.
    fn with_change(&self, change: &str) -> Option<Self> {
        let (row, became) = change.split_once(": ")?;
        let (kind, key) = row.rsplit_once(' ')?;
        if RowKind::parse(kind) == RowKind::Holding {
            return self
                .with([kind, key, "", became.split(", ").next()?])
                .if_needed();
        }
        let (before, after) = became
            .split_once(" → ")
            .or_else(|| Some(("", became.strip_prefix("now ")?)))
            .or_else(|| Some((became.strip_prefix("removed, was ")?, "")))?;
        self.with([kind, key, before, after]).if_needed()
    }

    fn with(&self, cells: [&str; 4]) -> Self {
        let [kind, key, before, after] = cells.map(|cell| {
            if cell == "-" {
                String::new()
            } else {
                cell.trim().to_lowercase()
            }
        });
        Self {
            kind: RowKind::parse(&kind),
            key,
            before,
            after,
            ..*self
        }
    }

    fn if_needed(self) -> Option<Self> {
        let is_needed = match self.kind {
            RowKind::Address | RowKind::Holding => {
                self.before.starts_with("bound ") || self.after.starts_with("bound ")
            }
            RowKind::Node | RowKind::VSwitch => true,
            RowKind::Other => self.revision == 1,
        };
        is_needed.then_some(self)
    }
}

impl Holding {
    /// Converts an entry of a JSON or YAML export's list of already running pods into a row. The
    /// result matches the row that the table and CSV formats have for such a pod. Returns `None` if
    /// the entry is not about a pod.
    fn row(&self, since_ms: u64) -> Option<Row> {
        let [namespace, pod, node] = [&self.namespace, &self.pod, &self.node]
            .map(|name| name.as_deref().unwrap_or_default());
        let start = Row {
            revision: STANDING,
            time_ms: since_ms,
            ..Row::default()
        };
        let state = format!("bound {namespace}/{pod} on {node}");
        (HoldingKind::from(self.kind.as_str()) == HoldingKind::Pod)
            .then(|| start.with(["holding", &self.address, "", &state]))
    }
}

impl TryFrom<Event> for Rows {
    type Error = String;

    fn try_from(event: Event) -> Result<Self, String> {
        let row = Row {
            revision: event.revision,
            time_ms: time_ms(&event.time)?,
            ..Row::default()
        };
        let rows = event.changes.iter().filter_map(|change| {
            let [key, before, after] = [&change.key, &change.before, &change.after]
                .map(|cell| cell.as_deref().unwrap_or_default());
            row.with([&change.kind, key, before, after]).if_needed()
        });
        Ok(Self(rows.collect()))
    }
}
