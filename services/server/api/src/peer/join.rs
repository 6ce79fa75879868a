//! Joins a running cluster: asks any replica, follows its hint to the leader, and receives the members.

use super::Dialer;
use berth_client::fail_open_limit;
use berth_domain::id::Endpoint;
use berth_proto::peer::v1::peer_client::PeerClient;
use berth_proto::peer::v1::{JoinRequest, JoinResponse, PeerMember};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};
use tracing::info;

/// What a new member was told.
#[derive(Clone, Debug, PartialEq)]
pub struct Joined {
    /// The cluster's identity.
    pub cluster_id: String,
    /// All members there are, the new one included.
    pub members: Vec<PeerMember>,
    /// The ledger's revision that they are of; 0 = of none.
    pub revision: u64,
}

/// It did not get in.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster said no, for good.
    #[error("the request was rejected: {0}")]
    Refused(String),
    /// Nobody said yes in time.
    #[error("no server accepted the request within {} s; a majority of the servers must be running with their data, otherwise restore a \
         backup. Last responses: {last}", PATIENCE.as_secs())]
    Nobody {
        /// What each replica answered last.
        last: String,
    },
}

/// An election and a restart of the leader fit in.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(500);
/// A hint is at most one election old, so the leader is found in one or two steps.
const HINTS_MAX: usize = 3;
/// One try: the leader answers after the membership change is committed.
pub(super) const ANSWER: Duration = Duration::from_secs(15);

/// How long a peer has to name its cluster. It may be starting too, and servers that come back together must not wait long for each other.
const IDENTIFY_WITHIN: Duration = Duration::from_millis(500);

/// What one replica answered.
enum Answer {
    Joined(Joined),
    Ask(Endpoint),
    Later(String),
}

/// Asks until somebody says yes, or no for good. A request that names no cluster asks only which one this is.
pub async fn ask(
    endpoints: &[Endpoint],
    dialer: &Dialer,
    request: &JoinRequest,
) -> Result<Joined, Error> {
    let begun = Instant::now();
    loop {
        match once(endpoints, dialer, request).await {
            Err(Error::Nobody { last }) if begun.elapsed() < PATIENCE => {
                info!(reason = last, "cannot join the cluster yet; retrying")
            }
            answer => return answer,
        }
        sleep(PAUSE).await;
    }
}

/// Asks each once, following hints to the leader.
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
    let last = match answers.is_empty() {
        true => "no leader was found among the other servers".to_owned(),
        false => answers.join("; "),
    };
    Err(Error::Nobody { last })
}

/// Which cluster each of these is of, as far as they answer at once.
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
    match timeout(ANSWER, client.join(request.clone())).await {
        Ok(Ok(response)) => read(response.into_inner()),
        Ok(Err(status)) if is_final(&status) => Err(Error::Refused(status.message().into())),
        Ok(Err(status)) => Ok(Answer::Later(status.message().into())),
        Err(_) => Ok(Answer::Later(format!(
            "no answer within {} s",
            ANSWER.as_secs()
        ))),
    }
}

/// No repetition changes the answer. Replicas of an older release say a malformed name or endpoint in the second way.
pub(crate) fn is_final(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::PermissionDenied | Code::InvalidArgument
    )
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
