//! Models the server processes, raft's membership, and the agents' choice of a cluster.

use std::rc::Rc;

use berth_conventions::rebuild::RebuildOrder;
use berth_disks::{State, Summary};
use berth_operator_planner::SERVERS;

use crate::world::{Data, Ledger, Storage, World};

/// How long an election, a rebuild, and the copying of the history each take.
const WORK_S: u64 = 4;
/// How long a recovery waits for the report of a deleted Node.
const GIVEN_UP_AFTER_S: u64 = 100;
/// The least number of revisions that a recovery skips.
const JUMP_MIN: u64 = 1 << 40;

/// Advances the servers and the agents by one second.
pub fn tick(world: &mut World) {
    for (at, name) in SERVERS.into_iter().enumerate() {
        let state = open(world, at);
        if let Some(process) = world.processes[at]
            .as_mut()
            .filter(|own| own.state != state)
        {
            process.state = state;
            process.since_s = world.now_s;
            world.note(|| format!("{name} is {state:?}"));
        }
    }
    elect(world);
    for at in Vec::from_iter(world.leaders().map(|(at, _)| at)) {
        lead(world, at);
    }
    run_agents(world);
}

/// Returns true if the server reaches a leader, and has its vote or is the second of two servers.
pub fn is_ready(world: &World, at: usize) -> bool {
    let has_leader = world.processes[at]
        .as_ref()
        .is_some_and(|own| own.leader.is_some());
    let summary = world.data(at).map(|data| &data.summary);
    has_leader
        && summary
            .is_some_and(|own| own.has_voter(own) || own.has_whole_history && own.voters.len() == 1)
}

/// Returns the data of the other servers that run a replica.
fn peers(world: &World, at: usize) -> impl Iterator<Item = (usize, &Data)> {
    let runs = move |other: &usize| *other != at && is_running(world, *other);
    (0..3)
        .filter(runs)
        .filter_map(|other| Some((other, world.data(other)?)))
}

fn is_running(world: &World, at: usize) -> bool {
    world.processes[at]
        .as_ref()
        .is_some_and(|own| own.state == State::Running)
}

pub fn is_same_cluster(own: &Summary, other: &Summary) -> bool {
    own.cluster_id == other.cluster_id && own.founded_wall_ms == other.founded_wall_ms
}

/// Does what a server does with its volume, and returns the state of its data.
fn open(world: &mut World, at: usize) -> State {
    let Some((process, pod)) = world.processes[at]
        .as_ref()
        .zip(world.etcd.berth.pods[at].as_ref())
    else {
        return State::Starting;
    };
    let is_read_only =
        world.storage != Storage::Network && world.machines[&process.node].is_read_only;
    let start = pod.marks.start.as_deref().unwrap_or_default();
    let own = world.data(at);
    let order = RebuildOrder::parse(start);
    let is_rebuilt = order
        .as_ref()
        .zip(own)
        .is_some_and(|(order, own)| order.cluster == own.summary.cluster_id);
    if let Some(order) =
        order.filter(|_| !is_rebuilt && !is_read_only && world.now_s.is_multiple_of(WORK_S))
        && let Some(copy) = &world.etcd.berth.copy
    {
        let source = own
            .filter(|own| !own.is_corrupt && own.summary.is_related_to(&copy.summary))
            .cloned();
        let copy = copy.summary.clone();
        let mut data = recover(world, source.as_ref(), Some(&copy), order.cluster);
        Rc::make_mut(&mut data.ledger).is_ordered_by_operator = true;
        store(world, at, data);
        return State::Starting;
    }
    let Some(own) = own else {
        let is_founder =
            start == "new" && !world.etcd.berth.has_begun && peers(world, at).count() == 0;
        if !is_read_only && (is_founder || !world.safeguards.waits_to_be_chosen) {
            found(world, at);
        } else if !is_read_only && !start.is_empty() {
            join(world, at);
        }
        return State::Empty;
    };
    let summary = &own.summary;
    let recorded = world.etcd.berth.record.cluster.as_ref();
    let is_replaced =
        world.safeguards.checks_record && recorded.is_some_and(|new| summary.is_replaced_by(new));
    let mut neighbours = world.machines[&process.node].disk.values();
    let has_successor = world.storage == Storage::Folders
        && neighbours.any(|other| other.summary.supersedes(summary));
    // A starting server refuses its data if all peers that answer have another cluster id.
    let is_stranger = process.state != State::Running
        && !is_rebuilt
        && peers(world, at).count() > 0
        && peers(world, at).all(|(_, other)| other.summary.cluster_id != summary.cluster_id);
    let state = if is_replaced || has_successor {
        State::Retired
    } else if own.is_corrupt || is_read_only {
        State::Unreadable
    } else if is_stranger || !summary.has_member(summary) {
        State::Retired
    } else {
        State::Running
    };
    if let Some(data) = world
        .data_mut(at)
        .filter(|own| own.is_corrupt && state == State::Unreadable && !is_read_only)
    {
        data.summary.damage = "the log is damaged".to_owned();
    }
    state
}

