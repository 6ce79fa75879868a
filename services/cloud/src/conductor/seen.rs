//! Handles the result of a cloud job's query for ENIs.

use super::look::{Shown, occupies, on};
use super::naming::TAG_CLUSTER;
use super::{
    Conductor, FIRST_POLL_MS, Moment, PATIENCE_MS, POLL_EVERY_MS, QueryReason, REST_MAX_MS,
    SETTLE_MS, Stage, URGENT_POLL_EVERY_MS, refusal,
};
use crate::eni::{Eni, EniStatus};
use crate::error::Error;
use berth_domain::command::Report;
use berth_domain::id::Owner;
use berth_domain::row::{Cause, Step};
use std::net::IpAddr;

// === impl Conductor ===

impl Conductor {
    /// Handles the result of the query that [`super::Next::Look`] requested. `enis` must include
    /// all pages.
    pub fn on_query_result(&mut self, enis: Result<&[Eni], Error>, moment: Moment) {
        let Stage::Looking(why, began_ms) = self.stage else {
            return;
        };
        match enis {
            Ok(enis) => self.evaluate_query(enis, why, began_ms, moment),
            Err(error) => {
                self.trouble = Some(error);
                self.back_off(moment);
            }
        }
    }

    fn evaluate_query(&mut self, enis: &[Eni], why: QueryReason, began_ms: u64, moment: Moment) {
        let own = self.own(enis);
        self.on = own.and_then(on).cloned();
        self.on_trunk = own.and_then(|own| own.attachment.as_ref()?.trunk.clone());
        self.left = own.map(|own| self.step_addresses_on(own));
        let is_detaching = own.is_some_and(|own| own.status == EniStatus::Detaching);
        self.detaching_since_ms = is_detaching.then(|| self.detaching_since_ms.unwrap_or(began_ms));
        let shown = self.progress_shown_by(own);
        let settled = began_ms >= self.step_since_ms + SETTLE_MS;
        self.stage = match shown {
            Shown::Done(report) => Stage::ToReport(report),
            Shown::Part(report) if settled => Stage::ToReport(report),
            Shown::Gone if settled || self.is_unassign_confirmed() => {
                Stage::ToReport(Report::Unassigned)
            }
            Shown::Absent if settled => Stage::ToReport(Report::Deleted),
            Shown::Part(_) | Shown::Gone | Shown::Absent => self.once_settled(moment),
            // Repeat the detach call even though the ENI is already detaching. That is the cloud's
            // documented remedy for a detach that does not finish.
            Shown::UnderWay if self.repeats_detach() && why == QueryReason::BeforeACall => {
                Stage::ToCall
            }
            Shown::UnderWay => {
                if is_asynchronous(self.job.step) && why != QueryReason::Waiting {
                    Stage::ToReport(Report::Accepted)
                } else {
                    self.waiting(why, moment)
                }
            }
            Shown::Not => self.not_shown(enis, own, why, moment),
        };
    }

    fn not_shown(
        &mut self,
        enis: &[Eni],
        own: Option<&Eni>,
        why: QueryReason,
        moment: Moment,
    ) -> Stage {
        match why {
            QueryReason::Waiting => self.waiting(why, moment),
            // The ENI is no longer needed, so do not create it. The query only checked whether an
            // earlier call had already done so.
            QueryReason::BeforeACall if self.job.step == Step::Create && self.is_leaving() => {
                Stage::ToReport(refusal::report(Cause::Other, Vec::new()))
            }
            // Only some of the addresses were assigned. The earlier call may still add the rest, so
            // wait until it is too old to take effect.
            QueryReason::BeforeACall
                if self.is_partly_assigned && self.doubt_ends_ms(moment).is_some() =>
            {
                Stage::Resting(moment.now_ms + REST_MAX_MS)
            }
            QueryReason::BeforeACall if self.is_partly_assigned => {
                Stage::ToReport(refusal::report(Cause::Other, Vec::new()))
            }
            QueryReason::BeforeACall => Stage::ToCall,
            QueryReason::Refused(cause) => self.refused(own, cause, Vec::new()),
            QueryReason::WhoHasThem => {
                let foreign = self.addresses_on_other_enis(enis);
                let mut stage = self.refused(own, Cause::AddressTaken, foreign);
                if let Stage::ToReport(Report::Refused { owner, .. }) = &mut stage {
                    *owner = self.owner(enis);
                }
                stage
            }
        }
    }

