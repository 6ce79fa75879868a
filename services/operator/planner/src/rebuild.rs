//! Rebuilds the raft cluster after a majority of the voters have lost their data. One server
//! creates a new cluster from the best remaining data. That server then adds the claims (static
//! addresses) from a backup that the operator keeps in Kubernetes.

use std::time::Duration;

use berth_disks::{Candidate, Lineage, choose};

use crate::data::{Data, Inventory};
use crate::decision::Step;
use crate::facts::{Facts, Server};
use crate::finding::{Finding, Fix};
use crate::goal::{Goal, REPORTED_WITHIN, start_any_server};
use crate::obstacles::{self, STARTED_WITHIN, before_a_command, can_build, silent_nodes};
use crate::record::Order;
use crate::recording;

/// How long a majority of the voters' data must have been lost before a rebuild starts. This is
/// longer than a lease lasts, and longer than Kubernetes takes to delete the pods of a missing
/// Node.
const LOST_FOR: Duration = Duration::from_secs(120);

pub fn plan<'a>(facts: &'a Facts, inventory: &'a Inventory) -> Goal<'a> {
    if let Some(goal) = wait_for_builder(facts) {
        return goal;
    }
    let (source, notes) = choose_source(facts, inventory);
    let cause = describe_loss(facts, inventory, source);
    let wait =
        |more: &str, fixes: Vec<Fix>| Goal::waiting(Finding::new(format!("{cause}{more}"), fixes));
    let Some(machines) = &facts.running_machines else {
        return wait("", Vec::new())
            .with((facts.cluster_age >= REPORTED_WITHIN).then_some(Step::Probe));
    };
    if !machines.is_empty() {
        return wait(
            "",
            machines.iter().cloned().map(Fix::RestartKubelet).collect(),
        );
    }
    let mut nodes = facts.nodes.iter();
    if let Some((name, _)) = nodes.find(|(_, node)| node.report.iter().any(|own| own.has_leader)) {
        let more = format!(
            ", but the agent of node {name} still has a leader. Repair the network, or switch the old servers' machines off"
        );
        return wait(&more, Vec::new());
    }
    if let Some((reason, command)) = command_to_run(facts, inventory, source) {
        let mut fixes = before_a_command(facts, source.map(|data| data.node).into_iter());
        // If the advice is to run `kubectl berth recover` on the surviving data (`source`), start a
        // server on that data now. This shows whether the data is intact.
        let source = source.filter(|_| command == Fix::Recover);
        fixes.push(command);
        return Goal {
            placements: source
                .map(|data| start_on(facts, data).0.placements)
                .unwrap_or_default(),
            step: facts.order().map(|_| Step::Unlock),
            ..wait(
                &format!(". Berth does not rebuild by itself, because {reason}"),
                fixes,
            )
        };
    }
    let is_due = facts.loss_age >= LOST_FOR;
    let (mut goal, builder) = match source {
        Some(data) => start_on(facts, data),
        None => {
            let goal = start_any_server(facts, is_due);
            (goal, facts.servers.iter().find(|own| can_build(facts, own)))
        }
    };
    let fixes = goal.finding.fixes.into_iter().chain(silent_nodes(facts));
    let more = ". A rebuild starts by itself when that has lasted for two minutes";
    goal.finding = Finding::new(format!("{cause}{more}"), fixes);
    let order = builder.filter(|_| is_due).and_then(|builder| {
        Some(Order {
            cluster: facts.unused_cluster_id.clone(),
            copy_revision: facts.copy.as_ref()?.summary.revision,
            builder: recording::host_of(facts, builder)?,
            replaces: inventory.newest?.cluster_id.clone(),
        })
    });
    goal.step = order
        .map(|order| Step::Rebuild { order, notes })
        .or(goal.step);
    goal
}

/// Returns a goal that waits for the server that was ordered to rebuild the cluster. Returns `None`
/// if no order is pending, or if that server has finished or is unable to rebuild.
fn wait_for_builder(facts: &Facts) -> Option<Goal<'static>> {
    let order = facts.pending_order()?;
    let claim_uid = order.builder.claim_uid.as_ref();
    let server = facts
        .servers
        .iter()
        .find(|own| can_build(facts, own) && own.claim_uid() == claim_uid)?;
    if server
        .summary()
        .is_some_and(|own| own.cluster_id == order.cluster)
    {
        return None;
    }
    let inspect =
        (facts.cluster_age > STARTED_WITHIN).then(|| Fix::InspectServer(server.name.clone()));
    let place = obstacles::place(server);
    let cause = format!("{place} is rebuilding the cluster. The backup store must answer for that");
    Some(Goal::waiting(Finding::new(cause, inspect)))
}

