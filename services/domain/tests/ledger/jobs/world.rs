//! A ledger, a cloud, and a leader that loses its memory now and then.

use super::cloud::{Call, Cloud};
use super::driver::{self, Fate};
use berth_domain::Ledger;
use berth_domain::address::{NetworkKind, Subnet};
use berth_domain::capacity::NodeMode;
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::invariant;
use berth_domain::outcome::{Outcome, Refusal};
use berth_domain::row::{
    AddressState, CALL_LIFE_MS, Eni, EniKind, EniState, IdleSettings, Job, NO_NODE, Phase, Policy,
    Step, VSwitchChoice, Work,
};
use berth_domain::version::supported_versions;
use std::collections::BTreeSet;
use std::net::IpAddr;

pub type Raw = [u8; 6];
/// A set on an ENI.
type Place = (NodeId, EniId, VSwitchId, Vec<IpAddr>);

pub struct World {
    pub ledger: Ledger,
    pub cloud: Cloud,
    now_ms: u64,
    vswitches: Vec<VSwitchId>,
    /// Calls that take effect later, and until when they can.
    late: Vec<(Call, u64)>,
    bound: u32,
    removed: u32,
    /// For the negative control: the leader reports as if it had never heard of a doubt.
    pub forgets_doubts: bool,
    /// Whether every rule is checked after each command, which takes most of the time.
    pub checks: bool,
    /// Every (step, report) that took effect.
    pub seen: BTreeSet<String>,
}

fn name<T>(text: &str, make: fn(&str) -> Result<T, Error>) -> T {
    make(text).expect("a name")
}

fn subnet(cidr: &str) -> Option<Subnet> {
    Some(Subnet {
        cidr: cidr.parse().expect("a cidr"),
        gateway: None,
    })
}

fn pick<T: Clone>(items: &[T], byte: u8) -> Option<T> {
    items.get(usize::from(byte) % items.len().max(1)).cloned()
}

impl World {
    pub fn new() -> Self {
        let mut world = Self {
            ledger: Ledger::new(name("test", ClusterId::new)),
            cloud: Cloud::default(),
            now_ms: 1_000,
            vswitches: Vec::new(),
            late: Vec::new(),
            bound: 0,
            removed: 0,
            forgets_doubts: false,
            checks: true,
            seen: BTreeSet::new(),
        };
        let to = supported_versions().highest;
        let raised = world.apply(Command::SetClusterVersion(SetClusterVersion { to }));
        raised.expect("raised");
        for (text, ipv4, ipv6) in [
            ("vsw-a", "10.0.0.0/28", None),
            ("vsw-b", "10.0.1.0/28", Some("fd00::/124")),
        ] {
            let made = world.apply(Command::CreateVSwitch(CreateVSwitch {
                name: name(text, VSwitchName::new),
                zone: name("zone-a", Zone::new),
                ipv4: subnet(ipv4),
                ipv6: ipv6.and_then(subnet),
                exclusions: Vec::new(),
                cooling_ms: 3_000,
                kind: NetworkKind::Vpc,
                cloud: Some(name(text, CloudVSwitchId::new)),
                lease: false,
                overlay_fencing: false,
                outside: Default::default(),
            }));
            match made {
                Ok(Outcome::VSwitch(id)) => world.vswitches.push(id),
                other => panic!("{other:?}"),
            }
        }
        let pool = SetNodePool {
            name: name("pool", NodePoolName::new),
            mode: NodeMode::Shared,
            vswitches: vec![world.vswitches[0]],
            draining: Vec::new(),
            choice: VSwitchChoice::Ordered,
            security_groups: vec![name("sg-1", SecurityGroup::new)],
            idle: IdleSettings::default(),
            blocked: Vec::new(),
            eni_tags: Vec::new(),
            acceleration: false,
            network_policy: false,
            network_policy_exempt: false,
        };
        world.apply(Command::SetNodePool(pool)).expect("made");
        for (number, addresses_per_eni) in [(0, 3), (1, 3), (2, 1), (3, 1)] {
            world.register(number, addresses_per_eni);
        }
        world
    }

