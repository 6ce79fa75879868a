//! Filters for history queries, beyond the subject, the period and the search words.

use super::history_holders::Holders;
use super::view::is_same_namespace;
use berth_domain::command::CommandKind;
use berth_domain::event::EventGroup;
use berth_domain::id::{Namespace, VSwitchId, VSwitchName};
use berth_domain::row::Change;
use berth_proto::v1;
use berthd_api::grpc::decode::{Decoded, invalid, optional_name};
use berthd_replica::history::holdings::{Pattern, Query};
use berthd_replica::history::{Words, tags};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of field conditions in one history query.
const CONDITIONS_MAX: usize = 16;
/// The maximum length of one field condition.
const TEXT_BYTES_MAX: usize = 512;

/// The commands that servers and agents constantly issue on their own. Their events count as
/// bookkeeping, which a query can hide.
const ROUTINE: [CommandKind; 13] = [
    CommandKind::AdvanceJob,
    CommandKind::BeginJob,
    CommandKind::Expire,
    CommandKind::Forget,
    CommandKind::Lend,
    CommandKind::NoteBoot,
    CommandKind::OpenSession,
    CommandKind::Reclaim,
    CommandKind::Rehearse,
    CommandKind::SetNodeCertificate,
    CommandKind::SetNodeEndpoint,
    CommandKind::SetNodeUid,
    CommandKind::Stock,
];

/// Returns true if an event is routine bookkeeping: it was not caused by a person, and no pod or
/// claim gained or lost an address.
pub(super) fn is_bookkeeping(group: &EventGroup) -> bool {
    let is_routine = ROUTINE.contains(&group.cause);
    group.changes.iter().all(|change| match change {
        Change::Tombstone { .. } | Change::Request { .. } => true,
        Change::Allocation { .. }
        | Change::Claim { .. }
        | Change::PortBlocks(_)
        | Change::Stray { .. } => false,
        Change::Node {
            before: Some(before),
            after: Some(after),
            ..
        } if group.cause == CommandKind::SetFence => before.fences.binds == after.fences.binds,
        _ => is_routine,
    })
}

/// The filters of a history query that can be evaluated on the stored events, before they are
/// formatted.
pub(super) struct Selection {
    namespace: Option<Namespace>,
    by: Option<String>,
    pub holders: Option<Arc<Holders>>,
    pub hides_bookkeeping: bool,
}

impl Selection {
    pub fn of(request: &v1::ListHistoryRequest) -> Decoded<Self> {
        let namespace = request.namespace.trim();
        let holders = request.holders.as_ref().map(Holders::of).transpose()?;
        Ok(Self {
            holders: holders.map(Arc::new),
            namespace: optional_name("namespace", namespace, Namespace::new)?,
            by: Some(request.by.trim().to_owned()).filter(|by| !by.is_empty()),
            hides_bookkeeping: request.hide_bookkeeping,
        })
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.namespace.is_none()
            && self.by.is_none()
            && self.holders.is_none()
            && !self.hides_bookkeeping
    }

    /// Returns the keys under which to look up the matching events in the history's index. Every
    /// matching event has at least one of these keys. Returns `None` if no index covers the
    /// filter.
    pub fn tags(&self, vswitches: &BTreeMap<VSwitchId, VSwitchName>) -> Option<Vec<Vec<u8>>> {
        let holders = self.holders.as_ref();
        let mut query = holders.map_or_else(Query::default, |holders| holders.query.clone());
        let namespace = self.namespace.as_ref();
        query
            .namespaces
            .extend(namespace.map(|name| Pattern::new(name.as_str())));
        query
            .tags(vswitches.iter().map(|(id, name)| (*id, name)))
            .or_else(|| query.filter_tags())
            .or_else(|| self.by.as_deref().map(tags::for_caller))
    }

    /// Returns true if the event matches the filters for the namespace, the caller, and the pods or
    /// claims involved.
    pub fn matches(&self, group: &EventGroup) -> bool {
        let touches = |namespace| {
            group
                .changes
                .iter()
                .filter_map(namespace_of)
                .any(|changed| is_same_namespace(changed, namespace))
        };
        let is_by = |by: &str| {
            let mut names = tags::caller_names(group).chain([group.principal.as_str()]);
            names.any(|name| name.eq_ignore_ascii_case(by))
        };
        self.namespace.as_ref().is_none_or(touches)
            && self.by.as_deref().is_none_or(is_by)
            && self
                .holders
                .as_ref()
                .is_none_or(|holders| holders.may_match(group))
    }
}