    /// Builds the report for a rejected call. An earlier call may have assigned some of the
    /// addresses. If so, those addresses are reported instead of the rejection.
    fn refused(&self, own: Option<&Eni>, cause: Cause, foreign: Vec<IpAddr>) -> Stage {
        let assigns = matches!(self.job.step, Step::AssignIpv4 | Step::AssignIpv6);
        let there = own
            .filter(|_| assigns)
            .map(|eni| self.step_addresses_on(eni));
        Stage::ToReport(match there.filter(|there| !there.is_empty()) {
            Some(addresses) => Report::Assigned { addresses },
            None => refusal::report(cause, foreign),
        })
    }

    /// Returns the addresses of the current step that are in use on other ENIs.
    fn addresses_on_other_enis(&self, enis: &[Eni]) -> Vec<IpAddr> {
        let own = self.own(enis).map(|own| &own.id);
        let others = || enis.iter().filter(|eni| Some(&eni.id) != own);
        let asked = self.step_addresses().into_iter();
        let taken = asked.filter(|at| others().any(|eni| occupies(eni, *at)));
        taken.collect()
    }

    /// Describes the cloud resource that has taken the static address which this job tried to
    /// assign. Returns `None` if the job is not for a claim, or if the address is still on one of
    /// this cluster's own ENIs.
    fn owner(&self, enis: &[Eni]) -> Option<Owner> {
        self.job.claim?;
        let own = self.own(enis).map(|own| &own.id);
        let asked = self.step_addresses();
        let has_one = |eni: &&Eni| asked.iter().any(|at| occupies(eni, *at));
        let mut others = enis.iter().filter(|eni| Some(&eni.id) != own);
        let description = match others.find(has_one) {
            Some(eni) if eni.tags.get(TAG_CLUSTER) == self.tags().get(TAG_CLUSTER) => return None,
            Some(eni) => match on(eni) {
                Some(machine) => format!("ENI {} on instance {machine}", eni.id),
                None => format!("unattached ENI {}", eni.id),
            },
            None => "an unidentified cloud resource".into(),
        };
        Owner::new(&description).ok()
    }

    /// Schedules the next poll of an operation in progress. If it has taken too long, this reports
    /// a failure instead, so that the step is started again.
    fn waiting(&self, why: QueryReason, moment: Moment) -> Stage {
        let waited_ms = moment.now_ms.saturating_sub(self.step_since_ms);
        if why == QueryReason::Waiting && waited_ms >= PATIENCE_MS {
            return Stage::ToReport(refusal::report(Cause::WrongState, Vec::new()));
        }
        let pause_ms = if self.is_urgent() {
            (waited_ms / 5).clamp(URGENT_POLL_EVERY_MS, POLL_EVERY_MS)
        } else if self.awaits_new_eni() && waited_ms.abs_diff(FIRST_POLL_MS) < URGENT_POLL_EVERY_MS
        {
            // Poll again soon, because the first query may have come just before the attach
            // finished.
            URGENT_POLL_EVERY_MS
        } else {
            POLL_EVERY_MS
        };
        Stage::Resting(moment.now_ms + pause_ms)
    }

    fn once_settled(&self, moment: Moment) -> Stage {
        let settled_ms = self.step_since_ms + SETTLE_MS;
        Stage::Resting(settled_ms.max(moment.now_ms + POLL_EVERY_MS))
    }
}

/// Returns true if the step is asynchronous, so that the cloud accepts the call first and completes
/// the operation later.
fn is_asynchronous(step: Step) -> bool {
    matches!(step, Step::Attach | Step::Detach | Step::Delete)
}