    /// Every other one is in the pool. With one address an ENI it is a pod's own.
    fn register(&mut self, number: u32, addresses_per_eni: u32) {
        let pool = self.ledger.node_pools().next().map(|pool| pool.id);
        let node = RegisterNode {
            name: name(&format!("worker-{number}"), NodeName::new),
            identity: name(&format!("i-{number}"), NodeIdentity::new),
            zone: name("zone-a", Zone::new),
            instance_type: name("", InstanceType::new),
            eni_slots: 2,
            addresses_per_eni,
            warm_target: 0,
            pool: pool.filter(|_| number.is_multiple_of(2)),
            joined: false,
        };
        self.apply(Command::RegisterNode(node)).expect("registered");
    }

    fn apply(&mut self, command: Command) -> Result<Outcome, Refusal> {
        let header = Header {
            ledger_time_ms: self.now_ms,
            wall_time_ms: self.now_ms,
        };
        let proposal = Proposal {
            principal: name("local", Principal::new),
            request_id: name("", RequestId::new),
            trace_id: None,
            reason: name("", Reason::new),
            facts: None,
            command,
        };
        if !self.checks {
            return self
                .ledger
                .apply(&header, vec![proposal])
                .answers
                .remove(0)
                .result;
        }
        let what = format!("{:?}", proposal.command);
        let mut applied = self.ledger.apply(&header, vec![proposal]);
        assert_eq!(invariant::check_all(&self.ledger), [], "after {what}");
        if let Err(error) = Ledger::from_records(self.ledger.compact_records()) {
            panic!("the snapshot does not load after {what}: {error}");
        }
        for group in &applied.groups {
            invariant::steps_allowed(group).unwrap_or_else(|broken| panic!("{broken}: {what}"));
            invariant::cooling_period_respected(group)
                .unwrap_or_else(|broken| panic!("{broken}: {what}"));
        }
        if !self.forgets_doubts {
            assert_eq!(self.wrong(), Vec::<String>::new(), "after {what}");
        }
        applied.answers.remove(0).result
    }

    pub fn step(&mut self, raw: Raw) {
        let [kind, a, b, c, d, time] = raw;
        self.now_ms += match time {
            0..=200 => u64::from(time) * 10,
            201..=250 => 30_000,
            _ => CALL_LIFE_MS,
        };
        self.late.retain(|(_, until_ms)| *until_ms > self.now_ms);
        match kind {
            0..=49 => self.begin(a, b, c, d),
            50..=169 => self.advance(a, fate(b)),
            170..=179 => self.bind(a),
            180..=187 => self.bind_static(a, b),
            188..=196 => self.release(a),
            197..=206 => self.crash(),
            207..=226 => self.take_effect(a),
            227..=234 => self.grab(a),
            235..=237 => self.remove_node(a),
            238..=243 => self.note(),
            244..=246 => self.slip(),
            247 => self.delete_claim(a),
            _ => drop(self.apply(Command::Expire(Expire { limit: 512 }))),
        }
    }

    fn node(&self, byte: u8) -> Option<NodeId> {
        let nodes: Vec<NodeId> = self.ledger.nodes().map(|node| node.id).collect();
        pick(&nodes, byte)
    }

    pub fn begin(&mut self, a: u8, b: u8, c: u8, d: u8) {
        let Some(node) = self.node(a) else { return };
        // One set where an ENI has room for one.
        let d = if self.is_shared(node) { d } else { d - d % 3 };
        let enis: Vec<EniNumber> = self.ledger.enis_of(node).map(|eni| eni.number).collect();
        let plan = match (pick(&enis, c), b % 4) {
            (None, _) | (_, 0) => {
                let vswitch = pick(&self.vswitches, c).expect("two");
                Plan::CreateEni {
                    vswitch,
                    kind: if d.is_multiple_of(4) {
                        EniKind::Trunk
                    } else {
                        EniKind::Secondary
                    },
                    security_groups: vec![name("sg-1", SecurityGroup::new)],
                    addresses: self.some_free(vswitch, d),
                    has_own_groups: false,
                }
            }
            (Some(eni), 1) => {
                let vswitch = self.ledger.eni(eni).expect("there").vswitch;
                let addresses = self.some_free(vswitch, d);
                Plan::Assign { eni, addresses }
            }
            (Some(eni), 2) => {
                let row = self.ledger.eni(eni).expect("there").clone();
                let mut addresses = self.ledger.addresses_on(&row);
                addresses.retain(|at| *at != row.primary);
                addresses.truncate(1 + usize::from(d % 3));
                Plan::Unassign { eni, addresses }
            }
            (Some(eni), _) => Plan::DeleteEni {
                eni,
                trunk_too: d < 128,
            },
        };
        let _ = self.apply(Command::BeginJob(BeginJob { node, plan }));
    }

