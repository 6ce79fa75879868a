//! Writes a log record, and inserts the names of the pods or other objects that held its addresses.
//! The names are added in the record's own format: text, table or JSON.

use std::io::{self, Write};

use super::cache::{Candidate, HolderCache};
use super::callers::Callers;
use super::holder::DETAIL_NAMES;
use super::parser::{Kind, Mention, Record};
use super::stamp::Period;
use super::table::Dialect;
use berthctl_common::time::Moment;

struct Named<'a> {
    mention: &'a Mention,
    candidates: Vec<Candidate<'a>>,
    /// The number of further pods that may have made the connection from a node's address. They are
    /// only counted, because listing them would make the line too long.
    unlisted: usize,
    /// True if the log event has several timestamps, and the address belonged to different pods or
    /// nodes at those times.
    times_disagree: bool,
    /// True if a candidate would be certain, had the record's date or time zone not been assumed.
    depends_on_assumption: bool,
}

/// Describes the result of annotating a log record: whether any names were added, and how certain
/// they are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    NoHolder,
    Certain,
    Uncertain,
    /// The record has several timestamps, and an address belonged to different pods or nodes at
    /// those times.
    TimesDisagree,
    /// The record's date or time zone was assumed, and another choice may give another holder.
    TimeAssumed,
    /// The record has a node's address, and several of the node's masqueraded pods may have made
    /// the connection.
    Masqueraded,
}

pub struct Writer<'a, W> {
    pub output: W,
    /// The fields named with `--address-field`. A table gets one new column for each of them, or a
    /// single column for all addresses if the list is empty.
    pub address_fields: &'a [String],
    pub cache: &'a HolderCache,
    pub callers: &'a Callers,
}

