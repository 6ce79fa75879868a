//! The administrator: makes networks and nodes known, makes and ends claims, ends what is stale, says things twice.

mod rows;
mod settings;
mod statements;
pub mod trial;

pub use rows::ANNEX;

use crate::answer::Answer;
use crate::call::Body;
use crate::cloud;
use crate::fleet::{Fleet, Stage, boot_id};
use crate::make;
use crate::oracle::Oracle;
use crate::plan::Plan;
use berth_domain::Ledger;
use berth_domain::address::NetworkKind;
use berth_domain::capacity::NodeMode;
use berth_domain::choose::free_sets;
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::{
    ClaimTemplate, IdleSettings, Overflow, Policy, UNKNOWN_NODES, VSwitchChoice,
};
use berth_testkit_core::random::Random;
use std::collections::{BTreeMap, BTreeSet};

/// Draws one command; none = the ledger lacks a row for it.
type Draw = fn(&mut rows::Rows) -> Option<Command>;

/// A name, an IPv4 subnet and an IPv6 subnet.
type Network = (&'static str, Option<&'static str>, Option<&'static str>);

const SMALL_NETWORK: Network = ("alpha", Some("198.51.100.0/29"), None);

/// Few addresses, so that they run out and come back often.
const NETWORKS: [Network; 2] = [
    ("alpha", Some("198.51.100.0/27"), None),
    ("beta", Some("203.0.113.0/28"), Some("2001:db8::/124")),
];

/// A request is said again within this time: the ledger knows its answer for 600 s, of which its own call and a late copy of
/// it may take 130.
const SAID_AGAIN_MS: u64 = 300_000;

/// What the administrator wants sent.
#[derive(Clone, Debug)]
pub struct CloudRequest {
    pub body: Body,
    /// Not before so many moments from now.
    pub after: u64,
    /// Whose answer it is.
    pub task: Task,
}

/// Whose answer a call brings.
#[derive(Clone, Debug)]
pub enum Task {
    Network(usize),
    Pool,
    /// The Deployment's claim template.
    Template,
    /// A machine is to be known.
    Register(usize),
    /// A machine that is gone is to be forgotten.
    Forget(NodeId),
    /// After a restore: there are no machines that the ledger does not know.
    Confirm,
    /// Nothing depends on it.
    Other,
}

pub struct Admin {
    /// The dice for the annex and for the copies, so that a seed's other draws do not depend on them.
    pub random: Random,
    /// The names of the commands that copies of the ledger have got.
    pub sent: BTreeSet<&'static str>,
    planned: &'static [Network],
    cooling_ms: u64,
    warm_target: u32,
    /// Nodes are in a pool.
    is_in_cloud: bool,
    room: Option<berth_domain::row::Room>,
    /// Networks have fencing `lease`.
    fences: bool,
    has_overlay: bool,
    pool: Option<Step>,
    template: Option<Step>,
    networks: BTreeMap<usize, Step>,
    nodes: BTreeMap<usize, Step>,
    requests: u64,
    /// Said once at that moment, to be said again.
    said: Vec<(u64, Proposal)>,
    /// Machines that are gone, until the ledger has forgotten them.
    forget: Vec<NodeId>,
    /// A word for the unknown machines is under way.
    confirming: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Asked,
    Done,
}

// === impl Admin ===

impl Admin {
    /// Has done nothing yet.
    pub fn new(seed: u64, plan: &Plan) -> Self {
        Self {
            random: Random::new(seed ^ 0x0061_6e6e_6578),
            sent: BTreeSet::new(),
            planned: if plan.fleet.has_small_network {
                &[SMALL_NETWORK]
            } else {
                &NETWORKS
            },
            cooling_ms: plan.fleet.cooling_ms,
            warm_target: plan.fleet.warm_target,
            is_in_cloud: plan.cloud.is_some(),
            room: plan.cloud.as_ref().map(|cloud| cloud.room),
            fences: plan.sessions.is_some() && !plan.has_overlay,
            has_overlay: plan.has_overlay,
            pool: None,
            template: None,
            networks: BTreeMap::new(),
            nodes: BTreeMap::new(),
            requests: 0,
            said: Vec::new(),
            forget: Vec::new(),
            confirming: false,
        }
    }

    /// A backup was restored: what it does not know is done again, and machines that it knows and that are gone are forgotten.
    pub fn begin_anew(&mut self, ledger: &Ledger, fleet: &mut Fleet) {
        self.confirming = false;
        self.said.clear();
        if ledger.node_pool_named(&pool_name()).is_none() {
            self.pool.take_if(|step| *step == Step::Done);
        }
        for (number, (name, _, _)) in self.planned.iter().enumerate() {
            let is_known = ledger.vswitches().any(|row| row.name.as_str() == *name);
            if !is_known && self.networks.get(&number) == Some(&Step::Done) {
                self.networks.remove(&number);
            }
        }
        for number in 0..fleet.machines.len() {
            let row = ledger.node_named(&make::node_name(number));
            let is_known = row.is_some_and(|row| row.identity == fleet.identity(number));
            if let Some(row) = row.filter(|_| !is_known) {
                self.forget.push(row.id);
            }
            fleet.machines[number].is_registered &= is_known;
            if !is_known && self.nodes.get(&number) == Some(&Step::Done) {
                self.nodes.remove(&number);
            }
        }
    }

    /// All machines are known and have said their word: the one for those that are not known can be given.
    pub fn confirm(&mut self) -> Option<CloudRequest> {
        if std::mem::replace(&mut self.confirming, true) {
            return None;
        }
        let command = ConfirmNode {
            node: UNKNOWN_NODES,
            word: Word::Admin,
            live: Vec::new(),
        };
        Some(errand(
            proposal("", Command::ConfirmNode(command)),
            Task::Confirm,
        ))
    }

    /// First the networks and nodes, then now and then something else.
    pub fn moment(
        &mut self,
        fleet: &mut Fleet,
        oracle: &mut Oracle,
        acts: bool,
        random: &mut Random,
    ) -> Vec<CloudRequest> {
        let mut errands = Vec::new();
        let networks = if self.is_in_cloud {
            1
        } else {
            self.planned.len()
        };
        for number in 0..networks {
            if let std::collections::btree_map::Entry::Vacant(entry) = self.networks.entry(number) {
                entry.insert(Step::Asked);
                errands.push(self.network(number));
            }
        }
        if self.networks.values().any(|step| *step != Step::Done) {
            return errands;
        }
        if self.is_in_cloud && self.pool.is_none() {
            self.pool = Some(Step::Asked);
            errands.push(pool(oracle, cloud::SECURITY_GROUPS[0], Task::Pool));
        }
        if self.is_in_cloud && self.pool != Some(Step::Done) {
            return errands;
        }
        if self.template.is_none()
            && let Some(errand) = template(fleet, oracle)
        {
            self.template = Some(Step::Asked);
            errands.push(errand);
        }
        for number in 0..fleet.machines.len() {
            if let std::collections::btree_map::Entry::Vacant(entry) = self.nodes.entry(number) {
                entry.insert(Step::Asked);
                errands.push(self.register(number, fleet, oracle));
            }
        }
        errands.extend(std::mem::take(&mut self.forget).into_iter().map(forget));
        if acts && self.is_in_cloud && random.chance(100) {
            // Existing ENIs must follow, whichever calls are lost or late.
            let group = cloud::SECURITY_GROUPS[random.below(2) as usize];
            errands.push(pool(oracle, group, Task::Other));
        }
        if acts {
            errands.extend(self.act(fleet, oracle, random));
        }
        errands
    }

    /// Now and then changes a setting of the annex, once the fleet's networks exist.
    pub fn change_annex(&mut self, ledger: &Ledger) -> Option<CloudRequest> {
        let random = &mut self.random;
        ledger.nodes().next().filter(|_| random.chance(15))?;
        let mut rows = rows::Rows {
            ledger,
            random,
            is_annex: true,
        };
        let has_annex = rows.vswitch().is_some();
        let draw = if has_annex {
            rows.pick(settings::SETTINGS)?
        } else {
            &settings::SETTINGS[0]
        };
        Some(errand(proposal("", draw(&mut rows)?), Task::Other))
    }

    /// What came of it; what did not come about is asked for again.
    pub fn finished(&mut self, task: &Task, answer: Option<&Answer>, fleet: &mut Fleet) {
        let is_done = match answer {
            Some(Answer::Proposed(Ok(answer))) => match &answer.result {
                Ok(_) => true,
                // A node's name is taken as long as its former machine is not forgotten.
                Err(Refusal::NotFound { .. }) => matches!(task, Task::Forget(_)),
                Err(_) => false,
            },
            _ => false,
        };
        match task {
            Task::Network(number) if is_done => {
                self.networks.insert(*number, Step::Done);
            }
            Task::Network(number) => {
                self.networks.remove(number);
            }
            Task::Pool => self.pool = is_done.then_some(Step::Done),
            Task::Template => self.template = is_done.then_some(Step::Done),
            Task::Register(number) if is_done => {
                self.nodes.insert(*number, Step::Done);
                fleet.machines[*number].is_registered = true;
            }
            Task::Register(number) => {
                self.nodes.remove(number);
            }
            Task::Forget(node) if !is_done => self.forget.push(*node),
            Task::Confirm => self.confirming = false,
            Task::Forget(_) | Task::Other => {}
        }
    }

    fn network(&mut self, number: usize) -> CloudRequest {
        if self.is_in_cloud {
            return self.vpc();
        }
        let (name, ipv4, ipv6) = self.planned[number];
        let command = CreateVSwitch {
            name: VSwitchName::new(name).expect("plain"), // a fixed word
            zone: Zone::new("").expect("may be empty"),   // it may
            ipv4: ipv4.map(make::subnet),
            ipv6: ipv6.map(make::subnet),
            exclusions: Vec::new(),
            cooling_ms: self.cooling_ms,
            kind: NetworkKind::Routed,
            cloud: None,
            lease: self.fences,
            overlay_fencing: self.has_overlay,
            outside: Default::default(),
        };
        let proposal = proposal(
            &format!("network-{number}"),
            Command::CreateVSwitch(command),
        );
        errand(proposal, Task::Network(number))
    }

    fn vpc(&self) -> CloudRequest {
        let (id, cidr) = cloud::VSWITCH;
        let command = CreateVSwitch {
            name: VSwitchName::new("gamma").expect("plain"), // a fixed word
            zone: Zone::new(cloud::ZONE).expect("plain"),    // a fixed word
            ipv4: Some(make::subnet(cidr)),
            ipv6: None,
            exclusions: Vec::new(),
            cooling_ms: self.cooling_ms,
            kind: NetworkKind::Vpc,
            cloud: CloudVSwitchId::new(id).ok(),
            lease: false,
            overlay_fencing: false,
            outside: Default::default(),
        };
        let proposal = proposal("network-0", Command::CreateVSwitch(command));
        errand(proposal, Task::Network(0))
    }

    fn register(&mut self, number: usize, fleet: &Fleet, oracle: &Oracle) -> CloudRequest {
        let (zone, eni_slots, addresses_per_eni) = match self.room {
            Some(room) => (cloud::ZONE, room.eni_slots, room.addresses_per_eni),
            None => ("", 0, 0),
        };
        let identity = fleet.identity(number);
        let command = RegisterNode {
            name: make::node_name(number),
            identity: identity.clone(),
            zone: Zone::new(zone).expect("plain, or empty"), // fixed texts
            instance_type: InstanceType::new("").expect("may be empty"), // it may
            eni_slots,
            addresses_per_eni,
            warm_target: self.warm_target,
            pool: if self.is_in_cloud {
                oracle
                    .ledger()
                    .node_pool_named(&pool_name())
                    .map(|pool| pool.id)
            } else {
                None
            },
            joined: false,
        };
        // With a request id: a late copy must not bring back a machine that was removed since.
        errand(
            proposal(
                &format!("register-{identity}"),
                Command::RegisterNode(command),
            ),
            Task::Register(number),
        )
    }

    fn act(
        &mut self,
        fleet: &mut Fleet,
        oracle: &mut Oracle,
        random: &mut Random,
    ) -> Option<CloudRequest> {
        let command = match random.below(100) {
            0..25 => self.make_claim(fleet, oracle, random),
            25..45 => end_claim(fleet, oracle, random),
            45..75 => release(fleet, oracle, random),
            75..80 => return self.give_away(fleet, oracle, random),
            _ => return self.say_again(fleet, random),
        }?;
        self.requests += 1;
        let proposal = proposal(&format!("request-{}", self.requests), command);
        self.said.push((fleet.now, proposal.clone()));
        let after = random.below(60);
        Some(CloudRequest {
            after,
            ..errand(proposal, Task::Other)
        })
    }

    fn make_claim(&self, fleet: &Fleet, oracle: &Oracle, random: &mut Random) -> Option<Command> {
        let pod = random.below(fleet.pods.len() as u64) as usize;
        let name = make::pod_name(pod);
        let is_static = fleet.pods[pod].policy.is_some();
        if !is_static || oracle.claims().any(|(_, claimed)| *claimed == name) {
            return None;
        }
        let vswitch = VSwitchName::new(NETWORKS[random.below(2) as usize].0).ok()?;
        Some(Command::CreateClaim(CreateClaim {
            name: make::claim_name(pod),
            vswitch: oracle.vswitch(&vswitch)?,
            addresses: Vec::new(),
            policy: Policy::Never,
            security_groups: Vec::new(),
        }))
    }

    /// Once more what was said before, under the same request id, as long as its answer is known.
    fn say_again(&mut self, fleet: &Fleet, random: &mut Random) -> Option<CloudRequest> {
        let known = SAID_AGAIN_MS / fleet.moment_ms();
        self.said.retain(|(at, _)| fleet.now - at <= known);
        let nth = random.below(self.said.len() as u64) as usize;
        let (_, again) = self.said.get(nth)?;
        Some(errand(again.clone(), Task::Other))
    }

    /// A machine has died for good; another one comes in its place, under the same name.
    pub fn give_away(
        &mut self,
        fleet: &mut Fleet,
        oracle: &Oracle,
        random: &mut Random,
    ) -> Option<CloudRequest> {
        let number = random.below(fleet.machines.len() as u64) as usize;
        if self.nodes.get(&number) != Some(&Step::Done) {
            return None;
        }
        let node = oracle.node(&make::node_name(number))?;
        fleet.die(number);
        self.nodes.remove(&number);
        self.forget.push(node);
        None
    }
}

fn pool_name() -> NodePoolName {
    NodePoolName::new("web").expect("plain") // a fixed word
}

/// Of all nodes.
fn pool(oracle: &Oracle, group: &str, task: Task) -> CloudRequest {
    let vswitch = VSwitchName::new("gamma").expect("plain"); // a fixed word
    let group = SecurityGroup::new(group).expect("plain"); // a fixed word
    let command = pool_of(oracle.vswitch(&vswitch).into_iter().collect(), vec![group]);
    errand(proposal("", Command::SetNodePool(command)), task)
}

fn pool_of(vswitches: Vec<VSwitchId>, security_groups: Vec<SecurityGroup>) -> SetNodePool {
    SetNodePool {
        name: pool_name(),
        mode: NodeMode::Shared,
        vswitches,
        draining: Vec::new(),
        choice: VSwitchChoice::default(),
        security_groups,
        idle: IdleSettings {
            max: 2,
            ..IdleSettings::default()
        },
        blocked: Vec::new(),
        eni_tags: Vec::new(),
        acceleration: false,
        network_policy: false,
        network_policy_exempt: false,
    }
}

/// With one slot less than there are pods: the last one has a dynamic address.
fn template(fleet: &Fleet, oracle: &Oracle) -> Option<CloudRequest> {
    let pods = fleet.pods.iter().filter(|pod| pod.is_shared).count();
    let slots = pods.checked_sub(1).filter(|slots| *slots > 0)?;
    let vswitch = VSwitchName::new(NETWORKS[0].0).ok()?;
    let row = oracle.ledger().vswitch_named(&vswitch)?;
    let template = ClaimTemplate {
        name: ClaimTemplateName {
            cluster: make::cluster(),
            namespace: make::namespace(),
            name: TemplateName::new("web").ok()?,
        },
        workload: WorkloadName::new(make::WORKLOAD).ok()?,
        vswitch: row.id,
        slots: slots as u32, // a few
        overflow: Overflow::Dynamic,
        policy: Policy::Never,
        security_groups: Vec::new(),
        selector: None,
        ranges: Vec::new(),
    };
    let addresses = free_sets(oracle.ledger(), row, &[], slots).ok()?;
    let command = Command::SetClaimTemplate(SetClaimTemplate {
        template,
        addresses,
        adopted: Vec::new(),
    });
    Some(errand(proposal("template", command), Task::Template))
}

fn forget(node: NodeId) -> CloudRequest {
    let command = Command::RemoveNode(RemoveNode {
        node,
        confirmed_dead: true,
    });
    errand(proposal("", command), Task::Forget(node))
}

/// Of a pod without a sandbox that sends.
fn end_claim(fleet: &Fleet, oracle: &mut Oracle, random: &mut Random) -> Option<Command> {
    let idle: Vec<ClaimId> = oracle
        .claims()
        .filter(|(_, pod)| {
            let number = fleet.pod_named(pod.as_str());
            number.is_some_and(|number| {
                !fleet
                    .sandboxes
                    .values()
                    .any(|s| s.pod == number && s.uses(fleet.now))
            })
        })
        .map(|(id, _)| id)
        .collect();
    let claim = *idle.get(random.below(idle.len() as u64) as usize)?;
    oracle.given_up.insert(claim);
    Some(Command::DeleteClaim(DeleteClaim {
        claim,
        override_holder: false,
        policy_fired: false,
    }))
}

/// Of an attachment whose sandbox is gone, by the generation that was seen.
fn release(fleet: &Fleet, oracle: &Oracle, random: &mut Random) -> Option<Command> {
    let stale: Vec<&AttachmentKey> = fleet
        .sandboxes
        .values()
        .filter(|s| matches!(s.stage, Stage::Deleting | Stage::Gone))
        // A fenced sandbox sends again when its node is back.
        .filter(|s| !s.uses_or_would(fleet.now))
        .filter(|s| fleet.by_key.get(&s.key) == Some(&s.id))
        .map(|s| &s.key)
        .filter(|key| oracle.generation(key).is_some())
        .collect();
    let key = *stale.get(random.below(stale.len() as u64) as usize)?;
    let sandbox = fleet.sandbox_of(key)?;
    Some(Command::Release(Release {
        key: key.clone(),
        node: oracle.node(&make::node_name(sandbox.node))?,
        boot: boot_id(sandbox.node, &fleet.machines[sandbox.node]),
        invoked_at_ms: 0,
        generation: oracle.generation(key).map(Generation),
        proof: Proof::Admin,
        pod_gone: false,
    }))
}

pub fn proposal(request: &str, command: Command) -> Proposal {
    Proposal {
        principal: make::principal("admin"),
        request_id: RequestId::new(request).expect("graphic"), // a word and a number
        trace_id: None,
        reason: Reason::new("").expect("may be empty"), // it may
        facts: None,
        command,
    }
}

fn errand(proposal: Proposal, task: Task) -> CloudRequest {
    CloudRequest {
        body: Body::Propose(Box::new(proposal)),
        after: 0,
        task,
    }
}