    fn is_shared(&self, node: NodeId) -> bool {
        let row = self.ledger.node(node);
        row.is_some_and(|row| row.addresses_per_eni > 1)
    }

    /// The ENI of a static pod comes to another node, also from a living one that is given up, or leaves its own for nothing.
    fn move_eni(&mut self, eni: EniNumber, holder: Option<Generation>, byte: u8) {
        let at = self.ledger.eni(eni).expect("there").node;
        let own = self.ledger.nodes().filter(|row| row.addresses_per_eni == 1);
        let others: Vec<NodeId> = own.map(|row| row.id).filter(|id| *id != at).collect();
        let (node, plan, said) = match byte % 8 {
            0 if holder.is_none() => (at, Plan::KeepEni { eni }, "an ENI leaves its node"),
            _ => {
                let Some(node) = pick(&others, byte) else {
                    return;
                };
                let said = match (at == NO_NODE, holder) {
                    (true, _) => "a kept ENI comes to a node",
                    (false, None) => "an ENI comes to another node",
                    (false, Some(_)) => "an ENI is taken from a pod",
                };
                (node, Plan::MoveEni { eni, holder }, said)
            }
        };
        match self.apply(Command::BeginJob(BeginJob { node, plan })) {
            Ok(_) => drop(self.seen.insert(said.into())),
            Err(refusal) if refusal.to_string().contains("delayed cloud API call") => {
                self.seen.insert("a late detach is heeded".into());
            }
            Err(_) => {}
        }
    }

    /// Free as far as the ledger knows.
    fn some_free(&self, id: VSwitchId, byte: u8) -> Vec<IpAddr> {
        let vswitch = self.ledger.vswitch(id).expect("there");
        let count = 1 + usize::from(byte % 3);
        let mut chosen = Vec::new();
        for subnet in vswitch.subnets() {
            let hosts = subnet.cidr.hosts();
            let free = hosts.filter(|at| {
                let state = self.ledger.address_state(*at);
                let free = matches!(Phase::of(state.as_ref()), Phase::NeverUsed | Phase::Free);
                free && !vswitch.excludes(*at)
            });
            chosen.extend(free.skip(usize::from(byte / 64)).take(count));
        }
        chosen
    }

    pub fn advance(&mut self, a: u8, fate: Fate) {
        let jobs: Vec<_> = self.ledger.jobs().cloned().collect();
        let Some(job) = pick(&jobs, a) else { return };
        self.work(&job, fate);
    }

    fn work(&mut self, job: &Job, fate: Fate) {
        let eni = self.ledger.eni(job.eni).expect("there").clone();
        let mut late = Vec::new();
        let report = driver::work(&mut self.cloud, job, &eni, fate, &mut late);
        let until_ms = self.now_ms + CALL_LIFE_MS - 1;
        self.late
            .extend(late.into_iter().map(|call| (call, until_ms)));
        if let Some(report) = report {
            self.report(job, report);
        }
    }

