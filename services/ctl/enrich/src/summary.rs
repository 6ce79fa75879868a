//! Produces the messages that `berthctl enrich` prints to stderr: a note for each assumption as
//! soon as it is made, and the totals at the end.

use std::collections::BTreeSet;

use berth_proto::v1;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::Serialize;

use super::annotation::Outcome;
use super::calendar::LogWarning;
use super::parser::{Kind, Record};
use berthctl_common::output::Document;
use berthctl_common::output::view::holding::with_local_times;
use berthctl_common::time::{Moment, zone};

#[derive(Default, Serialize)]
pub struct Summary {
    pub lines: u64,
    named: u64,
    uncertain: u64,
    masqueraded: u64,
    without_holder: u64,
    without_address: u64,
    outside_history: u64,
    future: u64,
    unreadable: u64,
    first_unreadable_line: Option<u64>,
    is_peer_given: bool,
    has_noted_missing_time: bool,
    #[serde(skip)]
    has_noted_several_times: bool,
    #[serde(skip)]
    has_noted_assumed_time: bool,
    noted_gaps: BTreeSet<u64>,
    noted_flow_gaps: BTreeSet<[String; 2]>,
}

impl Summary {
    pub fn new(is_peer_given: bool) -> Self {
        Self {
            is_peer_given,
            ..Self::default()
        }
    }

    /// Adds a record to the totals. If this is the first record with a particular problem, returns
    /// a note for the user. The note must be printed at once, because a live log never reaches the
    /// final summary.
    pub fn count(
        &mut self,
        record: &Record,
        outcome: Outcome,
        gap: Option<&v1::HistoryGap>,
    ) -> Option<String> {
        if !matches!(record.kind, Kind::Text | Kind::Json | Kind::Row { .. }) {
            return None;
        }
        self.lines += 1;
        if let Some(time_ms) = record.future_ms {
            self.future += 1;
            return (self.future == 1).then(|| {
                let time = zone::shown(&Moment(time_ms).rfc3339());
                format!("{time} is in the future, so it gets no names; check the log's clock and --time-zone")
            });
        }
        if record.period.is_none() {
            self.unreadable += 1;
            self.first_unreadable_line.get_or_insert(record.line);
            let is_news = !record.mentions.is_empty()
                && !std::mem::replace(&mut self.has_noted_missing_time, true);
            return is_news.then(|| "it has an address but no time that can be read, so it gets no names; check --time-field, or log with times, as `kubectl logs --timestamps` does".to_owned());
        }
        if record.mentions.is_empty() {
            self.without_address += 1;
            return None;
        }
        match outcome {
            Outcome::NoHolder
                if gap.is_some_and(|gap| gap.cause() != v1::HistoryGapCause::Clock) =>
            {
                self.outside_history += 1
            }
            Outcome::NoHolder => self.without_holder += 1,
            Outcome::Certain
            | Outcome::Uncertain
            | Outcome::TimesDisagree
            | Outcome::TimeAssumed
            | Outcome::Masqueraded => self.named += 1,
        }
        self.uncertain += u64::from(matches!(
            outcome,
            Outcome::Uncertain | Outcome::TimesDisagree | Outcome::TimeAssumed
        ));
        self.masqueraded += u64::from(outcome == Outcome::Masqueraded);
        if outcome == Outcome::Masqueraded && self.masqueraded == 1 {
            let advice = if self.is_peer_given {
                "See their calls with `berthctl flows` and that address"
            } else {
                "If the log does not name the called host or port, give that with --peer"
            };
            return Some(format!(
                "it has the address of a node or an egress claim, which pods share, and several of them may have made this call. {advice}"
            ));
        }
        if outcome == Outcome::TimesDisagree
            && !std::mem::replace(&mut self.has_noted_several_times, true)
        {
            return Some(
                "it has several times, at which different pods had the address, so all are named with \"?\". Choose \
                one with --time-field; if a time has no zone, give that with --time-zone"
                    .to_owned(),
            );
        }
        if outcome == Outcome::TimeAssumed
            && !std::mem::replace(&mut self.has_noted_assumed_time, true)
        {
            return Some(
                "its time had to be assumed, and another time could give another holder, so its names have a \"?\""
                    .to_owned(),
            );
        }
        let gap = gap.filter(|gap| self.noted_gaps.insert(gap.from_wall_ms))?;
        if gap.cause() == v1::HistoryGapCause::Clock {
            return Some(with_local_times(&gap.message));
        }
        Some(format!(
            "the history does not cover its time: {}",
            gap.message
        ))
    }

