//! `kubectl berth recover`, without a verb.

use berth_client::output::note;
use serde::Deserialize;

use super::servers::{Progress, Servers};
use super::task::{OLD_DATA, Task};
use super::{Options, Source, copy, volumes};
use crate::connection::Connection;
use crate::error::Error;
use crate::kubernetes::json::text;
use crate::output::Document;
use crate::output::view::rebuild::Plan;

/// What `berthd recover inspect` says of a volume.
#[derive(Clone, Debug, Default, Deserialize)]
struct Survivor {
    cluster_id: String,
    member_id: u64,
    last_term: u64,
    last_index: u64,
    voters: Vec<u64>,
    #[serde(skip)]
    server: String,
    #[serde(skip)]
    volume: String,
}

/// Asks only Kubernetes until the servers run again.
pub async fn run(options: Options, connection: &Connection) -> Result<Box<dyn Document>, Error> {
    let servers = options.servers(connection)?;
    let chosen = match &servers.progress {
        Some(Progress::Starting) => return options.resume(&servers, connection).await,
        Some(Progress::Stopped { survivor }) => survivor.clone(),
        None => None,
    };
    if servers.have_leader() {
        return Err(Error::with_remedy(
            "the servers have a leader, so there is nothing to recover",
            "if you have just run a recovery, check its progress with `kubectl berth recover status`",
        ));
    }
    servers.check_stoppable()?;
    if !options.plan {
        options
            .agree("The servers have no leader. Stop them, so that their data can be read and a recovery planned?")?;
    }
    servers.stop(chosen.clone())?;
    let agreed = plan(&servers, chosen.as_deref()).and_then(|(plan, source)| match options.plan {
        true => Ok((plan, None)),
        false => options.agree_to(&plan).map(|()| (plan, Some(source))),
    });
    match agreed {
        Ok((_, Some(source))) => {
            options.replace_data(&servers, source)?;
            options.start(&servers, connection).await
        }
        unchanged => {
            // After a choice their claims may be gone, and the annotation must keep it.
            if chosen.is_none() {
                note("restarting the servers with their data unchanged");
                servers.scale(servers.replicas, None)?;
            }
            Ok(Box::new(unchanged?.0))
        }
    }
}

/// `chosen`: the volume that an interrupted run took.
fn plan(servers: &Servers, chosen: Option<&str>) -> Result<(Plan, Source), Error> {
    let (volume, source, alternatives) = match chosen {
        Some(volume) => (
            volume.to_owned(),
            format!("the volume {volume}, which an earlier, interrupted run of this command chose"),
            Vec::new(),
        ),
        None => {
            let survivors = inspect(servers)?;
            let best = best(&survivors)?;
            let others = survivors.iter().filter(|other| other.volume != best.volume);
            (
                best.volume.clone(),
                describe(best),
                others.map(describe).collect(),
            )
        }
    };
    let mut arguments = vec!["recover".to_owned(), "force".into(), OLD_DATA.into()];
    arguments.extend(copy::flag(servers)?);
    let task = Task {
        arguments: [&arguments[..], &["--plan".into()]].concat(),
        old_claim: Some(volumes::claim_of(servers, &volume)?),
        ..Task::default()
    };
    let recovery = task.run(servers)?;
    let recovery = recovery.map_err(|reason| {
        Error::with_remedy(reason, "restore a backup with `kubectl berth restore`")
    })?;
    arguments.push(format!(
        "--confirm={}",
        text(&recovery["former_cluster_id"])
    ));
    let plan = Plan {
        source,
        alternatives,
        replicas: servers.replicas,
        recovery,
    };
    let source = Source {
        arguments,
        node: None,
        survivor: Some(volume),
        ignores_copy: false,
    };
    Ok((plan, source))
}

