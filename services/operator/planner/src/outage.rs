//! Chooses the operator's next step after the raft cluster has lost its leader. The first case that
//! applies is used:
//! 1. A majority of the voters still have their data on disk. The planner restarts the servers on
//!    that data.
//! 2. A disk might hold a member's data, but its contents have not been reported yet. The planner
//!    waits for that report.
//! 3. A majority of the voters have lost their data. The module `rebuild` takes over.

use std::time::Duration;

use berth_disks::{State, Summary};

use crate::data::{Data, Inventory, has_reported};
use crate::decision::{Decision, Step};
use crate::facts::{Facts, Server};
use crate::finding::{Finding, Fix};
use crate::goal::{Goal, pursue};
use crate::obstacles::{self, STARTED_WITHIN};
use crate::record::Host;
use crate::volumes::{self, Placement};
use crate::{order, rebuild};

/// If a server's pod is Ready, a leader should exist. If the operator still reaches no leader for
/// this long, it assumes that its own connection to the servers is broken.
///
/// The pods of a dead node also stay Ready until Kubernetes notices the failure. This timeout is
/// longer than that delay.
const CUT_OFF_AFTER: Duration = Duration::from_secs(60);

pub fn plan(facts: &Facts, inventory: &Inventory) -> Decision {
    // A server's pod is Ready only while that server can reach a leader.
    let is_reachable = |own: &&Server| facts.node_of(own).is_some_and(|node| !node.is_silent());
    let mut ready = facts.servers.iter().filter(|own| own.is_ready());
    if let Some(server) = ready.find(is_reachable).filter(|_| facts.leader.is_none()) {
        return cut_off(facts, server);
    }
    let mut goal = restart_majority(facts, inventory)
        .or_else(|| wait_for_disks(facts, inventory))
        .unwrap_or_else(|| rebuild::plan(facts, inventory));
    if facts.order().is_some() {
        let Finding { cause, fixes } = goal.finding;
        goal.finding = Finding::new(cause, obstacles::silent_nodes(facts).chain(fixes));
    }
    goal.step = order::record_order(facts, inventory).or(goal.step);
    pursue(facts, goal)
}

fn cut_off(facts: &Facts, server: &Server) -> Decision {
    let is_cut_off = facts.cluster_age > CUT_OFF_AFTER && server.age > CUT_OFF_AFTER;
    let cause = format!(
        "{} is ready, but the operator reaches no leader. If this lasts, open TCP 7400 between the nodes",
        obstacles::place(server)
    );
    // Keep taking the usual steps, such as adding servers. A second operator can then start on a
    // new server's node, and may be able to reach the leader from there.
    let goal = Goal {
        placements: volumes::recorded_placements(facts),
        finding: Finding::new(cause, []),
        step: (facts.operators.working > 1).then_some(Step::GiveWay),
    };
    let decision = pursue(facts, goal);
    Decision {
        step: decision.step.filter(|_| is_cut_off),
        finding: decision.finding,
        is_outage: false,
        is_cut_off,
    }
}

/// One raft voter's data on disk, and the server that would be started on that data.
struct Voter<'a> {
    data: &'a Data<'a>,
    summary: &'a Summary,
    placement: Placement<'a>,
    fixes: Vec<Fix>,
}

/// Returns a goal that restarts a majority of the voters on their existing data. If several
/// majorities are possible, it prefers the one that needs the fewest manual fixes. A tie goes to
/// the one that needs the fewest new PVCs.
///
/// This is safe, because starting a server on a folder moves no data and changes no raft vote. Raft
/// itself still decides whether the restarted servers can elect a leader.
fn restart_majority<'a>(facts: &'a Facts, inventory: &'a Inventory) -> Option<Goal<'a>> {
    let newest = inventory.newest?;
    let voters = voters(facts, inventory, newest);
    let subsets = (1..1_usize << voters.len()).map(|bits| {
        let numbered = voters.iter().enumerate();
        Vec::from_iter(
            numbered
                .filter(|(at, _)| bits >> at & 1 == 1)
                .map(|(_, voter)| voter),
        )
    });
    let is_majority = |subset: &Vec<&Voter>| {
        let is_apart = |own: &&Voter| {
            let conflicts = subset.iter().filter(|other| {
                other.data.node == own.data.node
                    || other.placement.server.name == own.placement.server.name
            });
            conflicts.count() == 1
        };
        let summaries = Vec::from_iter(subset.iter().map(|own| own.summary));
        subset.iter().all(is_apart) && newest.can_elect(&summaries)
    };
    let majority = subsets.filter(is_majority).min_by_key(|subset| {
        let fixes: usize = subset.iter().map(|own| own.fixes.len()).sum();
        let moves = subset.iter().filter(|own| !own.placement.is_met()).count();
        (fixes, moves, usize::MAX - subset.len())
    })?;
    let describe = |own: &&Voter| match own.data.server {
        Some(server) => format!(
            "{}, and its data are still there",
            obstacles::describe(server)
        ),
        None => own.data.to_string(),
    };
    let mut cause = Vec::from_iter(majority.iter().map(describe)).join("; ");
    let mut fixes = Vec::from_iter(majority.iter().flat_map(|own| own.fixes.clone()));
    let has_waited =
        |own: &&Voter| own.placement.is_met() && own.placement.server.age > STARTED_WITHIN;
    if fixes.is_empty() && facts.cluster_age > STARTED_WITHIN && majority.iter().all(has_waited) {
        cause += ", but no leader is elected. The servers must reach each other on TCP 7401";
        fixes.push(Fix::InspectServer(
            majority[0].placement.server.name.clone(),
        ));
    }
    Some(Goal {
        placements: majority.iter().map(|own| own.placement).collect(),
        finding: Finding::new(cause, fixes),
        step: None,
    })
}

