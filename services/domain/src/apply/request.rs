//! Makes requests with an ID idempotent. A retry gets the first result, and a different command
//! with the same ID is refused.

use super::{Context, Decided, Decision, REQUEST_MS, REQUESTS_MAX, invalid};
use crate::command::Proposal;
use crate::row::{Change, RequestResult};
use std::sync::Arc;

/// Runs `decide` unless this request already has a stored result. Stores the result if the command
/// succeeds and changes something.
pub(super) fn decide_once(
    context: &Context,
    proposal: &Proposal,
    decide: impl FnOnce(&Context) -> Decided,
) -> Decided {
    if proposal.request_id.as_str().is_empty() {
        return decide(context);
    }
    let command = proposal.command.digest();
    match context
        .ledger
        .request(&proposal.principal, &proposal.request_id)
    {
        Some(seen) if seen.command == command => Ok(Decision::nothing(seen.outcome.clone())),
        Some(_) => Err(invalid(
            "request_id",
            format!(
                "{} was already used for a different request; use a new id",
                proposal.request_id
            ),
        )),
        None => {
            let mut decision = decide(context)?;
            if !decision.changes.is_empty() {
                store_result(context, proposal, command, &mut decision);
            }
            Ok(decision)
        }
    }
}

fn store_result(
    context: &Context,
    proposal: &Proposal,
    command: [u8; 16],
    decision: &mut Decision,
) {
    let full = context.ledger.requests.len() >= REQUESTS_MAX;
    if let Some(oldest) = full.then(|| oldest(context)).flatten() {
        decision.changes.push(result_removal(&oldest));
    }
    decision.changes.push(Change::Request {
        principal: proposal.principal.clone(),
        id: proposal.request_id.clone(),
        before: None,
        after: Some(Arc::new(RequestResult {
            principal: proposal.principal.clone(),
            id: proposal.request_id.clone(),
            command,
            outcome: decision.outcome.clone(),
            expires_at_ms: context.now_ms.saturating_add(REQUEST_MS),
        })),
    });
}

/// Returns the stored request result that expires first. Ties are broken by caller and request ID,
/// because storage slot numbers differ between replicas.
fn oldest(context: &Context) -> Option<Arc<RequestResult>> {
    let requests = &context.ledger.requests;
    let mut due = requests.due().peekable();
    let (first_ms, first_hash, _) = *due.peek()?;
    due.take_while(|(at, hash, _)| (*at, *hash) == (first_ms, first_hash))
        .filter_map(|(_, _, slot)| requests.at(slot))
        .min_by_key(|row| (&row.principal, &row.id))
        .cloned()
}

/// Returns the change that deletes a stored request result.
pub(super) fn result_removal(row: &Arc<RequestResult>) -> Change {
    Change::Request {
        principal: row.principal.clone(),
        id: row.id.clone(),
        before: Some(row.clone()),
        after: None,
    }
}
