//! Tracks the periodic lists that the cloud keeps failing to deliver, so that `berthctl check`
//! reports them. Pods still start without these lists, so nothing else would show the problem.

use crate::periods::Schedule;
use berth_cloud::Call;
use berth_cloud::call::Action;
use berth_cloud::error::{Cause, Error};
use berth_cloud::reply::{Body, Reply};
use std::collections::BTreeMap;
use std::fmt::{self, Display};

/// A list is reported after this many failures in a row. A single failure is usually temporary.
const FAILURES_REPORTED: u32 = 2;
/// A failure is forgotten if the list was not requested for this many periods. That happens when
/// the list's subject, such as a vSwitch, was removed from Berth.
const PERIODS_REMEMBERED: u64 = 3;

/// The description of the audit's list, which may consist of several queries.
pub(super) const OWN_ENIS: &str = "this cluster's ENIs";

/// A periodic list whose last attempt failed.
#[derive(Clone, Debug)]
pub struct FailingList {
    /// A description of the list, such as "the ENIs of VPC vpc-1".
    pub subject: String,
    /// The error of the last attempt.
    pub error: Error,
    failures: u32,
    expires_ms: u64,
}

impl Display for FailingList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot list {}: {}", self.subject, self.error)
    }
}

/// The periodic lists whose last attempt failed, by their subject.
#[derive(Debug, Default)]
pub(super) struct FailingLists(BTreeMap<String, FailingList>);

impl FailingLists {
    /// Records the answer for one page of a list of the inventory or the survey.
    pub fn record_answer(
        &mut self,
        call: &Call,
        answer: &Result<Reply, Error>,
        period: &Schedule,
        now_ms: u64,
    ) {
        let Some(subject) = subject_of(call) else {
            return;
        };
        let is_optional = call.action() == Action::ListVSwitchCidrReservations;
        match answer.as_ref().map(|reply| &reply.body) {
            Ok(Body::Enis(page)) if page.next.is_some() => {}
            Ok(Body::Reservations(page)) if page.next.is_some() => {}
            Ok(_) => self.record_success(&subject),
            // The manual allows a RAM policy without this permission.
            Err(error) if is_optional && error.cause == Cause::Forbidden => {}
            Err(error) => self.record_failure(&subject, error, period, now_ms),
        }
    }

    pub fn record_failure(&mut self, subject: &str, error: &Error, period: &Schedule, now_ms: u64) {
        let failures = self.0.get(subject).map_or(0, |list| list.failures);
        let list = FailingList {
            subject: subject.to_owned(),
            error: error.clone(),
            failures: failures.saturating_add(1),
            expires_ms: now_ms + PERIODS_REMEMBERED * period.every_ms,
        };
        if list.failures == FAILURES_REPORTED {
            tracing::warn!(list = subject, %error, "the cloud keeps failing to deliver a list; see `berthctl check`");
        }
        self.0.insert(subject.to_owned(), list);
    }

    /// Records that all pages of the list have arrived.
    pub fn record_success(&mut self, subject: &str) {
        self.0.remove(subject);
    }

    pub fn forget_expired(&mut self, now_ms: u64) {
        self.0.retain(|_, list| now_ms < list.expires_ms);
    }

    /// Returns the lists that have failed repeatedly, or that Berth's credentials may not request.
    pub fn lasting(&self) -> impl Iterator<Item = &FailingList> {
        self.0.values().filter(|list| {
            list.failures >= FAILURES_REPORTED || list.error.cause == Cause::Forbidden
        })
    }
}

/// Describes what a call of the inventory or the survey lists. Returns `None` for a call that these
/// tasks do not repeat in every round.
fn subject_of(call: &Call) -> Option<String> {
    match call {
        Call::DescribeNetworkInterfaces(filter) => match (&filter.vpc, &filter.vswitch) {
            (Some(vpc), _) => Some(format!("the ENIs of VPC {vpc}")),
            (_, Some(vswitch)) => Some(format!("the ENIs of vSwitch {vswitch}")),
            (None, None) => None,
        },
        Call::DescribeInstances { instances } => name_first("instance", instances),
        Call::DescribeSecurityGroups { groups, .. } => name_first("security group", groups),
        Call::DescribeVSwitches(filter) => name_first("vSwitch", filter.vswitch.as_slice()),
        Call::ListVSwitchCidrReservations {
            vswitch, is_ipv6, ..
        } => {
            let family = if *is_ipv6 { "IPv6" } else { "IPv4" };
            Some(format!("the reserved {family} blocks of vSwitch {vswitch}"))
        }
        _ => None,
    }
}

fn name_first(kind: &str, ids: &[impl Display]) -> Option<String> {
    let others = if ids.len() > 1 { " and others" } else { "" };
    Some(format!("{kind} {}{others}", ids.first()?))
}