/// Returns each voter of the newest cluster whose data can be read from a disk.
fn voters<'a>(facts: &'a Facts, inventory: &'a Inventory, newest: &Summary) -> Vec<Voter<'a>> {
    let mut voters = Vec::new();
    for data in &inventory.data {
        let Some(summary) = data.summary else {
            continue;
        };
        let is_refused = data.server.is_some_and(|own| own.has_state(State::Retired));
        // If a member has several folders, only the newest may be used. An older folder lacks the
        // raft votes that the member has cast since.
        let mut others = inventory.data.iter().flat_map(|other| other.summary);
        let has_newer = others.any(|other| {
            newest.has_voter(other)
                && other.member_id == summary.member_id
                && other.index > summary.index
        });
        let is_voter = inventory.is_ours(summary) && newest.has_voter(summary);
        // Raft peers know a member by its server's name, so the member's data must normally go back
        // to the same server. A cluster with a single member is the exception: there are no peers,
        // so any server can use the data. If no server has mounted that data, prefer `berth-0`, so
        // that the StatefulSet can shrink.
        let is_alone = newest.voters.len() + newest.learners.len() == 1;
        let first = facts.servers.first();
        let first = first.filter(|own| is_alone && facts.silent_node_of(own).is_none());
        let mounted = data
            .server
            .filter(|own| is_alone || own.name == summary.server);
        let server = mounted.or(first).or_else(|| facts.server(&summary.server));
        if let Some(server) =
            server.filter(|_| is_voter && !is_refused && !has_newer && data.damage.is_none())
        {
            voters.push(Voter {
                data,
                summary,
                placement: data.placement(server),
                fixes: obstacles::fixes_for_data(facts, server, data),
            });
        }
    }
    // A cluster has at most four voters, even during a membership change. But copied folders can
    // add more entries, and the caller tries every subset of this list. So limit its length.
    voters.truncate(8);
    voters
}