    fn report(&mut self, job: &Job, report: Report) {
        if self.forgets_doubts && report == Report::Unknown {
            return;
        }
        let said = match job.work {
            Work::MoveEni => format!("move-eni: {} {}", job.step.name(), report.name()),
            _ => format!("{} {}", job.step.name(), report.name()),
        };
        let revision = self.ledger.revision();
        let taken = self.apply(Command::AdvanceJob(AdvanceJob {
            job: job.id,
            step: job.step,
            attempt: job.attempt,
            report,
        }));
        assert_eq!(taken.err(), None, "{said}");
        if self.ledger.revision() > revision {
            self.seen.insert(said);
        }
        if self.ledger.claims_lost().next().is_some() {
            self.seen.insert("a claim is lost".into());
        }
    }

    /// Another leader: it knows nothing of what the last one sent.
    fn crash(&mut self) {
        let jobs: Vec<_> = self.ledger.jobs().cloned().collect();
        for job in jobs.iter().filter(|job| !job.step.only_polls()) {
            self.report(job, Report::Unknown);
        }
    }

    fn take_effect(&mut self, byte: u8) {
        if self.late.is_empty() {
            return;
        }
        let place = usize::from(byte) % self.late.len();
        let (call, _) = self.late.remove(place);
        self.cloud.call(&call);
        if !self.forgets_doubts {
            assert_eq!(self.wrong(), Vec::<String>::new(), "late: {call:?}");
        }
    }

    pub fn finish_late_calls(&mut self) {
        while !self.late.is_empty() {
            self.take_effect(0);
        }
    }

    fn bind(&mut self, a: u8) {
        let idle: Vec<_> = self.idle();
        let Some((node, eni, vswitch, addresses)) = pick(&idle, a) else {
            return;
        };
        let bind = self.sandbox((node, eni, vswitch, addresses), None, BindClaim::None);
        self.apply(Command::Bind(bind)).expect("bound");
    }

    /// The next sandbox, of a pod of its own or of the one with this name.
    fn sandbox(&mut self, place: Place, pod: Option<&PodName>, claim: BindClaim) -> Bind {
        self.bound += 1;
        let own = || name(&format!("pod-{}", self.bound), PodName::new);
        let (node, eni, vswitch, addresses) = place;
        Bind {
            key: key(self.bound).into(),
            node,
            boot: name("boot", BootId::new),
            invoked_at_ms: self.now_ms,
            pod: PodIdentity {
                namespace: name("default", Namespace::new),
                name: pod.cloned().unwrap_or_else(own),
                uid: name(&format!("uid-{}", self.bound), PodUid::new),
            },
            vswitch,
            eni: Some(eni),
            addresses,
            claim,
            parameters: [0; 16],
            session: None,
            owners: None,
            machine: None,
        }
    }

    /// One of three pods with static addresses comes to some ENI: its claim is made there, binds there, or moves towards it.
    fn bind_static(&mut self, a: u8, b: u8) {
        let pod = name(&format!("db-{}", a % 3), PodName::new);
        let own = ClaimName {
            cluster: name("default", ClusterName::new),
            namespace: name("default", Namespace::new),
            identity: ClaimIdentity::Pod(pod.clone()),
        };
        let Some(claim) = self.ledger.claim_named(&own).cloned() else {
            let shared = self.ledger.enis().filter(|eni| self.is_shared(eni.node));
            let primaries: Vec<IpAddr> = shared.map(|eni| eni.primary).collect();
            let mut idle = self.idle();
            idle.retain(|(.., set)| !set.iter().any(|at| primaries.contains(at)));
            let Some(place) = pick(&idle, b) else { return };
            let policy = match b % 3 {
                0 => Policy::Never,
                1 => Policy::Ttl { ttl_ms: 60_000 },
                _ => Policy::Delete,
            };
            let claim = BindClaim::New { name: own, policy };
            let bind = self.sandbox(place, Some(&pod), claim);
            self.apply(Command::Bind(bind)).expect("bound");
            return;
        };
        let Some(eni) = self.some_eni(claim.vswitch, b) else {
            return;
        };
        match self.ledger.address_state(claim.addresses[0]) {
            Some(AddressState::Held { on: Some(on), .. }) if Some(&on.eni) == eni.id.as_ref() => {
                let place = (on.node, on.eni, claim.vswitch, claim.addresses.clone());
                let bind = self.sandbox(place, Some(&pod), BindClaim::Existing(claim.id));
                if self.apply(Command::Bind(bind)).is_ok() {
                    self.seen.insert("a claim is bound where it is held".into());
                }
            }
            Some(AddressState::Held { on: Some(on), .. }) => {
                let at = self
                    .ledger
                    .eni_named(on.node, &on.eni)
                    .expect("it stands there")
                    .clone();
                if claim.addresses.contains(&at.primary) {
                    return self.move_eni(at.number, None, b);
                }
                let (node, eni, addresses) = (on.node, at.number, claim.addresses.clone());
                let plan = Plan::Unassign { eni, addresses };
                let _ = self.apply(Command::BeginJob(BeginJob { node, plan }));
            }
            Some(AddressState::Held { on: None, .. }) => {
                let (node, eni, addresses) = (eni.node, eni.number, claim.addresses.clone());
                let plan = Plan::Assign { eni, addresses };
                if self
                    .apply(Command::BeginJob(BeginJob { node, plan }))
                    .is_ok()
                {
                    self.seen.insert("a claim comes to another ENI".into());
                }
            }
            Some(AddressState::Bound { node, .. }) if b.is_multiple_of(4) => {
                let own = { self.ledger.enis_of(node) }
                    .find(|eni| claim.addresses.contains(&eni.primary))
                    .map(|eni| eni.number);
                if let Some(number) = own {
                    self.move_eni(number, Some(claim.generation), b / 4);
                }
            }
            _ => {}
        }
    }

