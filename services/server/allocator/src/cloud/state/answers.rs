//! Handles the results of cloud API calls, and the results of the cloud jobs' progress reports to
//! the ledger.

use super::failing::OWN_ENIS;
use super::{CloudRequest, CloudState, Effect, NO_OWNER};
use crate::cloud::describe_batch::DescribeInFlight;
use crate::periods::PERIODS;
use crate::term::CloudErrors;
use berth_cloud::budget::{CallOutcome, Lane, Ticket};
use berth_cloud::call::Action;
use berth_cloud::error::{Cause, Error};
use berth_cloud::reply::{Body, Reply};
use berth_domain::id::JobId;
use berthd_replica::journal::Committed;

// === impl CloudState ===

impl CloudState {
    /// Handles the result of a cloud API call. It updates the API's health status, and passes the
    /// result to the code that made the request.
    pub(crate) fn on_answer(
        &mut self,
        ticket: Ticket,
        answer: Result<Reply, Error>,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let Some(request) = self.sent.remove(&ticket) else {
            return;
        };
        let action = request.call().action();
        self.record_outcome(action, ticket, classify_answer(&answer), now_ms);
        update_account_status(&answer, troubles);
        troubles.count_call(classify_answer(&answer) != CallOutcome::Failed);
        if troubles.outage().is_some() && self.conducting.is_empty() {
            self.audits.probe_soon(now_ms);
        }
        let answer = answer.and_then(|reply| self.require_own_enis(reply));
        self.deliver(request, answer, now_ms, troubles, out);
        self.send(now_ms, troubles, out);
    }

    /// Fails if a list contains one of this cluster's ENIs that could be read only in part. A job
    /// would otherwise take that ENI for deleted, and a scan would take its addresses for foreign.
    fn require_own_enis(&self, reply: Reply) -> Result<Reply, Error> {
        if let Body::Enis(page) = &reply.body
            && !page.partial.is_empty()
        {
            let known = self.known_ids();
            let mut partial = page.partial.iter();
            if let Some(eni) =
                partial.find(|eni| known.contains(eni.id.as_str()) || self.are_our_tags(&eni.tags))
            {
                let action = Action::DescribeNetworkInterfaces.name();
                return Err(Error::of(action, Cause::Unknown, &eni.flaw));
            }
        }
        Ok(reply)
    }

    /// Passes the result of a call to the job or periodic check that requested it.
    pub(super) fn deliver(
        &mut self,
        request: CloudRequest,
        answer: Result<Reply, Error>,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        match request {
            CloudRequest::Step { job, at, .. } => {
                if let Err(error) = &answer {
                    tracing::debug!(%job, %error, "a call did not succeed");
                    if let (Cause::InstanceEniLimit, Some(running)) =
                        (error.cause, self.conducting.get(&job))
                    {
                        self.count_others(running.conductor.job().node);
                    }
                }
                let moment = self.moment(now_ms);
                // Pass the result on only if the job is still at the step and attempt that made the
                // call. Otherwise the result is stale.
                if let Some(conducting) = self.conducting.get_mut(&job)
                    && conducting.step_and_attempt() == at
                {
                    conducting.conductor.on_call_result(answer, moment);
                    self.drive(job, now_ms, troubles, out);
                }
            }
            CloudRequest::Merged(_, parts) => {
                for part in parts {
                    self.deliver(part, answer.clone(), now_ms, troubles, out);
                }
            }
            CloudRequest::Audit(mut auditing) => match answer {
                Ok(Reply {
                    body: Body::Enis(page),
                    ..
                }) => {
                    self.audit_page(&mut auditing, page);
                    match auditing.call.page {
                        Some(_) => {
                            self.enqueue(CloudRequest::Audit(auditing), Lane::Look, NO_OWNER)
                        }
                        None => self.continue_audit(auditing, now_ms, troubles, out),
                    }
                    self.note_eips(troubles, out);
                }
                other => {
                    let error = other.err().unwrap_or_else(unexpected_response_error);
                    self.failing_lists
                        .record_failure(OWN_ENIS, &error, &PERIODS.audit, now_ms);
                    self.audits.record_failure();
                }
            },
            CloudRequest::Survey(list) => self.on_survey_page(list, answer, now_ms, troubles, out),
            CloudRequest::Machines(checking) => {
                self.on_instances_checked(&checking, answer, troubles)
            }
            CloudRequest::Call(ask) => ask.1.answer(Some(answer.map(|reply| reply.body))),
            // Ignore the result. The next audit shows whether the ENI was removed.
            CloudRequest::Remove(_) => {}
            CloudRequest::Inventory(call, others) => {
                self.on_inventory(*call, others, answer, now_ms, out)
            }
            CloudRequest::Repair(eni, _) => {
                self.on_repaired(eni, answer.err(), now_ms, troubles, out)
            }
            CloudRequest::Types(asked) => self.on_types_answered(asked, answer, now_ms, out),
            CloudRequest::Look(looking) => self.on_eni_page(looking, answer, now_ms, troubles, out),
        }
    }

