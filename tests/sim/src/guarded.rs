//! A machine's call passes the shipped guard, as an agent's does at the servers' entry.

use crate::answer::Answer;
use crate::call::Body;
use crate::make;
use berth_domain::outcome::Refusal;
use berth_proto::v1::LedgerPosition;
use berthd_leader::Backend;
use berthd_leader::guard::PositionStatus;
use berthd_replica::failure::Failure;

/// What a call says of the ledger that its machine has served.
pub struct Header {
    pub machine: usize,
    pub position: LedgerPosition,
    /// The servers' histories cannot be read here, so the oracle has looked.
    pub has_forked: bool,
}

pub struct Reply {
    pub answer: Answer,
    /// With a successful answer to a machine.
    pub position: Option<Box<LedgerPosition>>,
}

pub async fn serve(backend: &Backend, mut body: Body, header: Option<Header>) -> Reply {
    let Some(header) = header else {
        return Reply {
            answer: Answer::of(backend, body).await,
            position: None,
        };
    };
    let standing = match admit(backend, &mut body, &header).await {
        Ok(standing) => standing,
        Err(failure) => {
            return Reply {
                answer: refused(&body, failure),
                position: None,
            };
        }
    };
    let answer = Answer::of(backend, body).await;
    let is_success = match &answer {
        Answer::Proposed(Ok(proposed)) => proposed.result.is_ok(),
        other => other.failure().is_none(),
    };
    let position = is_success.then(|| Box::new(backend.guard.answer(&header.position, standing)));
    Reply { answer, position }
}

async fn admit(
    backend: &Backend,
    body: &mut Body,
    header: &Header,
) -> Result<PositionStatus, Failure> {
    if backend.guard.is_current(&header.position) {
        return Ok(PositionStatus::Current);
    }
    let node = make::node_name(header.machine);
    let admitted = backend
        .guard
        .admit(node.clone(), header.position.clone(), async {
            header.has_forked
        });
    let standing = admitted.await?.map_err(|_| Failure::NotLeader {
        leader_endpoint: None,
    })?;
    match body {
        _ if standing == PositionStatus::Current => {}
        Body::Open(opening) => opening.is_ahead = true,
        Body::Report(report) => report.is_ahead = true,
        _ => {
            return Err(Refusal::Recovering {
                waiting: 1,
                first: node.to_string(),
            }
            .into());
        }
    }
    Ok(standing)
}

fn refused(body: &Body, failure: Failure) -> Answer {
    match body {
        Body::Add(_) => Answer::Added(Err(failure)),
        Body::Del(_) => Answer::Deleted(Err(failure)),
        Body::Collect(_) => Answer::Collected(Err(failure)),
        Body::Propose(_) | Body::Report(_) => Answer::Proposed(Err(failure)),
        Body::Open(_) => Answer::Opened(Err(failure)),
        Body::Renew(_) => Answer::Renewed(Err(failure)),
        Body::Given(_) => Answer::Given(Err(failure)),
        Body::Read(_) | Body::ReadStale(_) => Answer::Read(Err(failure)),
    }
}