fn store(world: &mut World, at: usize, mut data: Data) {
    data.summary.server = SERVERS[at].to_owned();
    data.created_s = world.now_s;
    if let Some(process) = world.processes[at].clone()
        && let Some(disk) = world.disk_mut(&process.node)
    {
        disk.insert(process.volume, data);
    }
}

fn found(world: &mut World, at: usize) {
    let member_id = at as u64 + 1;
    let summary = Summary {
        cluster_id: "berth".to_owned(),
        first_cluster_id: "berth".to_owned(),
        founded_wall_ms: world.wall_ms(),
        changed_wall_ms: world.wall_ms(),
        restored_wall_ms: Some(0),
        revision: 1,
        has_whole_history: true,
        member_id,
        voters: vec![member_id],
        ..Summary::default()
    };
    store(
        world,
        at,
        Data {
            summary,
            ..Data::default()
        },
    );
}

/// Returns the data of a new cluster with one member. At least one of `source` and `copy` is set.
pub fn recover(
    world: &mut World,
    source: Option<&Data>,
    copy: Option<&Summary>,
    cluster_id: String,
) -> Data {
    let known = source.map(|own| &own.summary).into_iter().chain(copy);
    let base = known
        .max_by_key(|own| own.revision)
        .cloned()
        .unwrap_or_default();
    let member_id = world.new_id();
    let nodes = source.map_or_else(
        || world.etcd.nodes.keys().cloned().collect(),
        |own| own.ledger.nodes.clone(),
    );
    world.note(|| {
        format!(
            "cluster {cluster_id} is created from {:?}",
            source.map(|own| own.summary.to_string())
        )
    });
    Data {
        ledger: Rc::new(Ledger {
            waiting: nodes.clone(),
            nodes,
            is_unconfirmed: true,
            inherited_revision: base.revision,
            ..Ledger::default()
        }),
        summary: Summary {
            cluster_id,
            first_cluster_id: base.first_cluster_id,
            founded_wall_ms: base.founded_wall_ms,
            recovered_revision: base.revision + JUMP_MIN,
            restored_wall_ms: Some(world.wall_ms()),
            changed_wall_ms: world.wall_ms(),
            revision: (base.revision + JUMP_MIN).max(world.wall_ms() * 1_000),
            has_whole_history: true,
            member_id,
            server: SERVERS[0].to_owned(),
            voters: vec![member_id],
            ..Summary::default()
        },
        ..Data::default()
    }
}

fn join(world: &mut World, at: usize) {
    let Some((leader, _)) = world.leaders().next() else {
        return;
    };
    let id = world.new_id();
    let joined = change(world, leader, |summary, ledger| {
        summary
            .learners
            .retain(|other| ledger.names[other] != SERVERS[at]);
        summary.learners.push(id);
        ledger.names.insert(id, SERVERS[at].to_owned());
    });
    if let Some(mut data) = joined {
        data.summary.member_id = id;
        data.summary.has_whole_history = false;
        store(world, at, data);
    }
}

