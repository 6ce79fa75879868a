//! Stands in for the operator's shell. It describes the model to the shipped planner, and carries
//! out the planner's steps.

mod published;

use std::collections::BTreeMap;
use std::time::Duration;

use berth_disks::{Disk, Folder, State};
use berth_operator_planner as planner;
use berth_operator_planner::{
    Ages, Facts, LedgerCopy, Lock, Obstacle, Record, Report, SERVERS, Step, ordinal,
};

use crate::planted::Planted;
use crate::world::{RELEASE, Storage, Volume, World};
use crate::{berthd, kubernetes, safety};

/// How long after an operator's start the nodes have answered its question about their disks.
const ANSWERED_AFTER_S: u64 = 8;
/// How long the answer of a machine that went off stays in use.
const ANSWER_KEPT_S: u64 = 80;
/// How long the result of a probe stays in use.
const PROBE_KEPT_S: u64 = 20;

/// The memory of one operator process.
#[derive(Default)]
pub struct Operator {
    started_s: u64,
    next_round_s: u64,
    ages: Ages,
    reports: BTreeMap<String, Report>,
    read_s: u64,
    probe: Option<(u64, Vec<String>)>,
}

impl Operator {
    /// Runs a round if one is due. Returns true if the operator took a step. A round takes a few
    /// steps at most, and the operator may crash after any of them if `may_crash` is true.
    pub fn tick(
        &mut self,
        world: &mut World,
        planted: Option<Planted>,
        may_crash: bool,
    ) -> Result<bool, String> {
        if world.operator_node.is_none() || self.started_s != world.operator_since_s {
            *self = Self {
                started_s: world.operator_since_s,
                ..Self::default()
            };
        }
        if world.operator_node.is_none() || world.now_s < self.next_round_s {
            return Ok(false);
        }
        keep_copy(world);
        self.read_reports(world);
        let mut last = None;
        for _ in 0..3 {
            let mut facts = self.describe(world);
            if let Some(bug) = planted {
                plant(bug, &mut facts, world);
            }
            self.ages
                .measure(&mut facts, Duration::from_secs(world.now_s));
            let decision = planner::plan(&facts);
            if decision.finding != world.etcd.berth.finding {
                world.note(|| {
                    format!(
                        "finding: {:?}",
                        decision.finding.as_ref().map(|own| own.text(&RELEASE))
                    )
                });
            }
            world.etcd.berth.finding = decision.finding;
            if facts.leader.is_some() || !matches!(facts.lock, Lock::Person(_)) {
                published::update(world, &facts);
            }
            let Some(step) = decision.step.filter(|step| last.as_ref() != Some(step)) else {
                break;
            };
            let step = match step {
                Step::Restart { server } if planted == Some(Planted::RestartDeletesTheClaim) => {
                    Step::Discard {
                        server,
                        reason: "of a bug",
                    }
                }
                step => step,
            };
            safety::check_step(world, &step)?;
            self.carry_out(world, &step);
            last = Some(step);
            if may_crash && world.random.chance(30) {
                restart(world);
                break;
            }
        }
        self.next_round_s = world.now_s
            + if last.is_some() {
                1
            } else {
                world.random.between(2, 5)
            };
        Ok(last.is_some_and(|step| step != Step::Probe))
    }

    fn read_reports(&mut self, world: &mut World) {
        let now_s = world.now_s;
        let has_leader = world.leaders().next().is_some();
        if now_s < self.started_s + ANSWERED_AFTER_S
            || now_s < self.read_s + if has_leader { 20 } else { 4 }
        {
            return;
        }
        self.read_s = now_s;
        let berth = &world.etcd.berth;
        for (name, machine) in &world.machines {
            if !machine.is_up(now_s) || !world.etcd.nodes.contains_key(name) {
                if !machine.is_on && now_s > machine.switched_s + ANSWER_KEPT_S {
                    self.reports.remove(name);
                }
                continue;
            }
            let report = Report {
                folders: folders(world, name),
                is_read_only: machine.is_read_only && world.storage == Storage::Folders,
                memory: Record::remember(&mut machine.memory.clone(), &berth.record),
                has_leader: false,
            };
            // A node with nothing to say answers only if the question names it.
            let mut volumes = world.etcd.volumes.values();
            let is_named = berth.record.hosts.values().any(|host| host.node == *name)
                || volumes.any(|own| {
                    own.node.as_ref() == Some(name) && !(own.is_released && berth.has_begun)
                });
            if is_named || report != Report::default() {
                self.reports.insert(name.clone(), report);
            } else {
                self.reports.remove(name);
            }
        }
    }

