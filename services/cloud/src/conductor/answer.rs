//! Handles the result of a cloud job's API call.

use super::refusal::{self, Meaning};
use super::{Conductor, Moment, QueryReason, Stage};
use crate::error::{Cause as CloudCause, Error};
use crate::reply::{Body, Reply};
use berth_domain::command::Report;
use berth_domain::row::{Cause, Step};
use std::net::IpAddr;

// === impl Conductor ===

impl Conductor {
    /// Handles the result of the call that [`super::Next::Call`] requested.
    pub fn on_call_result(&mut self, answer: Result<Reply, Error>, moment: Moment) {
        if self.stage != Stage::Calling {
            return;
        }
        match answer {
            Ok(reply) => {
                self.trouble = None;
                self.may_have_been_made = true;
                if matches!(self.job.step, Step::UnassignIpv4 | Step::UnassignIpv6) {
                    self.confirmed_unassigned.extend(self.step_addresses());
                }
                self.stage = match self.report_from_response(&reply.body) {
                    Some(report) => Stage::ToReport(report),
                    None => Stage::ToLook(QueryReason::BeforeACall),
                };
            }
            Err(error) => self.failed(error, moment),
        }
    }

    /// Builds the progress report from the call's response. Returns `None` if the response is
    /// inconclusive, so that the cloud must be queried.
    fn report_from_response(&self, body: &Body) -> Option<Report> {
        let step = self.job.step;
        let asked = self.step_addresses();
        let ours = |there: Vec<IpAddr>| there.into_iter().filter(|at| asked.contains(at)).collect();
        match (step, body) {
            (Step::Create, Body::Created(eni)) => {
                // If some requested addresses are missing, the cloud may not have listed them yet.
                // Return `None` so that we query the ENI.
                self.created(eni).filter(|_| self.has_all_addresses(eni))
            }
            (Step::AssignIpv4, Body::Assigned4(there)) => Some(Report::Assigned {
                addresses: ours(there.iter().copied().map(IpAddr::V4).collect()),
            }),
            (Step::AssignIpv6, Body::Assigned6(there)) => Some(Report::Assigned {
                addresses: ours(there.iter().copied().map(IpAddr::V6).collect()),
            }),
            (Step::Create | Step::AssignIpv4 | Step::AssignIpv6, _) => None,
            _ => Some(Report::Accepted),
        }
    }

    fn failed(&mut self, error: Error, moment: Moment) {
        let creates_own_class = self.setting.has_own_class && self.job.step == Step::Create;
        let meaning = match error.cause {
            // The credentials may lack permission for just this vSwitch or these security groups,
            // so treat the error as final. If the job kept retrying, it would occupy an ENI slot
            // that the node's other pods need.
            CloudCause::Forbidden if creates_own_class => Meaning::Refused(Cause::Other),
            cause => refusal::meaning(cause),
        };
        self.trouble = Some(error);
        match meaning {
            Meaning::Transient => self.back_off(moment),
            Meaning::Unknown => {
                self.may_have_been_made = true;
                self.stage = Stage::ToReport(Report::Unknown);
            }
            Meaning::Refused(cause) => {
                // If an earlier call may have succeeded, query the cloud before reporting the
                // rejection. Otherwise the effect of that call would go unnoticed. The query is
                // cheap: it is just a list call.
                self.stage = match cause {
                    Cause::AddressTaken => Stage::ToLook(QueryReason::WhoHasThem),
                    Cause::WrongState => Stage::ToLook(QueryReason::Refused(cause)),
                    _ if self.may_have_been_made => Stage::ToLook(QueryReason::Refused(cause)),
                    _ => Stage::ToReport(refusal::report(cause, Vec::new())),
                };
            }
        }
    }
}