fn namespace_of(change: &Change) -> Option<&Namespace> {
    fn either<'a, T>(before: &'a Option<Arc<T>>, after: &'a Option<Arc<T>>) -> Option<&'a T> {
        after.as_deref().or(before.as_deref())
    }
    Some(match change {
        Change::Allocation { before, after, .. } => &either(before, after)?.pod.namespace,
        Change::Stray { before, after, .. } => &either(before, after)?.pod.namespace,
        Change::Claim { before, after, .. } => &either(before, after)?.name.namespace,
        Change::PortBlocks(change) => &change.name.namespace,
        Change::ClaimTemplate { name, .. } => &name.namespace,
        _ => return None,
    })
}

/// The field conditions of a history query, such as `cause=release`. They are evaluated on the
/// formatted events.
pub(super) struct Conditions(Vec<Condition>);

type Field = for<'a> fn(&'a v1::EventGroup, &'a v1::RowChange) -> &'a str;

struct Condition {
    field: Field,
    /// True if this condition tests the name of the event's command. The history has an index on
    /// that name.
    is_on_cause: bool,
    /// True if the history's full-text search covers this field. The condition's text can then be
    /// added to the search words, which makes the query faster.
    has_words: bool,
    is_negated: bool,
    is_part: bool,
    /// The text to compare the field with, in lower case.
    text: String,
}

impl Conditions {
    pub fn of(request: &v1::ListHistoryRequest) -> Decoded<Self> {
        let all = &request.conditions;
        if all.len() > CONDITIONS_MAX
            || all.iter().any(|condition| condition.len() > TEXT_BYTES_MAX)
        {
            let why = format!(
                "there are too many history filters, or one is too long; use at most {CONDITIONS_MAX} filters of up to {TEXT_BYTES_MAX} bytes each"
            );
            return Err(invalid("conditions", why));
        }
        let parse_condition = |text: &String| {
            Condition::of(text).ok_or_else(|| {
                let why = format!("cannot parse the filter {text:?}; use FIELD=TEXT (or !=, ~, !~), where FIELD is cause, reason, principal, request_id, \
                 trace_id, kind, key, before or after");
                invalid("conditions", why)
            })
        };
        all.iter()
            .map(parse_condition)
            .collect::<Decoded<_>>()
            .map(Self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds to `words` the texts that every matching event must contain. This speeds up the query,
    /// because a word search skips most events without decoding them.
    pub(crate) fn narrow(&self, words: Option<Words>) -> Option<Words> {
        let implying = self
            .0
            .iter()
            .filter(|condition| condition.has_words && !condition.is_negated);
        implying.fold(words, |words, condition| {
            Some(words.unwrap_or_default().and(&condition.text))
        })
    }

    /// Turns a condition on the command name into keys for the history's index. Returns the keys of
    /// all commands that match the condition. Returns `None` if there is no such condition, or only
    /// negated ones.
    pub(crate) fn tags(&self) -> Option<Vec<Vec<u8>>> {
        let mut conditions = self.0.iter();
        let condition =
            conditions.find(|condition| condition.is_on_cause && !condition.is_negated)?;
        Some(tags::for_causes(|name| name.contains(&condition.text)))
    }

    /// Returns true if at least one of the event's changes meets all conditions.
    pub(crate) fn are_met(&self, group: &v1::EventGroup) -> bool {
        let meets = |change| {
            self.0
                .iter()
                .all(|condition| condition.is_met(group, change))
        };
        self.is_empty() || group.changes.iter().any(meets)
    }
}

impl Condition {
    fn of(text: &str) -> Option<Self> {
        let (name, rest) = text.split_at(text.find(['=', '!', '~'])?);
        let (is_negated, rest) = rest
            .strip_prefix('!')
            .map_or((false, rest), |rest| (true, rest));
        let name = name.trim().to_lowercase();
        let field: Field = match name.as_str() {
            "cause" => |event, _| &event.cause,
            "reason" => |event, _| &event.reason,
            "principal" => |event, _| &event.principal,
            "request_id" => |event, _| &event.request_id,
            "trace_id" => |event, _| &event.trace_id,
            "kind" => |_, change| &change.kind,
            "key" => |_, change| &change.key,
            "before" => |_, change| &change.before,
            "after" => |_, change| &change.after,
            _ => return None,
        };
        Some(Self {
            field,
            is_on_cause: name == "cause",
            has_words: ["cause", "reason", "principal"].contains(&name.as_str()),
            is_negated,
            is_part: rest.starts_with('~'),
            text: rest.strip_prefix(['=', '~'])?.to_lowercase(),
        })
    }

    fn is_met(&self, group: &v1::EventGroup, change: &v1::RowChange) -> bool {
        let cell = (self.field)(group, change).to_lowercase();
        let is_found = if self.is_part {
            cell.contains(&self.text)
        } else {
            cell == self.text
        };
        is_found != self.is_negated
    }
}