    fn some_eni(&self, vswitch: VSwitchId, byte: u8) -> Option<std::sync::Arc<Eni>> {
        let enis = self.ledger.enis();
        let fit = enis.filter(|eni| eni.vswitch == vswitch && eni.state == EniState::InUse);
        pick(&fit.cloned().collect::<Vec<_>>(), byte)
    }

    fn delete_claim(&mut self, a: u8) {
        let claims: Vec<ClaimId> = self.ledger.claims().map(|claim| claim.id).collect();
        let Some(claim) = pick(&claims, a) else {
            return;
        };
        let delete = DeleteClaim {
            claim,
            override_holder: a >= 128,
            policy_fired: false,
        };
        let _ = self.apply(Command::DeleteClaim(delete));
    }

    /// Whole sets on one ENI.
    fn idle(&self) -> Vec<Place> {
        let in_use = self
            .ledger
            .enis()
            .filter(|eni| eni.state == EniState::InUse);
        let sets = in_use.filter_map(|eni| {
            let id = eni.id.clone()?;
            let idle = self.ledger.node_unbound_addresses(eni.node).filter(
                |(_, state)| matches!(state, AddressState::Idle { eni: Some(on), .. } if *on == id),
            );
            let idle: Vec<IpAddr> = idle.map(|(at, _)| at).collect();
            let mut set: Vec<IpAddr> = Vec::new();
            set.extend(idle.iter().find(|at| at.is_ipv4()));
            set.extend(idle.iter().find(|at| at.is_ipv6()));
            let families = self.ledger.vswitch(eni.vswitch)?.families().count();
            (set.len() == families).then_some((eni.node, id, eni.vswitch, set))
        });
        sets.collect()
    }

    fn release(&mut self, a: u8) {
        let nodes: Vec<NodeId> = self.ledger.nodes().map(|node| node.id).collect();
        let live: Vec<_> = nodes
            .iter()
            .flat_map(|id| self.ledger.node_allocations(*id))
            .cloned()
            .collect();
        let Some(row) = pick(&live, a) else { return };
        let release = Release {
            key: (*row.key).clone(),
            node: row.node,
            boot: row.boot.clone(),
            invoked_at_ms: self.now_ms,
            generation: None,
            proof: Proof::Del,
            pod_gone: false,
        };
        self.apply(Command::Release(release)).expect("released");
    }