/// Chooses the data to rebuild from: the best readable data that belongs to this installation. If
/// newer data exists but is not used, this also returns notes that say so.
///
/// The data of the newest cluster's members is considered on any node. Other data is considered
/// only if its node can run a server.
fn choose_source<'a>(
    facts: &Facts,
    inventory: &'a Inventory,
) -> (Option<&'a Data<'a>>, Vec<String>) {
    let Some(newest) = inventory.newest else {
        return (None, Vec::new());
    };
    let mut described = Vec::new();
    let mut candidates = Vec::new();
    for data in &inventory.data {
        if let Some(summary) = data.summary.filter(|own| inventory.is_ours(own)) {
            let is_running = data.server.is_some_and(|own| own.disk.is_some());
            let is_at_hand = is_running || facts.nodes[data.node].is_usable();
            let obstacle = if data.damage.is_some() {
                Some("they are damaged")
            } else {
                (!is_at_hand && !newest.has_member(summary)).then_some("that node takes no server")
            };
            candidates.push(Candidate {
                obstacle: obstacle.map(str::to_owned),
                ..Candidate::data(format!("node {}", data.node), summary)
            });
            described.push(data);
        }
    }
    let lineage = Lineage {
        summary: newest.clone(),
        former_ids: Vec::new(),
    };
    let choice = choose(&candidates, Some(&lineage));
    (choice.source.map(|at| described[at]), choice.unused)
}

fn describe_loss(facts: &Facts, inventory: &Inventory, source: Option<&Data>) -> String {
    let record = &facts.record;
    let mut parts = vec!["the data of a majority of the voters are lost".to_owned()];
    for name in &record.voters {
        let node = record.hosts.get(name).map(|host| host.node.as_str());
        let node = node.or_else(|| facts.server(name)?.node());
        parts.push(match node {
            Some(node) if facts.nodes.contains_key(node) => {
                format!("{name} last ran on node {node}")
            }
            Some(node) => format!("{name} last ran on node {node}, which was deleted"),
            None => format!("{name} has no node"),
        });
    }
    let damaged = inventory.data.iter().filter(|data| data.damage.is_some());
    parts.extend(damaged.chain(source).map(Data::to_string));
    parts.join("; ")
}

/// Returns `None` if an automatic rebuild is allowed. Otherwise returns the reason why not, and a
/// command for the administrator to run. The command is the one that loses the least data.
fn command_to_run(
    facts: &Facts,
    inventory: &Inventory,
    source: Option<&Data>,
) -> Option<(String, Fix)> {
    let mounted = inventory.data.iter().filter(|data| data.server.is_some());
    let undecided = inventory.undecided();
    let is_undecided = |id: String| undecided.iter().any(|(other, _)| *other == id);
    if let Some(data) = mounted
        .clone()
        .find(|own| inventory.other_ledger(own).is_some_and(is_undecided))
    {
        return Some((
            format!("{data}, which belong to an earlier installation"),
            Fix::ContinueOtherLedger,
        ));
    }
    let copy = facts
        .copy
        .as_ref()
        .filter(|own| inventory.is_ours(&own.summary));
    let command = match (source, copy) {
        (Some(_), _) => Fix::Recover,
        (None, Some(_)) => Fix::Restore,
        (None, None) => Fix::BeginAnew,
    };
    // Unreadable data might be repairable, so an automatic rebuild normally must not discard it.
    // There are two exceptions:
    // - Another member has everything that the unreadable data contained.
    // - An administrator has deleted the PVC of the unreadable data.
    let mut damaged = mounted.filter(|data| data.damage.is_some());
    let has_everything = source.and_then(|data| data.summary).is_some_and(|own| {
        let mut lost = damaged.clone().flat_map(|data| data.summary);
        let is_member = inventory
            .newest
            .is_some_and(|newest| newest.has_member(own));
        is_member && own.has_whole_history && lost.all(|other| other.revision <= own.revision)
    });
    let reason = if !facts.settings.may_rebuild {
        "the Helm value server.autoRebuild is false"
    } else if facts.record.is_unconfirmed || facts.record.hosts.is_empty() {
        "Kubernetes may have forgotten nodes with newer data, as after a restore. If you know of any, bring them back"
    } else if !has_everything && damaged.next().is_some() {
        "the unreadable data may be repairable"
    } else {
        match copy {
            Some(copy) => copy.objection.as_deref()?,
            None => "Kubernetes has no copy of the claims and settings",
        }
    };
    Some((reason.to_owned(), command))
}

/// Returns a goal that starts a server on `source`, the data to rebuild from. The second value is
/// that server. It is `None` until the server is running on `source` and is able to rebuild.
fn start_on<'a>(facts: &'a Facts, source: &Data<'a>) -> (Goal<'a>, Option<&'a Server>) {
    let owner = source.summary.and_then(|own| facts.server(&own.server));
    let servers = source.server.into_iter().chain(owner).chain(&facts.servers);
    let best = servers.min_by_key(|own| obstacles::fixes_for_pod_name(facts, own).len());
    let placements = Vec::from_iter(best.map(|server| source.placement(server)));
    let fixes = best
        .into_iter()
        .flat_map(|own| obstacles::fixes_for_data(facts, own, source));
    let is_there = placements.iter().all(|own| own.is_met());
    let goal = Goal {
        placements,
        ..Goal::waiting(Finding::new("", fixes))
    };
    (goal, best.filter(|own| is_there && can_build(facts, own)))
}