    fn describe(&self, world: &World) -> Facts {
        let berth = &world.etcd.berth;
        let nodes = world.etcd.nodes.keys();
        let released =
            world.etcd.volumes.iter().filter(|(_, volume)| {
                (volume.is_released || volume.is_reserved) && !berth.has_begun
            });
        let retained = released.filter(|(_, own)| {
            own.node
                .iter()
                .all(|node| world.etcd.nodes.contains_key(node))
        });
        let places = kubernetes::operator_nodes(world).count();
        let probe = self
            .probe
            .as_ref()
            .filter(|(at_s, _)| world.now_s < at_s + PROBE_KEPT_S);
        Facts {
            now_wall_ms: world.wall_ms(),
            unused_cluster_id: format!("rebuilt-{}", world.now_s),
            settings: planner::Settings {
                wanted: berth.template.replicas,
                size: berth.size,
                follows_nodes: berth.follows_nodes,
                min_voters: 3,
                makes_volumes: world.storage == Storage::Folders,
                may_rebuild: world.may_rebuild,
            },
            nodes: nodes
                .map(|name| (name.clone(), self.describe_node(world, name)))
                .collect(),
            servers: (0..3).map(|at| describe_server(world, at)).collect(),
            operators: planner::Operators {
                size: berth.operators,
                working: places.min(berth.operators),
                is_evicted: places < berth.operators && !world.drains.is_empty(),
                may_have_budget: berth.operators > 1,
                has_budget: berth.has_budget,
            },
            leader: describe_leader(world),
            record: berth.record.clone(),
            has_begun: berth.has_begun,
            copy: berth.copy.clone(),
            lock: berth.effective_lock(),
            retained: Vec::from_iter(retained.map(|(name, volume)| {
                planner::RetainedVolume {
                    name: name.clone(),
                    reported_by: volume
                        .node
                        .clone()
                        .filter(|_| world.storage == Storage::Folders),
                }
            })),
            decided: berth.decided.clone(),
            running_machines: probe.map(|(_, machines)| machines.clone()),
            ..Facts::default()
        }
    }

    fn describe_node(&self, world: &World, name: &String) -> planner::Node {
        let node = &world.etcd.nodes[name];
        let report = self.reports.get(name).cloned();
        let is_excluded = world.etcd.berth.template.needs_label && !world.has_label(name);
        let obstacles = [
            node.is_silent.then_some(Obstacle::Silent),
            node.is_cordoned.then_some(Obstacle::Cordoned),
            node.is_tainted
                .then(|| Obstacle::Tainted("repair".to_owned())),
            is_excluded.then(|| Obstacle::Unselected {
                labels: vec!["pool=system".to_owned()],
            }),
            report
                .iter()
                .any(|own| own.is_read_only)
                .then(|| Obstacle::ReadOnly("/var/lib/berth".to_owned())),
        ];
        planner::Node {
            obstacles: obstacles.into_iter().flatten().collect(),
            is_ready: !node.is_silent,
            has_agent: true,
            report,
            ..planner::Node::default()
        }
    }