impl<W: Write> Writer<'_, W> {
    /// Writes `record` to the output with the holders' names inserted. `bytes` must start with the
    /// record's original bytes.
    pub fn write(&mut self, bytes: &[u8], record: &Record) -> io::Result<Outcome> {
        let Self { cache, callers, .. } = *self;
        let look_up = |(place, mention): (usize, _)| {
            let &Mention {
                address, period, ..
            } = mention;
            let mut candidates = cache.candidates(address, period?);
            let times_disagree = cache.add_other_candidates(mention, &mut candidates);
            let unlisted = callers.resolve(record, place, &mut candidates);
            let depends_on_assumption = mention
                .plausible
                .is_some_and(|plausible| mark_uncertain(&mut candidates, plausible));
            (!candidates.is_empty()).then_some(Named {
                mention,
                candidates,
                unlisted,
                times_disagree,
                depends_on_assumption,
            })
        };
        let named: Vec<Named> = record
            .mentions
            .iter()
            .enumerate()
            .filter_map(look_up)
            .collect();
        self.output.write_all(&bytes[..record.insert_at])?;
        match record.kind {
            Kind::Header(dialect) => self.header(dialect)?,
            Kind::Types(dialect) => {
                for _ in 0..self.address_fields.len().max(1) {
                    self.cell(dialect, "string")?;
                }
            }
            Kind::Row {
                dialect,
                missing_cells,
            } if missing_cells == 0 || !named.is_empty() => {
                for _ in 0..missing_cells {
                    self.cell(dialect, "")?;
                }
                self.row(dialect, &named)?;
            }
            Kind::Json if !named.is_empty() => self.member(record, &named)?,
            Kind::Text if !named.is_empty() => {
                write!(self.output, " [berth {}]", pairs(&named, " "))?
            }
            _ => {}
        }
        self.output
            .write_all(&bytes[record.insert_at..record.length])?;
        let is_certain = |entry: &Named| {
            matches!(
                entry.candidates[..],
                [Candidate {
                    is_certain: true,
                    ..
                }]
            )
        };
        Ok(if named.is_empty() {
            Outcome::NoHolder
        } else if named.iter().all(is_certain) {
            Outcome::Certain
        } else if named.iter().any(|entry| entry.depends_on_assumption) {
            Outcome::TimeAssumed
        } else if named
            .iter()
            .flat_map(|entry| &entry.candidates)
            .any(|candidate| candidate.is_masqueraded && !candidate.is_certain)
        {
            Outcome::Masqueraded
        } else if named.iter().any(|entry| entry.times_disagree) {
            Outcome::TimesDisagree
        } else {
            Outcome::Uncertain
        })
    }

    fn header(&mut self, dialect: Dialect) -> io::Result<()> {
        if self.address_fields.is_empty() {
            return self.cell(dialect, "berth");
        }
        for field in self.address_fields {
            self.cell(dialect, &format!("berth_{field}"))?;
        }
        Ok(())
    }

    fn row(&mut self, dialect: Dialect, named: &[Named]) -> io::Result<()> {
        let separator = if dialect.is_csv { " " } else { "," };
        if self.address_fields.is_empty() {
            return self.cell(dialect, &pairs(named, separator));
        }
        for field in 0..self.address_fields.len() {
            let names: Vec<String> = named
                .iter()
                .filter(|entry| entry.mention.field == field)
                .map(names)
                .collect();
            self.cell(dialect, &names.join(separator))?;
        }
        Ok(())
    }

    fn cell(&mut self, dialect: Dialect, text: &str) -> io::Result<()> {
        self.output.write_all(&[dialect.delimiter])?;
        if text.as_bytes().contains(&dialect.delimiter) {
            write!(self.output, "\"{text}\"")
        } else if text.is_empty() && !dialect.is_csv {
            self.output.write_all(b"-")
        } else {
            self.output.write_all(text.as_bytes())
        }
    }

    /// Writes the `"berth"` member that is added to a JSON record. Its value is a list rather than
    /// a map, because using addresses as keys would make a search index create a field for each
    /// address.
    fn member(&mut self, record: &Record, named: &[Named]) -> io::Result<()> {
        let mut before = ",\"berth\":[";
        for entry in named {
            for candidate in &entry.candidates {
                write!(self.output, "{before}")?;
                self.candidate(entry, candidate)?;
                // One JSON record can contain several events, each with its own time. If this
                // address belongs to such an event, add the event's time range, because the same
                // address may also appear in other events.
                if let Some(period) = entry
                    .mention
                    .period
                    .filter(|_| entry.mention.period != record.period)
                {
                    let [from, until] =
                        [period.from_ms, period.until_ms].map(|ms| Moment(ms).rfc3339());
                    write!(self.output, r#","from":"{from}","until":"{until}""#)?;
                }
                before = "},";
            }
        }
        self.output.write_all(b"}]")
    }

    /// Writes the JSON object for one candidate, but leaves out the closing brace so that the
    /// caller can add more fields.
    fn candidate(&mut self, named: &Named, candidate: &Candidate) -> io::Result<()> {
        write!(
            self.output,
            r#"{{"address":"{}","name":"{}","certain":{},"candidates":{}"#,
            named.mention.address,
            candidate.holder.name(),
            candidate.is_certain,
            named.candidates.len() + named.unlisted
        )?;
        for (key, is_set) in [
            ("masqueraded", candidate.is_masqueraded),
            ("called", candidate.has_called),
        ] {
            if is_set {
                write!(self.output, ",\"{key}\":true")?;
            }
        }
        let field = self.address_fields.get(named.mention.field);
        let field = field.map(|field| ("field", field.as_str()));
        for (key, value) in DETAIL_NAMES
            .into_iter()
            .zip(candidate.holder.details())
            .chain(field)
        {
            if !value.is_empty() {
                write!(self.output, ",\"{key}\":")?;
                serde_json::to_writer(&mut self.output, value)?;
            }
        }
        Ok(())
    }
}

/// Marks each candidate as uncertain that did not hold the address at all `plausible` times. A
/// candidate that was found through a recorded connection is always marked, because the connection
/// matches only the assumed time. Returns true if any candidate was certain before.
fn mark_uncertain(candidates: &mut [Candidate], plausible: Period) -> bool {
    let mut has_changed = false;
    for candidate in candidates {
        let is_from_flows = candidate.is_masqueraded || candidate.has_called;
        if is_from_flows || !candidate.holder.likely.contains(plausible) {
            has_changed |= std::mem::take(&mut candidate.is_certain);
        }
    }
    has_changed
}

fn pairs(named: &[Named], separator: &str) -> String {
    let pair = |entry: &Named| format!("{}={}", entry.mention.address, names(entry));
    Vec::from_iter(named.iter().map(pair)).join(separator)
}

fn names(named: &Named) -> String {
    let name = |candidate: &Candidate| {
        candidate.holder.name() + if candidate.is_certain { "" } else { "?" }
    };
    let unlisted = (named.unlisted > 0).then(|| format!("+{}", named.unlisted));
    Vec::from_iter(named.candidates.iter().map(name).chain(unlisted)).join("|")
}