    fn record_outcome(&mut self, action: Action, ticket: Ticket, heard: CallOutcome, now_ms: u64) {
        let Some((level, why)) = self.budget.record_outcome(action, heard, ticket.0, now_ms) else {
            return;
        };
        tracing::warn!(
            ?level,
            why,
            "the cloud API's health has changed, so Berth adjusted how it limits its own calls; see `berthctl cloud status`"
        );
        self.level_why = why;
    }

    /// Handles one page of a batched ENI query. It requests the next page if there is one, and
    /// otherwise passes the whole result to all waiting jobs.
    fn on_eni_page(
        &mut self,
        mut query: DescribeInFlight,
        answer: Result<Reply, Error>,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let seen = match answer {
            Ok(Reply {
                body: Body::Enis(page),
                ..
            }) => {
                query.enis.extend(page.items);
                query.partial.extend(page.partial);
                if page.next.is_some() {
                    query.call.page = page.next;
                    return self.queue_eni_query(query);
                }
                if let Some(vswitch) = &query.call.vswitch {
                    self.note_foreign(vswitch, &query.enis, &query.partial, troubles, out);
                }
                Ok(query.enis)
            }
            Ok(_) => Err(unexpected_response_error()),
            Err(error) => Err(error),
        };
        let moment = self.moment(now_ms);
        for job in query.jobs {
            if let Some(conducting) = self.conducting.get_mut(&job) {
                let seen = seen.as_deref().map_err(Clone::clone);
                conducting.conductor.on_query_result(seen, moment);
                self.drive(job, now_ms, troubles, out);
            }
        }
    }

    /// Handles the ledger's answer to a job's progress report. If the report changed the ledger,
    /// `on_changed` has already handled that change. So if the job is still waiting for its report
    /// here, the report had no effect, and the job must try again.
    pub(crate) fn on_committed(
        &mut self,
        job: JobId,
        committed: &Committed,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let moment = self.moment(now_ms);
        if let Some(conducting) = self.conducting.get_mut(&job)
            && conducting.reporting.take().is_some()
        {
            tracing::debug!(%job, ?committed, "a report changed nothing");
            conducting.refused = None;
            conducting.conductor.not_reported(moment);
            self.drive(job, now_ms, troubles, out);
        }
        self.send(now_ms, troubles, out);
    }
}

fn classify_answer(answer: &Result<Reply, Error>) -> CallOutcome {
    match answer.as_ref().err().map(|error| error.cause) {
        Some(Cause::Throttled) => CallOutcome::Throttled,
        Some(Cause::Unknown | Cause::Internal | Cause::NotTheCloud | Cause::NotSent) => {
            CallOutcome::Failed
        }
        _ => CallOutcome::Answered,
    }
}

/// Records whether this server's configuration (credentials, clock and endpoint) lets it use the
/// cloud API at all. Each call that shows the answer overwrites the previous status.
fn update_account_status(answer: &Result<Reply, Error>, troubles: &mut CloudErrors) {
    match answer {
        // These errors do not show whether the configuration works.
        Err(Error {
            cause: Cause::Unknown | Cause::Internal | Cause::Throttled,
            ..
        }) => {}
        Err(error) if affects_all_calls(error.cause) => {
            troubles.set_account(Some(error.to_string()))
        }
        _ => troubles.set_account(None),
    }
}

/// Returns true if the error is not specific to one call, so that every other call would fail in
/// the same way.
fn affects_all_calls(cause: Cause) -> bool {
    matches!(
        cause,
        Cause::NotSent | Cause::Credentials | Cause::Clock | Cause::NotTheCloud
    )
}

/// Returns the error for an ENI query that was answered with something other than a list of ENIs.
fn unexpected_response_error() -> Error {
    Error {
        action: Action::DescribeNetworkInterfaces.name(),
        cause: Cause::NotTheCloud,
        code: String::new(),
        message: "the cloud API returned an unexpected response instead of a list of ENIs".into(),
        call: None,
    }
}