    fn carry_out(&mut self, world: &mut World, step: &Step) {
        world.note(|| match step {
            Step::Record(record) => {
                let cluster = record.cluster.as_ref().map(|own| &own.cluster_id);
                format!(
                    "step: record {cluster:?} with the voters {:?} and the learners {:?}",
                    record.voters, record.learners
                )
            }
            step => format!("step: {step:?}"),
        });
        let at = |server: &str| ordinal(server).unwrap_or_default();
        let leader = world.leaders().next().map(|(at, _)| at).unwrap_or_default();
        let berth = &mut world.etcd.berth;
        match step.clone() {
            Step::Record(record) => berth.record = *record,
            Step::Begin => berth.has_begun = true,
            Step::Mark { server, marks } => berth.pods[at(&server)]
                .iter_mut()
                .for_each(|pod| pod.marks = marks.clone()),
            Step::Provision {
                server,
                node,
                folder,
            } => provision(world, at(&server), node, folder),
            Step::Bind { server, node } => {
                if let Some(pod) = &mut berth.pods[at(&server)] {
                    pod.node = Some(node);
                    pod.reserved = None;
                    pod.changed_s = world.now_s;
                }
            }
            Step::Restart { server } => world.delete_pod(at(&server)),
            Step::Discard { server, .. } => {
                world.delete_claim(at(&server));
                world.delete_pod(at(&server));
            }
            Step::Promote { member_id, .. } => drop(berthd::change(world, leader, |summary, _| {
                summary.learners.retain(|id| *id != member_id);
                summary.voters.push(member_id);
            })),
            Step::Remove { member_id, .. } => drop(berthd::change(world, leader, |summary, _| {
                summary.learners.retain(|id| *id != member_id);
                summary.voters.retain(|id| *id != member_id);
            })),
            Step::Probe => {
                let is_stray = |name: &&String| {
                    world.machines[*name].is_on && world.deleted_s.contains_key(*name)
                };
                self.probe = Some((
                    world.now_s,
                    world.machines.keys().filter(is_stray).cloned().collect(),
                ));
            }
            Step::Rebuild { order, .. } => berth.lock = Lock::Operator(order),
            Step::ConfirmNodes => drop(berthd::change(world, leader, |_, ledger| {
                ledger.is_unconfirmed = false
            })),
            Step::FinishRebuild | Step::Unlock => berth.lock = Lock::Free,
            Step::ScaleServers(size) => berth.size = size,
            Step::ScaleOperators(size) => berth.operators = size,
            Step::SetBudget(is_needed) => berth.has_budget = is_needed,
            Step::GiveWay => restart(world),
        }
    }
}

/// Ends the operator's process. The next one has to wait for the Lease.
pub fn restart(world: &mut World) {
    world.note(|| "the operator restarts".to_owned());
    world.operator_node = None;
    world.operator_since_s = world.now_s + world.random.between(1, kubernetes::LEASE_S);
}

/// Lets each node remember the operator's record, as it does whether or not an operator runs.
pub fn remember_record(world: &mut World) {
    let berth = &world.etcd.berth;
    for machine in world.machines.values_mut() {
        if machine.is_up(world.now_s) && machine.memory.version < berth.record.version {
            Record::remember(&mut machine.memory, &berth.record);
        }
    }
}

/// Updates the copy in Kubernetes, unless the leader lacks changes that the copy has.
fn keep_copy(world: &mut World) {
    let Some((_, data)) = world.leaders().next() else {
        return;
    };
    let own = &data.summary;
    let is_included = world.etcd.berth.copy.iter().all(|copy| {
        let reached = if own.cluster_id == copy.summary.cluster_id {
            own.revision
        } else {
            data.ledger.inherited_revision
        };
        own.is_related_to(&copy.summary) && reached >= copy.summary.revision
    });
    // Like the real copy, this one has no members, and changes only together with the claims.
    let is_due = |copy: &LedgerCopy| {
        copy.summary.cluster_id != own.cluster_id || own.revision > copy.summary.revision + 10
    };
    if is_included && world.etcd.berth.copy.iter().all(is_due) {
        let summary = berth_disks::Summary {
            voters: Vec::new(),
            learners: Vec::new(),
            index: 0,
            ..own.clone()
        };
        world.etcd.berth.copy = Some(LedgerCopy {
            summary,
            objection: None,
        });
    } else if let Some(copy) = &mut world.etcd.berth.copy {
        copy.objection = (!is_included).then(|| "the copy is stale".to_owned());
    }
}

fn provision(world: &mut World, at: usize, node: String, folder: String) {
    match world.etcd.volumes.get(&folder) {
        Some(former) if former.is_released => drop(world.etcd.volumes.remove(&folder)),
        Some(_) => {}
        None => {
            let volume = Volume {
                node: Some(node),
                claim_uid: world.etcd.berth.claims[at]
                    .as_ref()
                    .map(|own| own.uid.clone()),
                is_retained: true,
                ..Volume::default()
            };
            world.etcd.volumes.insert(folder, volume);
        }
    }
}

fn folders(world: &World, node: &str) -> Vec<Folder> {
    let all = world.machines[node]
        .disk
        .iter()
        .filter(|_| world.storage == Storage::Folders);
    Vec::from_iter(all.map(|(name, data)| Folder {
        name: name.clone(),
        summary: Some(data.summary.clone()),
    }))
}