    /// Somebody else takes an address that nobody has in the cloud.
    fn grab(&mut self, a: u8) {
        let all: Vec<IpAddr> = self.ours();
        let free: Vec<IpAddr> = all
            .into_iter()
            .filter(|at| {
                !self
                    .cloud
                    .enis
                    .values()
                    .any(|eni| eni.addresses.contains(at))
            })
            .collect();
        // It does not take all, and gives back.
        if let Some(at) = pick(&free, a)
            && !self.cloud.foreign.remove(&at)
            && self.cloud.foreign.len() < 4
        {
            self.cloud.foreign.insert(at);
        }
    }

    /// An attach that was accepted comes to nothing.
    fn slip(&mut self) {
        let waits = |job: &&std::sync::Arc<Job>| job.step == Step::AwaitAttached;
        let eni = self.ledger.jobs().find(waits).map(|job| job.eni);
        if let Some(eni) = eni.and_then(|eni| self.cloud.enis.get_mut(&eni)) {
            eni.on = None;
        }
    }

    fn ours(&self) -> Vec<IpAddr> {
        let subnets = self.ledger.vswitches().flat_map(|vswitch| {
            let inside = vswitch.subnets().flat_map(|subnet| subnet.cidr.hosts());
            inside
                .filter(|at| !vswitch.excludes(*at))
                .collect::<Vec<_>>()
        });
        subnets.collect()
    }

    /// What a comparison with the cloud finds.
    pub fn note(&mut self) {
        self.note_kept();
        for vswitch in self.vswitches.clone() {
            let row = self.ledger.vswitch(vswitch).expect("there").clone();
            let come = self.cloud.foreign.iter().filter(|at| row.contains(**at));
            let come: Vec<IpAddr> = come.copied().collect();
            let known = self.ledger.addresses(vswitch).filter(|(at, state)| {
                *state == AddressState::Foreign && !self.cloud.foreign.contains(at)
            });
            let gone: Vec<IpAddr> = known.map(|(at, _)| at).collect();
            if !come.is_empty() || !gone.is_empty() {
                let noted = self.apply(Command::NoteForeign(NoteForeign {
                    vswitch,
                    come,
                    gone,
                }));
                noted.expect("noted");
            }
        }
    }

    /// A late attach has put one on a machine, or its claim is gone. Whether there is such an ENI.
    fn note_kept(&mut self) -> bool {
        let kept = self.ledger.enis_of(NO_NODE);
        let kept: Vec<_> = kept.filter(|eni| eni.state == EniState::Kept).collect();
        let plans = kept.into_iter().filter_map(|eni| {
            let there = self.cloud.enis.get(&eni.number);
            let is_astray = there.is_some_and(|there| there.on.is_some());
            let (eni, trunk_too) = (eni.number, true);
            match self.ledger.claim_with(self.ledger.eni(eni)?.primary) {
                Some(_) if is_astray => Some((Plan::KeepEni { eni }, "a kept ENI is put back")),
                Some(_) => None,
                None => Some((Plan::DeleteEni { eni, trunk_too }, "a kept ENI goes")),
            }
        });
        let plans = Vec::from_iter(plans);
        let has_work = !plans.is_empty();
        for (plan, said) in plans {
            let node = NO_NODE;
            let begin = Command::BeginJob(BeginJob { node, plan });
            if self.apply(begin).is_ok() {
                self.seen.insert(said.into());
            }
        }
        has_work
    }

    fn remove_node(&mut self, a: u8) {
        let Some(node) = self.node(a) else { return };
        let addresses_per_eni = if self.is_shared(node) { 3 } else { 1 };
        let remove = RemoveNode {
            node,
            confirmed_dead: true,
        };
        self.apply(Command::RemoveNode(remove)).expect("removed");
        if self.ledger.jobs().any(|job| job.only_detaches()) {
            self.seen.insert("a shared ENI outlives its node".into());
        }
        self.removed += 1;
        self.register(10 + self.removed, addresses_per_eni);
    }