    /// Returns a note about a gap in the recorded flows, unless a gap with the same nodes and cause
    /// has already been reported.
    pub fn flow_gap(&mut self, gap: v1::FlowGap) -> Option<String> {
        let known = self.noted_flow_gaps.len();
        let nodes = gap.nodes.into_iter().chain([String::new()]);
        self.noted_flow_gaps
            .extend(nodes.map(|node| [node, gap.cause.clone()]));
        (self.noted_flow_gaps.len() > known).then(|| {
            format!(
                "flows cannot tell all masqueraded pods apart: {}",
                with_local_times(&gap.message)
            )
        })
    }
}

impl Document for Summary {
    fn text(&self) -> String {
        String::new()
    }

    fn is_printed(&self) -> bool {
        true
    }

    fn left_out(&self) -> Vec<String> {
        if self.lines == 0 {
            return Vec::new();
        }
        let mut counts = format!("named holders in {} of {} lines", self.named, self.lines);
        for (count, what) in [
            (self.uncertain, "of them uncertain or near a hand-over"),
            (
                self.masqueraded,
                "of them with several candidates behind a shared address",
            ),
            (self.without_holder, "with addresses that nobody held"),
            (self.without_address, "without an address"),
            (self.outside_history, "outside the history"),
            (self.future, "in the future"),
            (self.unreadable, "unreadable or without a time"),
        ] {
            if count > 0 {
                counts += &format!("; {count} {what}");
            }
        }
        if let Some(line) = self.first_unreadable_line {
            counts += &format!(" (first at line {line})");
        }
        vec![counts]
    }
}

pub fn explain(doubt: &LogWarning, used: &TimeZone, address_fields: &[String]) -> String {
    match doubt {
        LogWarning::Zone => {
            let now = Timestamp::now();
            let machine = zone::of_machine().filter(|machine| machine.to_offset(now) != used.to_offset(now));
            let contrast = machine.map(|machine| format!(", not this machine's {}", zone::name(&machine)));
            format!("the time has no zone; assuming {}{}. Give the log's zone with --time-zone", zone::name(used), contrast.unwrap_or_default())
        }
        LogWarning::Year(year) => format!("the time has no year; assuming {year}. Give the first line's year with --year"),
        LogWarning::Date(date) => format!("the time has no date; assuming {date}. Give the first line's date with --date"),
        LogWarning::DateOrder => "the date may have its day or its month first; say which with --date-order dmy or mdy".into(),
        LogWarning::Abbreviation(name) => format!("{name} stands for several time zones; give the log's zone with --time-zone"),
        LogWarning::ClockChange => "daylight saving time began or ended then, so the time has two meanings; naming all holders between them. To choose one, give an offset with --time-zone".into(),
        LogWarning::MissingField(index) => format!("it has an address, but no field {:?}; check --address-field", address_fields[*index]),
        LogWarning::SessionKey(key) => format!("assuming that {key:?} tells when its session began; if it does not, name the line's time with --time-field"),
        LogWarning::UnusedStart(key) => format!("{key:?} is not taken as the session's start, because this layout is unknown; if the session began then, name it with --time-field"),
        LogWarning::UnusedDuration(key) => format!("{key:?} does not count, because this layout is unknown; if the session lasted that long, give its unit with --duration-unit"),
        LogWarning::BareNumber => "assuming that a number in it is a Unix time; give the right field with --time-field".into(),
        LogWarning::DistantDate => "assuming that its time of day belongs to its only date. To confirm that, name both with --time-field DATE,TIME".into(),
        LogWarning::InheritedTime => "it has an address but no time; assuming the time of the last line that has one".into(),
        LogWarning::JsonDocument => "this JSON is not one whole object on one line, so it gets no names; split a document first, as with `jq -c .` or `jq -c '.[]'`".into(),
    }
}
