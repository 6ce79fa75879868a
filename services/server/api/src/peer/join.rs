//! Joins a running cluster. The new member contacts any replica, follows its redirect to the
//! leader, and receives the list of members.

use super::Dialer;
use berth_client::fail_open_limit;
use berth_domain::id::Endpoint;
use berth_proto::peer::v1::peer_client::PeerClient;
use berth_proto::peer::v1::{JoinRequest, JoinResponse, PeerMember};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};
use tracing::info;

/// The reply to a successful request to join the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Joined {
    /// The cluster's ID.
    pub cluster_id: String,
    /// All members of the cluster, including the one that has just joined.
    pub members: Vec<PeerMember>,
    /// The ledger revision at which `members` was read, or 0 if the list is not tied to a revision.
    pub revision: u64,
}

/// The reason why a server could not join the cluster.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster rejected the request permanently.
    #[error("the request was rejected: {0}")]
    Refused(String),
    /// No replica accepted the request before the time limit.
    #[error("no server accepted the request within {} s; a majority of the servers must be running with their data, otherwise restore a \
         backup. Last responses: {last}", JOIN_TIMEOUT.as_secs())]
    Nobody {
        /// The most recent response from each replica.
        last: String,
    },
}

/// How long a new member keeps trying to join. This is enough for an election and a restart of the
/// leader.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two rounds of attempts to join.
const PAUSE: Duration = Duration::from_millis(500);
/// The maximum number of replicas tried when following redirects to the leader. A redirect is at
/// most one election out of date, so one or two steps are normally enough.
const HINTS_MAX: usize = 3;
/// The timeout for one join request. The leader only replies after the membership change is
/// committed.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// How long to wait for another server to report its cluster ID. The wait is short because that
/// server may be starting too, and servers that restart together must not hold each other up.
const IDENTIFY_WITHIN: Duration = Duration::from_millis(500);

/// One replica's response to a join request: success, a redirect to the leader, or a reason to
/// retry later.
enum Answer {
    Joined(Joined),
    Ask(Endpoint),
    Later(String),
}

/// Sends a join request repeatedly. Stops when the request is accepted or permanently rejected, or
/// after `JOIN_TIMEOUT`. A request without a cluster ID only asks for that ID.
pub async fn ask(
    endpoints: &[Endpoint],
    dialer: &Dialer,
    request: &JoinRequest,
) -> Result<Joined, Error> {
    let begun = Instant::now();
    loop {
        match once(endpoints, dialer, request).await {
            Err(Error::Nobody { last }) if begun.elapsed() < JOIN_TIMEOUT => {
                info!(reason = last, "cannot join the cluster yet; retrying")
            }
            answer => return answer,
        }
        sleep(PAUSE).await;
    }
}

/// Sends a join request to each endpoint once, following redirects to the leader, and stops at the
/// first one that accepts it.
pub(crate) async fn once(
    endpoints: &[Endpoint],
    dialer: &Dialer,
    request: &JoinRequest,
) -> Result<Joined, Error> {
    let mut answers = Vec::new();
    for endpoint in endpoints {
        let mut asked = endpoint.clone();
        for _ in 0..HINTS_MAX {
            match ask_one(&asked, dialer, request).await? {
                Answer::Joined(joined) => return Ok(joined),
                Answer::Ask(leader) if leader != asked => asked = leader,
                Answer::Ask(_) => {
                    answers.push(format!(
                        "{asked} redirected the request to itself, but is not acting as the leader"
                    ));
                    break;
                }
                Answer::Later(reason) => {
                    answers.push(format!("{asked}: {reason}"));
                    break;
                }
            }
        }
    }
    let last = if answers.is_empty() {
        "no leader was found among the other servers".to_owned()
    } else {
        answers.join("; ")
    };
    Err(Error::Nobody { last })
}

/// Returns the cluster ID of each of these endpoints. Those that do not reply within
/// `IDENTIFY_WITHIN` are left out.
pub async fn clusters(
    endpoints: Vec<Endpoint>,
    dialer: &Dialer,
    name: &str,
) -> Vec<(Endpoint, String)> {
    let request = JoinRequest {
        name: name.into(),
        ..JoinRequest::default()
    };
    let asked = endpoints.into_iter().map(|endpoint| async {
        let limit = fail_open_limit(IDENTIFY_WITHIN);
        let answer = timeout(limit, ask_one(&endpoint, dialer, &request)).await;
        match answer {
            Ok(Ok(Answer::Joined(joined))) => Some((endpoint, joined.cluster_id)),
            _ => None,
        }
    });
    let answers = futures::future::join_all(asked).await;
    answers.into_iter().flatten().collect()
}

async fn ask_one(
    endpoint: &Endpoint,
    dialer: &Dialer,
    request: &JoinRequest,
) -> Result<Answer, Error> {
    let channel = match dialer.connect(endpoint).await {
        Ok(channel) => channel,
        Err(error) => return Ok(Answer::Later(error.to_string())),
    };
    let mut client = PeerClient::new(channel);
    match timeout(REQUEST_TIMEOUT, client.join(request.clone())).await {
        Ok(Ok(response)) => read(response.into_inner()),
        Ok(Err(status)) if is_final(&status) => Err(Error::Refused(status.message().into())),
        Ok(Err(status)) => Ok(Answer::Later(status.message().into())),
        Err(_) => Ok(Answer::Later(format!(
            "no answer within {} s",
            REQUEST_TIMEOUT.as_secs()
        ))),
    }
}

/// Returns true if retrying a join request cannot change this error.
pub(crate) fn is_final(status: &Status) -> bool {
    status.code() == Code::PermissionDenied
}

fn read(response: JoinResponse) -> Result<Answer, Error> {
    let JoinResponse {
        accepted,
        reason,
        leader_peer_endpoint,
        cluster_id,
        members,
        revision,
    } = response;
    if accepted {
        return Ok(Answer::Joined(Joined {
            cluster_id,
            members,
            revision,
        }));
    }
    match Endpoint::new(&leader_peer_endpoint) {
        Ok(leader) if !leader.as_str().is_empty() => Ok(Answer::Ask(leader)),
        _ => Ok(Answer::Later(reason)),
    }
}