fn describe_server(world: &World, at: usize) -> planner::Server {
    let berth = &world.etcd.berth;
    let pod = berth.pods[at].as_ref().map(|pod| planner::Pod {
        uid: pod.uid.clone(),
        node: pod.node.clone(),
        is_deleting: pod.is_deleting,
        is_ready: pod.is_ready,
        failure: (!pod.is_running).then(|| "it is waiting".to_owned()),
        has_failed: pod.has_failed,
        is_outdated: pod.template.revision != berth.template.revision,
        marks: pod.marks.clone(),
        age: Duration::ZERO,
    });
    let claim = berth.claims[at].as_ref().map(|claim| planner::Claim {
        uid: claim.uid.clone(),
        is_deleting: claim.is_deleting,
        selected_node: claim.selected_node.clone(),
        volume: claim.volume.as_ref().map(|name| planner::Volume {
            name: name.clone(),
            node: world
                .etcd
                .volumes
                .get(name)
                .and_then(|own| own.node.clone()),
            folder: if world.storage == Storage::Folders {
                name.clone()
            } else {
                String::new()
            },
            is_missing: !world.etcd.volumes.contains_key(name),
            is_unbindable: world.bound_volume(at).is_none(),
        }),
    });
    let is_wanted = pod.as_ref().is_some_and(|pod| !pod.is_deleting);
    let process = world.processes[at]
        .as_ref()
        .filter(|own| is_wanted && own.state != State::Starting);
    let disk = process.map(|process| Disk {
        state: process.state,
        cause: if process.state == State::Unreadable {
            "the log is damaged".to_owned()
        } else {
            String::new()
        },
        own: Folder {
            name: String::new(),
            summary: world
                .data(at)
                .filter(|_| process.state != State::Empty)
                .map(|own| own.summary.clone()),
        },
        others: Vec::from_iter(
            folders(world, &process.node)
                .into_iter()
                .filter(|own| own.name != process.volume),
        ),
        ..Disk::default()
    });
    planner::Server {
        name: SERVERS[at].to_owned(),
        pod,
        claim,
        disk,
        ..planner::Server::default()
    }
}

fn describe_leader(world: &World) -> Option<planner::Leader> {
    let (leader, data) = world.leaders().next()?;
    let summary = &data.summary;
    let member = |id: &u64| {
        let follows = |at: &usize| {
            world.processes[*at]
                .as_ref()
                .is_some_and(|own| own.leader == Some(leader))
        };
        let mut followers = (0..3).filter(follows).filter_map(|at| world.data(at));
        let own = followers.find(|own| own.summary.member_id == *id);
        planner::Member {
            id: *id,
            name: data.ledger.names.get(id).cloned().unwrap_or_default(),
            is_voter: summary.voters.contains(id),
            is_in_contact: own.is_some(),
            is_caught_up: own.is_some_and(|own| own.summary.has_whole_history),
        }
    };
    let ledger = &data.ledger;
    Some(planner::Leader {
        cluster_id: summary.cluster_id.clone(),
        member_id: summary.member_id,
        members: summary
            .voters
            .iter()
            .chain(&summary.learners)
            .map(member)
            .collect(),
        is_changing: false,
        recovery: ledger.is_ordered_by_operator.then(|| planner::Recovery {
            is_closed: !ledger.is_recovering(),
            waiting: ledger.waiting.iter().cloned().collect(),
            registered: ledger.nodes.clone(),
        }),
    })
}

fn plant(bug: Planted, facts: &mut Facts, world: &World) {
    let claims = facts.servers.iter_mut().flat_map(|own| &mut own.claim);
    let volumes = claims.flat_map(|claim| &mut claim.volume);
    match bug {
        // These are planted in the servers, in the steps or in berthctl.
        Planted::ServersIgnoreTheRecord
        | Planted::EmptyServersCreateClusters
        | Planted::RestartDeletesTheClaim
        | Planted::VolumesLookRetained
        | Planted::SourceIsForgotten
        | Planted::StartIsForgotten => {}
        Planted::SilentMeansDeleted => facts.nodes.retain(|_, node| !node.is_silent()),
        Planted::NamedMeansBound => volumes.for_each(|volume| volume.is_unbindable = false),
        Planted::SelectorIsIgnored => {
            for node in facts.nodes.values_mut() {
                node.obstacles
                    .retain(|own| !matches!(own, Obstacle::Unselected { .. }));
            }
        }
        Planted::DamageIsIgnored => {
            for at in (0..3).filter(|at| world.data(*at).is_some_and(|own| own.is_corrupt)) {
                facts.servers[at]
                    .disk
                    .iter_mut()
                    .for_each(|disk| disk.state = State::Running);
            }
        }
    }
}