    /// Nothing fails any more, and time passes.
    pub fn settle(&mut self) {
        for _ in 0..200 {
            self.finish_late_calls();
            self.now_ms += CALL_LIFE_MS / 4;
            let _ = self.apply(Command::Expire(Expire { limit: 512 }));
            if !self.note_kept() && self.ledger.jobs().count() == 0 {
                return;
            }
            for id in Vec::from_iter(self.ledger.jobs().map(|job| job.id)) {
                // The report of one job may have ended another one on the same ENI.
                let Some(job) = self.ledger.job(id).cloned() else {
                    continue;
                };
                // Nobody waits for ever: what a look does not show in time is done once more.
                let waits = job.step.only_polls();
                self.work(&job, if waits { Fate::Refused } else { Fate::Done });
            }
        }
        panic!(
            "jobs without an end: {:#?}",
            self.ledger.jobs().collect::<Vec<_>>()
        );
    }

    /// What must never be: an address that is warm, bound or resting on an ENI which the cloud has not there; one that is free and
    /// on an ENI of ours.
    pub fn wrong(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        for eni in self.ledger.enis() {
            let there = self.cloud.enis.get(&eni.number);
            let jobs: BTreeSet<IpAddr> = self
                .ledger
                .jobs_of(eni.node)
                .flat_map(|job| job.addresses.iter().copied())
                .collect();
            let is_worked_on = { self.ledger.jobs_of(eni.node) }.any(|job| job.eni == eni.number);
            let on = there.and_then(|there| there.on);
            if eni.state == EniState::InUse && !is_worked_on && on != Some(eni.node) {
                wrong.push(format!("ENI {} is cut off: it is on {on:?}", eni.number));
            }
            for at in self.ledger.addresses_on(eni) {
                let in_cloud = there.is_some_and(|eni| eni.addresses.contains(&at));
                if !in_cloud && !jobs.contains(&at) {
                    wrong.push(format!("{at} is used, and not on ENI {}", eni.number));
                }
            }
        }
        for (number, eni) in &self.cloud.enis {
            for at in &eni.addresses {
                let state = self.ledger.address_state(*at);
                let phase = Phase::of(state.as_ref());
                let is_nowhere = matches!(state, Some(AddressState::Held { on: None, .. }));
                if is_nowhere || matches!(phase, Phase::NeverUsed | Phase::Free | Phase::Foreign) {
                    wrong.push(format!("{at} is {}, and on ENI {number}", phase.name()));
                }
            }
        }
        wrong
    }

    /// What is left once everything has ended.
    pub fn leaked(&self) -> Vec<String> {
        let known: BTreeSet<EniNumber> = self.ledger.enis().map(|eni| eni.number).collect();
        let there: BTreeSet<EniNumber> = self.cloud.enis.keys().copied().collect();
        let differ = known.symmetric_difference(&there);
        let mut leaked: Vec<String> = differ.map(|eni| format!("ENI {eni}")).collect();
        for eni in self.ledger.enis() {
            let mut here = self.ledger.addresses_on(eni);
            here.sort();
            let cloud = self.cloud.enis.get(&eni.number);
            let there: Vec<IpAddr> = cloud
                .map(|eni| eni.addresses.iter().copied().collect())
                .unwrap_or_default();
            if here != there {
                leaked.push(format!(
                    "ENI {}: {here:?} here, {there:?} there",
                    eni.number
                ));
            }
            let on = Some(eni.node).filter(|node| *node != NO_NODE);
            if cloud.is_some_and(|cloud| cloud.on != on || cloud.primary != eni.primary) {
                leaked.push(format!("ENI {} is not on its node", eni.number));
            }
        }
        leaked
    }
}

fn fate(byte: u8) -> Fate {
    match byte {
        0..=139 => Fate::Done,
        140..=164 => Fate::Unheard,
        165..=194 => Fate::Late,
        195..=214 => Fate::Lost,
        215..=239 => Fate::Refused,
        _ => Fate::Part,
    }
}

fn key(number: u32) -> AttachmentKey {
    AttachmentKey {
        cluster: name("default", ClusterName::new),
        network: name("pods", NetworkName::new),
        container: name(&format!("sandbox-{number}"), ContainerId::new),
        interface: name("eth0", InterfaceName::new),
    }
}
