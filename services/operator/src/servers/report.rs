//! Publishes the planner's explanation of why the servers are waiting. It goes to three places: the
//! ConfigMap `berth-disks`, which berthctl reads when no server answers; a Kubernetes event; and
//! the list of problems that the raft leader shows.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_conventions::reason::Reason;
use berth_disks::published::{CONFIG_MAP, FOLDERS, Location, UNDECIDED, WAITING};
use berth_operator_planner::{Facts, Inventory, Lock, Release};
use kube::{Resource, ResourceExt};
use serde_json::json;

use super::apis::{Apis, save};
use super::observe::Round;
use crate::failure::{CONFLICT, Failure};
use crate::runner::Runner;

/// The maximum number of data folders to publish. The number is limited because berthctl starts a
/// pod for each folder.
const PUBLISHED_MAX: usize = 12;
/// How long the servers must have been waiting before the operator creates a Kubernetes event about
/// it. Elections and restarts finish sooner, so they cause no event.
const EVENT_AFTER: Duration = Duration::from_secs(30);

/// Publishes the round's finding. `failure` is the error of the round's step, if it has failed.
pub async fn publish(
    apis: &Apis,
    runner: &Runner,
    round: &Round,
    failure: Option<String>,
) -> Result<(), Failure> {
    let Round {
        objects,
        facts,
        decision,
    } = round;
    let name = objects.set.annotations().get("meta.helm.sh/release-name");
    let release = Release {
        name: name.map_or("berth", String::as_str),
        namespace: &apis.namespace,
    };
    let inventory = Inventory::of(facts);
    let other_ledger = inventory.other_ledger_finding();
    runner.set_finding(
        Reason::OtherLedgerFound,
        "servers",
        other_ledger.map(|own| own.text(&release)),
    );
    let mut text = decision.finding.as_ref().map(|own| own.text(&release));
    if let Some((text, failure)) = text.as_mut().zip(failure) {
        *text += &format!(". The operator's next step fails: {failure}");
    }
    let is_lasting = facts.cluster_age > EVENT_AFTER;
    runner.set_finding(
        Reason::ServersWaiting,
        "servers",
        text.clone().filter(|_| is_lasting),
    );
    if let Some(text) = text.as_ref().filter(|_| is_lasting) {
        let note = format!("new pods get no addresses, because Berth's servers wait: {text}");
        if decision.is_outage {
            apis.report(objects.set.object_ref(&()), "RebuildWaiting", &note)
                .await;
        }
        for server in facts
            .servers
            .iter()
            .filter(|own| is_stranded_voter(facts, own))
        {
            if let Some(pod) = objects.pods.get(&server.name) {
                apis.report(pod.object_ref(&()), "ServerNotMoved", text)
                    .await;
            }
        }
    }
    let mut map = objects.disks.clone();
    let data = map.data.get_or_insert_default();
    data.insert(WAITING.to_owned(), text.unwrap_or_default());
    // While berthctl is rebuilding the cluster, do not update `UNDECIDED` (the list of other
    // ledgers) or `FOLDERS`. If berthctl is interrupted and run again, it must find the same lists.
    if facts.leader.is_some() || !matches!(facts.lock, Lock::Person(_)) {
        let undecided = BTreeSet::from_iter(inventory.undecided().into_iter().map(|(id, _)| id));
        data.insert(UNDECIDED.to_owned(), Vec::from_iter(undecided).join(" "));
        data.insert(
            FOLDERS.to_owned(),
            json!(locations(apis, facts, &inventory)).to_string(),
        );
    }
    if map == objects.disks {
        return Ok(());
    }
    match save(&apis.maps, CONFIG_MAP, map).await {
        // A conflict means that berthctl has changed the ConfigMap meanwhile. The next round reads
        // it again.
        Err(failure) if !failure.has_status(CONFLICT) => Err(failure),
        _ => Ok(()),
    }
}

fn is_stranded_voter(facts: &Facts, server: &berth_operator_planner::Server) -> bool {
    facts.record.voters.contains(&server.name)
        && server.node().is_some()
        && server.pod_node().is_none()
}

/// Returns the servers' data folders to publish for berthctl. Folders that hold another ledger, for
/// example from an earlier installation, come first. This cluster's folders follow. Each group is
/// sorted newest first.
///
/// While there is a leader, the folders that this cluster's servers use are omitted, because their
/// contents change constantly.
fn locations(apis: &Apis, facts: &Facts, inventory: &Inventory) -> Vec<Location> {
    let parent = apis.volumes_folder.clone().unwrap_or_default();
    let mut all = Vec::new();
    for data in inventory.data.iter().filter(|own| !own.folder.is_empty()) {
        let is_other_ledger = inventory.other_ledger(data).is_some();
        if facts.leader.is_none() || data.server.is_none() || is_other_ledger {
            all.push(Location {
                node: data.node.to_owned(),
                path: parent.join(data.folder).to_string_lossy().into_owned(),
                summary: data.summary.cloned(),
                is_other_ledger,
            });
        }
    }
    all.sort_by_key(|own| {
        (
            own.is_other_ledger,
            own.summary.as_ref().map(|own| own.changed_wall_ms),
        )
    });
    all.into_iter().rev().take(PUBLISHED_MAX).collect()
}