fn inspect(servers: &Servers) -> Result<Vec<Survivor>, Error> {
    let mut survivors = Vec::new();
    for volume in volumes::all(servers)?
        .into_iter()
        .filter(|volume| volume.is_in_use)
    {
        let server = volume.server;
        let is_gone =
            |hostname: &String| servers.nodes.iter().all(|node| node.hostname != *hostname);
        if let Some(hostname) = volume.hostname.filter(is_gone) {
            note(&format!(
                "skipping {server}: its volume was on the node {hostname}, which no longer exists; continuing with the other servers"
            ));
            continue;
        }
        note(&format!("reading the data of {server}"));
        let task = Task {
            arguments: vec!["recover".into(), "inspect".into(), OLD_DATA.into()],
            old_claim: Some(volumes::claim_of(servers, &volume.name)?),
            ..Task::default()
        };
        match task.run(servers)? {
            Ok(found) => survivors.push(Survivor {
                server,
                volume: volume.name,
                ..Survivor::deserialize(&found).map_err(Error::Json)?
            }),
            Err(reason) => note(&format!(
                "continuing with the other servers, because {server} has no usable data: {reason}"
            )),
        }
    }
    Ok(survivors)
}

/// The one whose log reaches farthest, as in an election.
fn best(survivors: &[Survivor]) -> Result<&Survivor, Error> {
    let restore = "restore a backup with `kubectl berth restore`";
    let best = survivors
        .iter()
        .max_by_key(|one| (one.last_term, one.last_index));
    let best = best.ok_or_else(|| Error::with_remedy("no server has usable data", restore))?;
    if let Some(other) = survivors
        .iter()
        .find(|one| one.cluster_id != best.cluster_id)
    {
        return Err(Error::with_remedy(
            format!(
                "the servers {} and {} hold data from different clusters",
                best.server, other.server
            ),
            format!(
                "delete the PersistentVolumeClaim and the pod of the server whose data is from the wrong cluster, or {restore}"
            ),
        ));
    }
    let voters = survivors
        .iter()
        .filter(|one| best.voters.contains(&one.member_id));
    if 2 * voters.count() > best.voters.len() {
        return Err(Error::with_remedy(
            "a majority of the servers still have their data, so they can elect a leader without a recovery",
            "check the servers' logs to find out why they have no leader",
        ));
    }
    Ok(best)
}

fn describe(one: &Survivor) -> String {
    let (server, volume, term, index) = (&one.server, &one.volume, one.last_term, one.last_index);
    format!("the data of {server} in the volume {volume} (last term {term}, last index {index})")
}

#[cfg(test)]
mod tests {
    use super::{Survivor, best};

    fn survivor(member_id: u64, last_term: u64, last_index: u64) -> Survivor {
        Survivor {
            member_id,
            last_term,
            last_index,
            voters: vec![1, 2, 3, 4, 5],
            ..Survivor::default()
        }
    }

    /// Promise: the highest term wins over a longer log, and of equal terms the longer log.
    #[test]
    fn the_log_that_reaches_farthest_is_taken() {
        let chosen = |survivors: &[Survivor]| best(survivors).expect("a choice").member_id;
        assert_eq!(chosen(&[survivor(1, 3, 10), survivor(2, 2, 99)]), 1);
        assert_eq!(chosen(&[survivor(1, 3, 10), survivor(2, 3, 11)]), 2);
    }

    /// Promise: no cluster is given up that still has its majority, and none is guessed from data that do not belong together.
    #[test]
    fn a_needless_or_doubtful_recovery_is_refused() {
        let refusal = |survivors: &[Survivor]| best(survivors).expect_err("refused").to_string();
        assert!(refusal(&[]).contains("kubectl berth restore"));
        assert!(refusal(&[1, 2, 3].map(|id| survivor(id, 1, 1))).contains("majority"));
        assert!(
            best(&[1, 2, 9].map(|id| survivor(id, 1, 1))).is_ok(),
            "a learner is no voter"
        );
        let stranger = Survivor {
            cluster_id: "another".into(),
            ..survivor(2, 1, 1)
        };
        assert!(refusal(&[survivor(1, 1, 1), stranger]).contains("different clusters"));
    }
}