/// Returns a goal that waits until the contents of certain disks have been reported. These are the
/// disks that might hold a raft member's data, and that no node or server has described yet.
/// Returns `None` if there is no such disk.
fn wait_for_disks<'a>(facts: &'a Facts, inventory: &Inventory) -> Option<Goal<'a>> {
    let record = &facts.record;
    let is_unread = |node: &str, folder: &str| {
        let mut found = inventory
            .data
            .iter()
            .filter(|own| own.node == node && own.folder == folder);
        facts.nodes.contains_key(node)
            && (!has_reported(facts, node)
                || found.any(|own| own.summary.is_none() && own.damage.is_none()))
    };
    let mut placements = volumes::recorded_placements(facts);
    let mut causes = Vec::new();
    let mut fixes = Vec::new();
    for server in &facts.servers {
        let claimed = server
            .claim
            .as_ref()
            .and_then(|claim| claim.volume.as_ref());
        let is_member = record.has_member(&server.name) || record.voters.is_empty();
        let is_awaited = claimed.is_some_and(|volume| match &volume.node {
            _ if volume.is_missing => false,
            Some(node) if !volume.folder.is_empty() => is_unread(node, &volume.folder),
            Some(node) => server.disk.is_none() && facts.nodes.contains_key(node),
            None => server.disk.is_none(),
        });
        let host = record.hosts.get(&server.name);
        if is_member && is_awaited {
            let node = server.node().filter(|name| facts.nodes.contains_key(*name));
            if let Some(node) = node.filter(|node| placements.iter().all(|own| own.node != *node)) {
                let folder = server.folder();
                placements.push(Placement {
                    server,
                    node,
                    folder,
                });
            }
            causes.push(obstacles::describe(server));
            fixes.extend(obstacles::fixes_for_server(facts, server, node));
        } else if let Some(host) =
            host.filter(|own| !own.folder.is_empty() && is_unread(&own.node, &own.folder))
        {
            causes.push(format!("{} last ran on node {}", server.name, host.node));
            if facts.nodes[&host.node].is_silent() {
                fixes.extend(obstacles::fixes_for_node(facts, &host.node));
            } else if has_reported(facts, &host.node) {
                // The node has reported the folder, but not what it contains. Start a server on the
                // folder to find out.
                let Host { node, folder, .. } = host;
                placements.retain(|own| own.node != node);
                placements.push(Placement {
                    server,
                    node,
                    folder,
                });
                fixes.extend(obstacles::fixes_for_server(facts, server, Some(node)));
            } else if facts.loss_age > STARTED_WITHIN {
                fixes.push(Fix::InspectAgent(host.node.clone()));
            }
        }
    }
    let cause = format!("{}. The newest data may be there", causes.join("; "));
    (!causes.is_empty()).then(|| Goal {
        placements,
        ..Goal::waiting(Finding::new(cause, fixes))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decision::Marks;
    use crate::facts::{Claim, Node, Operators, Pod, Settings};
    use crate::plan::plan;
    use crate::record::Record;
    use berth_disks::{Disk, Folder};

    /// Promise: an operator that cannot reach a ready server for a minute gives way to another, or else adds the server beside which
    /// another can start. It does nothing during a shorter interruption (the control).
    #[test]
    fn an_operator_that_is_cut_off_gets_help() {
        let step = |working, age_s| {
            let age = Duration::from_secs(age_s);
            let pod = Pod {
                node: Some("n1".into()),
                is_ready: true,
                marks: Marks {
                    start: Some("existing".into()),
                    ..Marks::default()
                },
                ..Pod::default()
            };
            let server = Server {
                name: "berth-0".into(),
                pod: Some(pod),
                age,
                ..Server::default()
            };
            let facts = Facts {
                settings: Settings {
                    wanted: 3,
                    size: 1,
                    follows_nodes: true,
                    ..Settings::default()
                },
                nodes: ["n1", "n2"]
                    .map(|name| (name.to_owned(), Node::default()))
                    .into(),
                servers: vec![server],
                operators: Operators {
                    size: working,
                    working,
                    ..Operators::default()
                },
                has_begun: true,
                cluster_age: age,
                ..Facts::default()
            };
            plan(&facts).step
        };
        assert_eq!(step(2, 61), Some(Step::GiveWay));
        assert_eq!(step(1, 61), Some(Step::ScaleServers(2)));
        assert_eq!(step(2, 59), None);
    }

    /// Promise: if a new cluster's leader has not answered the operator yet, the finding does not
    /// say that its data is lost. Control: the same data on another PVC is not trusted.
    #[test]
    fn a_new_cluster_is_not_called_lost() {
        let cause = |chosen_claim: &str| {
            let summary = Summary {
                cluster_id: "new".into(),
                first_cluster_id: "new".into(),
                member_id: 1,
                server: "berth-0".into(),
                voters: vec![1],
                ..Summary::default()
            };
            let server = Server {
                name: "berth-0".into(),
                pod: Some(Pod {
                    node: Some("n1".into()),
                    ..Pod::default()
                }),
                claim: Some(Claim {
                    uid: "first".into(),
                    ..Claim::default()
                }),
                disk: Some(Disk {
                    state: State::Running,
                    own: Folder {
                        name: String::new(),
                        summary: Some(summary),
                    },
                    ..Disk::default()
                }),
                ..Server::default()
            };
            let facts = Facts {
                nodes: [("n1".to_owned(), Node::default())].into(),
                servers: vec![server],
                record: Record {
                    voters: ["berth-0".to_owned()].into(),
                    bootstrap_claim: Some(chosen_claim.to_owned()),
                    ..Record::default()
                },
                has_begun: true,
                ..Facts::default()
            };
            plan(&facts).finding.expect("there is no leader").cause
        };
        let new = cause("first");
        assert!(new.ends_with("its data are still there"), "{new}");
        let unknown = cause("another");
        assert!(unknown.contains("are lost"), "{unknown}");
    }
}