/// Commits a change on the leader and its followers, and returns the leader's new data.
pub fn change(
    world: &mut World,
    leader: usize,
    edit: impl FnOnce(&mut Summary, &mut Ledger),
) -> Option<Data> {
    let wall_ms = world.wall_ms();
    let data = world.data_mut(leader)?;
    edit(&mut data.summary, Rc::make_mut(&mut data.ledger));
    data.summary.revision += 1;
    data.summary.index += 1;
    data.summary.changed_wall_ms = wall_ms;
    let data = data.clone();
    for at in 0..3 {
        if world.processes[at]
            .as_ref()
            .is_some_and(|own| own.leader == Some(leader))
        {
            replicate(world, at, &data);
        }
    }
    Some(data)
}

fn replicate(world: &mut World, at: usize, from: &Data) {
    if let Some(own) = world
        .data_mut(at)
        .filter(|own| !Rc::ptr_eq(&own.ledger, &from.ledger))
    {
        own.ledger = Rc::clone(&from.ledger);
        own.summary = Summary {
            member_id: own.summary.member_id,
            has_whole_history: own.summary.has_whole_history,
            server: SERVERS[at].to_owned(),
            ..from.summary.clone()
        };
    }
}

/// Returns the servers that would follow `candidate`, including itself. Peers know a member by its
/// name, so a member that runs under another name is out of reach.
fn followers(world: &World, candidate: usize) -> Vec<(usize, &Summary)> {
    let Some(own) = world
        .data(candidate)
        .filter(|_| is_running(world, candidate))
    else {
        return Vec::new();
    };
    let follows = |(at, other): &(usize, &Data)| {
        is_same_cluster(&own.summary, &other.summary)
            && own.summary.has_member(&other.summary)
            && own
                .ledger
                .names
                .get(&other.summary.member_id)
                .is_some_and(|name| name == SERVERS[*at])
    };
    let all = peers(world, candidate)
        .filter(follows)
        .chain([(candidate, own)]);
    all.map(|(at, data)| (at, &data.summary)).collect()
}

fn elect(world: &mut World) {
    let can_lead = |at: &usize| {
        let Some((own, process)) = world
            .data(*at)
            .map(|own| &own.summary)
            .zip(world.processes[*at].as_ref())
        else {
            return false;
        };
        let votes = followers(world, *at);
        let has_vote = |id| {
            votes
                .iter()
                .any(|(_, other)| other.member_id == id && other.index <= own.index)
        };
        let is_due = process.leader == Some(*at)
            || process.leader.is_none() && world.now_s >= process.since_s + WORK_S;
        is_due && own.has_voter(own) && own.has_majority(has_vote)
    };
    let mut candidates = Vec::from_iter((0..3).filter(can_lead));
    candidates.sort_by_key(|at| std::cmp::Reverse(world.data(*at).map(|own| own.summary.index)));
    let mut leaders = [None; 3];
    let mut removed = Vec::new();
    for candidate in candidates {
        if leaders[candidate].is_some() || removed.contains(&candidate) {
            continue;
        }
        for (at, _) in followers(world, candidate) {
            leaders[at] = Some(candidate);
        }
        // The leader tells a server of its own cluster if it is no longer a member.
        let own = world.data(candidate).map(|own| &own.summary);
        let is_removed = |other: &Summary| {
            own.is_some_and(|own| is_same_cluster(own, other) && !own.has_member(other))
        };
        removed.extend(
            peers(world, candidate)
                .filter(|(_, other)| is_removed(&other.summary))
                .map(|(at, _)| at),
        );
    }
    for at in removed {
        if let Some(Data { summary, .. }) = world.data_mut(at) {
            summary.voters.retain(|id| *id != summary.member_id);
            summary.learners.retain(|id| *id != summary.member_id);
        }
    }
    for (at, leader) in leaders.into_iter().enumerate() {
        if let Some(process) = world.processes[at]
            .as_mut()
            .filter(|own| own.leader != leader)
        {
            process.leader = leader;
            process.since_s = world.now_s;
            world.note(|| format!("{} follows {leader:?}", SERVERS[at]));
        }
    }
}

