//! Handles the admin call that lists the sessions of node agents, page by page.

use super::AdminService;
use berth_domain::Ledger;
use berth_domain::id::{BootId, NodeId, SessionEpoch};
use berth_domain::row::Session;
use berth_proto::v1;
use berth_proto::v1::SessionState;
use berthd_allocator::sessions::{Difference, NetworkProblem, Rival};
use berthd_api::grpc::principal::Caller;
use berthd_api::grpc::{decode, encode};
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use std::net::IpAddr;

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListSessionsRequest,
) -> Result<v1::ListSessionsResponse, Failure> {
    let size = decode::page_size(request.page_size)?;
    let after = decode::page_number(&request.page_token)?;
    let backend = service.backend.clone();
    let page = service.read_ledger(request.stale, move |ledger| {
        let rows = ledger.sessions_from(NodeId(after.saturating_add(1)));
        super::view::page(
            ledger,
            rows,
            size,
            |row| row.node.0,
            |row| Some(session(ledger, row, &backend)),
        )
    });
    let (mut sessions, next_page_token, revision) = page.await?;
    for row in sessions
        .iter_mut()
        .filter(|row| row.state() == SessionState::Open)
    {
        let epoch = SessionEpoch(row.epoch);
        let left = service.backend.sessions.time_left(epoch);
        row.heard_ms_ago = left.map(|left| left.renewed_ms_ago);
        row.expires_in_ms = left.map(|left| left.expires_in_ms);
        row.agent_version = service.backend.sessions.sessions.agent_version(epoch);
        let differences = service.backend.sessions.differences(epoch);
        row.differences = differences.iter().map(difference).collect();
    }
    for row in &mut sessions {
        let boot = BootId::new(&row.boot_id);
        let rivals = boot.map_or_else(
            |_| Vec::new(),
            |boot| service.backend.sessions.rivals(&boot),
        );
        row.others = rivals.iter().map(other).collect();
    }
    Ok(v1::ListSessionsResponse {
        sessions,
        next_page_token,
        revision,
    })
}

fn difference(difference: &Difference) -> v1::AddressDifference {
    let texts = |addresses: &[IpAddr]| addresses.iter().map(ToString::to_string).collect();
    v1::AddressDifference {
        attachment: Some(encode::attachment(&difference.allocation.key)),
        generation: difference.allocation.generation.0,
        missing: texts(&difference.missing),
        others: texts(&difference.others),
        pod: Some(encode::pod(&difference.allocation.pod)),
    }
}

fn problem(problem: &NetworkProblem) -> v1::NetworkProblem {
    v1::NetworkProblem {
        reason: problem.reason.clone(),
        message: problem.message.clone(),
        peer: problem
            .peer
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
    }
}

fn other(rival: &Rival) -> v1::OtherMachine {
    let identity = rival.identity.as_ref().map(ToString::to_string);
    v1::OtherMachine {
        boot_id: rival.boot.to_string(),
        identity: identity.unwrap_or_default(),
        heard_ms_ago: rival.heard_ms_ago,
    }
}

fn session(ledger: &Ledger, row: &Session, backend: &Backend) -> v1::Session {
    let node = ledger.node(row.node).map(|node| node.name.to_string());
    let is_open = ledger.open_session(row.node).is_some();
    let problems = backend.sessions.network_problems(ledger, row.node);
    v1::Session {
        node: node.unwrap_or_default(),
        epoch: row.epoch.0,
        boot_id: row.boot.to_string(),
        state: if is_open {
            SessionState::Open
        } else {
            SessionState::Expired
        }
        .into(),
        fenced: row.fences_since.is_some(),
        network_problems: problems.iter().map(|reported| problem(reported)).collect(),
        ..Default::default()
    }
}
