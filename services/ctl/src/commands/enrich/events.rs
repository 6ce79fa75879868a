//! Splits a record into its events. A JSON object may pack many into lists, as Azure's and CloudWatch's do, and each has its own time.

use std::ops::Range;

use super::calendar::Calendar;
use super::event_time::{self, Role, role};
use super::fields::{self, Field};
use super::session::Start;
use super::stamp::Period;
use super::{addresses, session, times};

/// Deeper lists belong to the event around them.
const DEPTH_MAX: usize = 8;

/// Bytes of a record that belong to one event. All places count from the record's text.
#[derive(Debug, Clone)]
pub struct Part {
    pub bytes: Range<usize>,
    /// The whole event, with any lists in it.
    pub event: Range<usize>,
    pub period: Option<Period>,
    pub start: Option<Start>,
}

pub struct Splitter<'a> {
    pub text: &'a [u8],
    /// What `--time-field` names.
    pub time_fields: &'a [String],
    pub calendar: &'a mut Calendar,
    pub parts: Vec<Part>,
}

/// The place of a slice of the text.
pub fn place(text: &[u8], slice: &[u8]) -> Range<usize> {
    let start = slice.as_ptr().addr().saturating_sub(text.as_ptr().addr());
    start..start + slice.len()
}

impl Splitter<'_> {
    /// Adds a line of text or a table's row, which is one event. Returns its period.
    pub fn add_line(
        &mut self,
        line: &[u8],
        columns: &[Field],
        logged: Option<Period>,
    ) -> Option<Period> {
        let part = self.part(place(self.text, line), line, columns, logged);
        let period = part.period;
        self.parts.push(part);
        period
    }

    /// Adds an object that is an event, and the events in its lists. Returns its own period.
    pub fn add_event(
        &mut self,
        object: &[u8],
        members: &[Field],
        logged: Option<Period>,
        depth: usize,
    ) -> Option<Period> {
        let lists = lists(members, depth);
        if lists.is_empty() {
            return self.add_line(object, &[], logged);
        }
        let own = Vec::from_iter(
            self.around(object, &lists)
                .into_iter()
                .flat_map(|bytes| &self.text[bytes])
                .copied(),
        );
        let outer = self.part(place(self.text, object), &own, &[], logged);
        self.add_object(object, &lists, &outer, depth);
        outer.period
    }

    /// The part for the whole event at `bytes`. Its session counts unless the user has named the time.
    fn part(
        &mut self,
        bytes: Range<usize>,
        event: &[u8],
        columns: &[Field],
        logged: Option<Period>,
    ) -> Part {
        let span = logged
            .filter(|_| self.time_fields.is_empty())
            .and_then(|logged| session::span(event, columns, logged, self.calendar));
        Part {
            event: bytes.clone(),
            bytes,
            period: span.map(|span| span.period).or(logged),
            start: span.and_then(|span| span.start),
        }
    }

    /// What lies outside the lists belongs to `outer`, and so does an item without a time.
    fn add_object(&mut self, object: &[u8], lists: &[&[u8]], outer: &Part, depth: usize) {
        let inherited = |bytes| Part {
            bytes,
            ..outer.clone()
        };
        let mut own = self.around(object, lists).into_iter();
        self.parts.extend(own.next().map(inherited));
        for list in lists {
            for item in fields::items(list).filter(|item| addresses::has_any(item)) {
                self.add_item(item, outer, depth + 1);
            }
            self.parts.extend(own.next().map(inherited));
        }
    }

    fn add_item(&mut self, item: &[u8], outer: &Part, depth: usize) {
        let members = item
            .starts_with(b"{")
            .then(|| fields::members(item))
            .flatten();
        if let Some(members) = members {
            match self.time_of(item, &members) {
                Some(logged) => drop(self.add_event(item, &members, Some(logged), depth)),
                None => self.add_object(item, &lists(&members, depth), outer, depth),
            }
        } else if self.time_fields.is_empty() && times::find(item).is_some() {
            let logged = event_time::of_text(item, self.calendar);
            self.add_line(item, &[], logged);
        } else {
            self.add_object(item, &[], outer, depth);
        }
    }

    /// Only a usual name makes an item an event. Its other dates, such as a certificate's, say nothing about its addresses.
    fn time_of(&mut self, item: &[u8], members: &[Field]) -> Option<Period> {
        if !self.time_fields.is_empty() {
            let leaves = self
                .time_fields
                .iter()
                .map(|path| Some(path.rsplit_once('.')?.1.to_owned()));
            return event_time::selected(
                members,
                &leaves.collect::<Option<Vec<_>>>()?,
                self.calendar,
            );
        }
        let is_time = |member: &Field| {
            role(member.name).is_some_and(|role| role <= Role::Start)
                && !is_in_list(members, member)
                && times::find(member.value).is_some()
        };
        members
            .iter()
            .any(is_time)
            .then(|| event_time::of_fields(item, members, self.calendar))?
    }

    /// The places of the object's bytes before, between and behind its lists.
    fn around(&self, object: &[u8], lists: &[&[u8]]) -> Vec<Range<usize>> {
        let mut rest = place(self.text, object);
        let mut places = Vec::new();
        for list in lists {
            let list = place(self.text, list);
            places.push(rest.start..list.start);
            rest.start = list.end;
        }
        places.push(rest);
        places
    }
}

/// The object's outermost lists that have an address.
fn lists<'a>(members: &[Field<'a>], depth: usize) -> Vec<&'a [u8]> {
    let is_wanted = |member: &&Field| {
        depth < DEPTH_MAX
            && member.is_list
            && !is_in_list(members, member)
            && addresses::has_any(member.value)
    };
    members
        .iter()
        .filter(is_wanted)
        .map(|member| member.value)
        .collect()
}

fn is_in_list(members: &[Field], member: &Field) -> bool {
    let mut outer = std::iter::successors(member.parent, |parent| members[*parent].parent);
    outer.any(|parent| members[parent].is_list)
}