/// Does the leader's own work: it replicates, promotes learners, and gives up on deleted Nodes.
fn lead(world: &mut World, leader: usize) {
    let Some(data) = world.data(leader).cloned() else {
        return;
    };
    let now_s = world.now_s;
    let mut ready = Vec::new();
    for at in Vec::from_iter(followers(world, leader).into_iter().map(|(at, _)| at)) {
        replicate(world, at, &data);
        if let Some(own) = world
            .data_mut(at)
            .filter(|own| now_s >= own.created_s + WORK_S)
        {
            own.summary.has_whole_history = true;
            ready.extend(
                data.summary
                    .learners
                    .iter()
                    .filter(|id| **id == own.summary.member_id),
            );
        }
    }
    let names = &data.ledger.names;
    let voters = &data.summary.voters;
    let namesake = |id: &u64| {
        voters
            .iter()
            .copied()
            .find(|voter| names.get(voter) == names.get(id))
    };
    let may_grow = voters.len() + ready.iter().filter(|id| namesake(id).is_none()).count() >= 3;
    ready.retain(|id| may_grow || namesake(id).is_some());
    let is_dead = |node: &String| {
        let deleted_s = world.deleted_s.get(node).copied().unwrap_or_default();
        world.operator_node.is_some()
            && !world.etcd.nodes.contains_key(node)
            && now_s > deleted_s + GIVEN_UP_AFTER_S
    };
    let dead = Vec::from_iter(
        data.ledger
            .nodes
            .iter()
            .filter(|node| is_dead(node))
            .cloned(),
    );
    let is_misnamed = names
        .get(&data.summary.member_id)
        .is_none_or(|name| name != SERVERS[leader]);
    if is_misnamed || !ready.is_empty() || !dead.is_empty() || now_s.is_multiple_of(20) {
        change(world, leader, |summary, ledger| {
            summary.server = SERVERS[leader].to_owned();
            ledger
                .names
                .insert(summary.member_id, SERVERS[leader].to_owned());
            for id in ready {
                summary.voters.retain(|voter| Some(*voter) != namesake(&id));
                summary.learners.retain(|learner| *learner != id);
                summary.voters.push(id);
            }
            ledger.nodes.retain(|node| !dead.contains(node));
            ledger.waiting.retain(|node| !dead.contains(node));
        });
    }
}

/// Returns the leader that the node's agent uses. The agent stays with its cluster while that has a
/// leader, and never goes back to a cluster that its own has replaced.
pub fn leader_of_agent<'a>(world: &'a World, node: &str) -> Option<(usize, &'a Data)> {
    let is_working =
        world.is_up(node) && world.etcd.nodes.contains_key(node) && world.etcd.berth.is_installed;
    let known = world.machines[node].agent.as_ref();
    let accepted = world
        .leaders()
        .filter(|(_, data)| is_working && known.iter().all(|own| !own.supersedes(&data.summary)));
    accepted.max_by_key(|(_, data)| known.is_some_and(|own| is_same_cluster(own, &data.summary)))
}

fn run_agents(world: &mut World) {
    let mut reports = Vec::new();
    for (node, machine) in &world.machines {
        if let Some((leader, data)) = leader_of_agent(world, node) {
            let is_known = machine
                .agent
                .as_ref()
                .is_some_and(|own| is_same_cluster(own, &data.summary));
            if !is_known || !data.ledger.nodes.contains(node) || data.ledger.waiting.contains(node)
            {
                reports.push((node.clone(), leader));
            }
        }
    }
    for (node, leader) in reports {
        let data = change(world, leader, |_, ledger| {
            ledger.waiting.remove(&node);
            ledger.nodes.insert(node.clone());
        });
        if let Some(machine) = world.machines.get_mut(&node) {
            machine.agent = data.map(|own| own.summary);
        }
    }
}

/// Returns the clusters that give addresses to at least one node.
pub fn serving(world: &World) -> Vec<&Summary> {
    let is_used = |at: usize| {
        let mut nodes = world.machines.keys();
        nodes.any(|node| leader_of_agent(world, node).is_some_and(|(leader, _)| leader == at))
    };
    let leaders = world
        .leaders()
        .filter(|(at, data)| !data.ledger.is_recovering() && is_used(*at));
    leaders.map(|(_, data)| &data.summary).collect()
}
