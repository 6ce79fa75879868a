//! Searches the history for words. There is no index for this, so each page scans for a limited
//! time and reports the revision at which it stopped.

use super::reader::{Page, Query, Reader, blocking};
use super::vswitch_log::reserved_only_in;
use crate::failure::Failure;
use berth_domain::event::EventGroup;
use berth_domain::id::Revision;
use berth_domain::row::{Change, Reservation};
use berth_store::history::Record;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// How long a search may scan the history before it returns a page with what it has found so far.
const PAGE_TIME: Duration = Duration::from_millis(300);

/// The words of a search. A match must contain all of them, in any position and in any letter case.
#[derive(Clone, Debug, Default)]
pub struct Words(Vec<String>);

impl Words {
    /// Splits a search text into words, or returns `None` if it has none. Slashes and equals signs
    /// also separate words, because the parts of `namespace/name` or `key=value` are stored
    /// separately.
    pub fn parse(text: &str) -> Option<Self> {
        let words: Vec<_> = text
            .split(|c: char| c.is_whitespace() || ['/', '='].contains(&c))
            .filter(|word| !word.is_empty())
            .map(str::to_lowercase)
            .collect();
        (!words.is_empty()).then_some(Self(words))
    }

    /// Adds the words of `text` to the search.
    pub fn and(mut self, text: &str) -> Self {
        self.0.extend(Self::parse(text).unwrap_or_default().0);
        self
    }

    /// Returns true if every search word occurs in at least one of the texts.
    pub fn are_in(&self, texts: &[&str]) -> bool {
        let has = |text: &str, word: &str| {
            if word.is_ascii() {
                contains(text.as_bytes(), word)
            } else {
                text.to_lowercase().contains(word)
            }
        };
        self.0
            .iter()
            .all(|word| texts.iter().any(|text| has(text, word)))
    }

    /// Returns the record's event group if it contains all search words. Strings are stored
    /// verbatim, so most records can be rejected by searching their raw bytes, without decoding
    /// them.
    fn matching(&self, record: &Record) -> Result<Option<EventGroup>, Failure> {
        if self
            .0
            .iter()
            .any(|word| word.is_ascii() && !contains(&record.body, word))
        {
            return Ok(None);
        }
        let group = Reader::decode_group_body(record.revision, &record.body)?;
        if self.0.is_empty() {
            return Ok(Some(group));
        }
        let names: Vec<String> = group.changes.iter().filter_map(names).collect();
        let texts = [
            group.cause.as_str(),
            group.reason.as_str(),
            group.principal.as_str(),
            &names.join(" "),
        ];
        Ok(self.are_in(&texts).then_some(group))
    }
}

fn contains(text: &[u8], word: &str) -> bool {
    text.windows(word.len())
        .any(|part| part.eq_ignore_ascii_case(word.as_bytes()))
}

fn names(change: &Change) -> Option<String> {
    fn either<'a, T>(before: &'a Option<T>, after: &'a Option<T>) -> Option<&'a T> {
        after.as_ref().or(before.as_ref())
    }
    Some(match change {
        Change::Allocation { before, after, .. } => {
            let row = either(before, after)?;
            let eni = row.eni.as_ref().map_or("", |eni| eni.as_str());
            format!("{} {} {eni}", row.pod.namespace, row.pod.name)
        }
        Change::Eni { before, after, .. } => {
            let row = either(before, after)?;
            format!("{} {}", row.id.as_ref()?, row.mac.as_ref()?)
        }
        Change::Claim { before, after, .. } => either(before, after)?.name.to_string(),
        Change::PortBlocks(change) => change.name.to_string(),
        Change::Node { before, after, .. } => either(before, after)?.name.to_string(),
        Change::VSwitch { before, after, .. } => {
            let removed = reserved_only_in(before.as_deref(), after.as_deref());
            let added = reserved_only_in(after.as_deref(), before.as_deref());
            let words: String = removed
                .iter()
                .chain(&added)
                .map(|reservation| format!(" {} {}", reservation.owner, reservation.comment))
                .collect();
            format!("{}{words}", either(before, after)?.name)
        }
        _ => return None,
    })
}

/// Returns the reservation that covered `address` before and after an event group, or `None` if the
/// group did not change it.
pub fn reservation_change(
    group: &EventGroup,
    address: IpAddr,
) -> Option<[Option<&Reservation>; 2]> {
    group.changes.iter().find_map(|change| {
        let Change::VSwitch { before, after, .. } = change else {
            return None;
        };
        let sides = [before, after].map(|row| row.as_ref()?.reservation_of(address));
        (sides[0] != sides[1]).then_some(sides)
    })
}

impl Reader {
    /// Lists events like [`Reader::list`], but only those that contain all `words` and pass
    /// `is_wanted`. Also returns the last revision that was scanned. The next page starts after
    /// that revision.
    pub async fn search(
        &self,
        mut query: Query,
        words: Words,
        mut is_wanted: impl FnMut(&EventGroup) -> bool + Send + 'static,
        at_least: Revision,
    ) -> Result<(Page, Revision), Failure> {
        let revision = self.wait_until_complete(at_least, Revision(0)).await?;
        let reader = self.clone();
        let limit = query.limit;
        blocking(move || {
            let begun = Instant::now();
            let mut page = Page {
                groups: Vec::new(),
                more: true,
                revision,
            };
            let revisions = query.revisions(&reader)?;
            loop {
                let (records, more) = reader.find(&query.subject, query.bounds(&revisions))?;
                for record in &records {
                    if page.groups.len() == limit {
                        return Ok((page, query.after));
                    }
                    page.groups
                        .extend(words.matching(record)?.filter(&mut is_wanted));
                    query.after = Revision(record.revision);
                    page.revision = page.revision.max(query.after);
                }
                if !more || page.groups.len() == limit || begun.elapsed() > PAGE_TIME {
                    return Ok((Page { more, ..page }, query.after));
                }
                // The page is not full yet, because the filters dropped some events. Read a larger
                // batch next.
                query.limit = (query.limit * 4).min(Query::LIMIT_MAX);
            }
        })
        .await
    }
}
