//! The histories and digests of all members, when nothing goes on any more.

use crate::ground::{Ground, Member};
use crate::record::{Group, Record};
use berth_proto::v1::admin_client::AdminClient;
use berth_proto::v1::{LedgerDigestRequest, ListNodesRequest, WatchHistoryRequest};
use berth_testkit::polling::{PATIENCE, wait_within};
use std::time::Duration;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// One question; a member that is stuck must not hold the others up.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Fetches them into the record. All members must run, and must come to one end.
pub fn fetch(ground: &Ground, record: &mut Record) {
    try_fetch(ground, record).unwrap_or_else(|why| panic!("{why}"));
}

/// The same of a cluster that may be broken for good; Err = how.
pub fn try_fetch(ground: &Ground, record: &mut Record) -> Result<(), String> {
    let (_, target) =
        wait_within(PATIENCE, || read_revision(ground)).map_err(|_| "nobody answers a read")?;
    let are_there = wait_within(PATIENCE, || {
        let mut views = ground.views().into_iter();
        views.all(|view| view.is_some_and(|view| view.history >= target))
    });
    if are_there.is_err() {
        return Err(format!(
            "not all members come to revision {target}: {:?}",
            ground.views()
        ));
    }
    for member in &ground.members {
        let groups = fetch_history(ground, member, target)?;
        record
            .histories
            .insert(format!("member {}", member.number()), groups);
    }
    // Housekeeping may go on; they are asked until they stand at the same entry.
    let agreed = wait_within(PATIENCE, || {
        let endpoints = ground.members.iter().map(Member::endpoint).collect();
        let Ok(digests) = ground.network().ask(|| digests(endpoints)) else {
            return false;
        };
        let (index, _) = digests[0];
        let agreed = digests.iter().all(|(other, _)| *other == index);
        let named = (1..)
            .zip(digests)
            .map(|(number, digest)| (format!("member {number}"), digest));
        record.digests = named.collect();
        agreed
    });
    agreed.map_err(|_| {
        format!(
            "the members do not come to stand at one entry: {:?}",
            record.digests
        )
    })
}

/// Fetches only the leader's history, for a cluster whose other members may be broken.
pub fn fetch_from_leader(ground: &Ground, record: &mut Record) {
    let (leader, target) = ground.until("a served read", || read_revision(ground));
    let groups = fetch_history(ground, leader, target).unwrap_or_else(|why| panic!("{why}"));
    record
        .histories
        .insert(format!("member {}", leader.number()), groups);
}

/// The leader, and the revision of a read that asks a quorum: a new leader may not have applied all that is committed.
fn read_revision(ground: &Ground) -> Option<(&Member, u64)> {
    let leader = &ground.members[ground.leader()?.0 - 1];
    let endpoint = leader.endpoint();
    let answer = ground.network().ask(|| async {
        let question = async {
            admin(endpoint)
                .await?
                .list_nodes(ListNodesRequest::default())
                .await
        };
        tokio::time::timeout(ANSWER_WITHIN, question).await
    });
    Some((leader, answer.ok()?.ok()?.into_inner().revision))
}

fn fetch_history(ground: &Ground, member: &Member, target: u64) -> Result<Vec<Group>, String> {
    let endpoint = member.endpoint();
    let asked = ground.network().ask(|| async {
        let groups = history(endpoint, target);
        tokio::time::timeout(PATIENCE, groups).await
    });
    let why = match asked {
        Ok(Ok(groups)) => return Ok(groups),
        Ok(Err(status)) => status.to_string(),
        Err(_) => "it does not end in time".to_owned(),
    };
    Err(format!(
        "the history of member {} up to {target}: {why}",
        member.number()
    ))
}

async fn admin(endpoint: String) -> Result<AdminClient<Channel>, Status> {
    let channel = Endpoint::from_shared(endpoint)
        .expect("an endpoint")
        .connect()
        .await;
    let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(AdminClient::new(channel).max_decoding_message_size(64 << 20))
}

/// From the first group to the target.
async fn history(endpoint: String, target: u64) -> Result<Vec<Group>, Status> {
    let mut admin = admin(endpoint).await?;
    let watch = admin
        .watch_history(WatchHistoryRequest { after_revision: 0 })
        .await?;
    let mut groups = Vec::new();
    let mut stream = watch.into_inner();
    while (groups.len() as u64) < target {
        match stream.message().await? {
            Some(group) => groups.push(Group::from(group)),
            None => break,
        }
    }
    Ok(groups)
}

async fn digests(endpoints: Vec<String>) -> Result<Vec<(u64, String)>, Status> {
    let mut digests = Vec::new();
    for endpoint in endpoints {
        let digest = admin(endpoint)
            .await?
            .ledger_digest(LedgerDigestRequest {})
            .await?;
        let digest = digest.into_inner();
        digests.push((digest.applied_index, digest.digest));
    }
    Ok(digests)
}
