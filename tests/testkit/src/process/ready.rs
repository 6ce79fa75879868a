//! When a cluster serves: every replica knows a leader, and the leader answers a linearizable read.

use std::time::Duration;

use berth_client::{Client, Options};
use berth_proto::v1::{ClusterStatusRequest, ListNodesRequest};

use super::{Error, Member, Setup};
use crate::berthd::Listeners;
use crate::polling::wait_within;

/// A replica is ready in under a second; an emulated machine on a busy host takes minutes.
const LIMIT: Duration = Duration::from_secs(240);
/// One question; a process that has stopped must not hold the others up.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

pub(super) fn wait(members: &mut [Member], setup: &Setup) -> Result<(), Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Error::Folder)?;
    let mut awaited = 0;
    let outcome = wait_within(LIMIT, || {
        if let Some(error) = members.iter_mut().find_map(ended) {
            return Ok(Err(error));
        }
        let mut leader_serves = false;
        for (at, member) in members.iter().enumerate() {
            awaited = at;
            if is_starting(member) {
                return Err("it has not written its ready line".to_owned());
            }
            leader_serves |= runtime.block_on(ask(&member.endpoint(), setup))?;
        }
        if leader_serves {
            Ok(Ok(()))
        } else {
            Err("nobody leads".to_owned())
        }
    });
    outcome.map_err(|reason| Error::NotReady {
        name: members[awaited].name().to_owned(),
        seconds: LIMIT.as_secs(),
        reason,
        log: members[awaited].log_tail(),
    })?
}

/// Reading the log costs less than a call. A log filter hides both lines or neither.
fn is_starting(member: &Member) -> bool {
    let log = member.log().since_start();
    log.contains(" listening client=") && Listeners::of_ready_line(&log).is_none()
}

fn ended(member: &mut Member) -> Option<Error> {
    Some(Error::Ended {
        status: member.ended()?.to_string(),
        name: member.name().to_owned(),
        log: member.log_tail(),
    })
}

/// Whether this one leads and serves; Err = not ready, and why.
async fn ask(endpoint: &str, setup: &Setup) -> Result<bool, String> {
    let options = Options {
        tls: setup.administrator.clone(),
        deadline: ANSWER_LIMIT,
        wait_for_server: false,
        ..Options::endpoints([endpoint])
    };
    let client = Client::new(options).map_err(|error| error.to_string())?;
    // It alone, whoever leads.
    let admin = client.only(endpoint).map_err(|error| error.to_string())?;
    let status = admin.cluster_status(ClusterStatusRequest {}).await;
    let status = status.map_err(|error| error.to_string())?;
    if status.leader_id == 0 {
        return Err("it knows no leader".to_owned());
    }
    if status.leader_id != status.member_id {
        return Ok(false);
    }
    let read = admin.list_nodes(ListNodesRequest::default()).await;
    read.map(|_| true).map_err(|error| error.to_string())
}
