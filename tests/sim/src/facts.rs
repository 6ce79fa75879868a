//! The operator: turns objects into facts with the shipped code, dies, comes back with a new epoch, and follows whoever leads.

use crate::fleet::Fleet;
use crate::{make, objects};
use berth_operator::{KnownObjects, Object};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berth_testkit_core::random::Random;
use berthd_facts::Session;
use berthd_leader::Backend;
use std::collections::BTreeMap;

/// What one pod's fact says; none = it is not there.
type Fact = Option<(u64, usize)>;

pub struct Source {
    /// None = it is dead, until this moment.
    dead_until: u64,
    epoch: u64,
    stream: Option<Stream>,
    /// A heartbeat is due then, in moments.
    beat_at: u64,
}

struct Stream {
    member: u64,
    session: Session,
    version: u64,
    known: KnownObjects,
    told: BTreeMap<usize, Fact>,
    told_of_vm: Vec<v1::WorkloadFact>,
    told_nodes: Vec<v1::NodeFact>,
}

// === impl Source ===

impl Source {
    /// Alive.
    pub fn new() -> Self {
        Self {
            dead_until: 0,
            epoch: 0,
            stream: None,
            beat_at: 0,
        }
    }

    /// Whether a leader has taken its list.
    pub fn is_heard(&self) -> bool {
        self.stream.is_some()
    }

    /// Whether it is dead for good.
    pub fn is_stopped(&self) -> bool {
        self.dead_until == u64::MAX
    }

    /// It dies, and comes back by that moment.
    pub fn die(&mut self, until: u64) {
        self.dead_until = until;
        self.stream = None;
    }

    /// A member's process has ended: its streams with it.
    pub fn member_ended(&mut self, member: u64) {
        self.stream.take_if(|stream| stream.member == member);
    }

    /// Reports what changed to the leader, if there is one to be reached.
    pub fn moment(
        &mut self,
        now: u64,
        leader: Option<(u64, &Backend)>,
        fleet: &Fleet,
        random: &mut Random,
    ) {
        if now < self.dead_until {
            return;
        }
        let Some((member, backend)) = leader else {
            return;
        };
        if self
            .stream
            .as_ref()
            .is_none_or(|stream| stream.member != member)
            && random.chance(200)
        {
            self.epoch += 1;
            self.stream = Stream::begin(member, backend, self.epoch, fleet);
        }
        let beats = now >= self.beat_at;
        if beats {
            self.beat_at = now + 50;
        }
        if let Some(stream) = &mut self.stream
            && !stream.follow(fleet, beats)
        {
            self.stream = None;
        }
    }
}

// === impl Stream ===

impl Stream {
    fn begin(member: u64, backend: &Backend, epoch: u64, fleet: &Fleet) -> Option<Self> {
        let begin = v1::FactsBegin {
            cluster: make::cluster().as_str().to_owned(),
            source: "simulated".to_owned(),
            epoch,
            reports_network_policies: true,
            network_policy_mode: v1::NetworkPolicyMode::Enforce.into(),
            ..v1::FactsBegin::default()
        };
        let session = backend.reads.facts().begin(&begin).ok()?;
        let mut stream = Self {
            member,
            session,
            version: 0,
            known: KnownObjects::default(),
            told: BTreeMap::new(),
            told_of_vm: Vec::new(),
            told_nodes: Vec::new(),
        };
        let is_told = stream.say(objects::policy().fact())
            && stream.follow(fleet, false)
            && stream.say(Report::Synced(v1::FactsSynced {}));
        is_told.then_some(stream)
    }

    /// False if the stream is over.
    fn follow(&mut self, fleet: &Fleet, beats: bool) -> bool {
        let of_vm = fleet.vm_facts();
        if of_vm != self.told_of_vm
            && !of_vm
                .iter()
                .all(|fact| self.say(Report::Workload(fact.clone())))
        {
            return false;
        }
        self.told_of_vm = of_vm;
        let nodes = fleet.node_facts();
        if nodes != self.told_nodes
            && !nodes
                .iter()
                .all(|fact| self.say(Report::Node(fact.clone())))
        {
            return false;
        }
        self.told_nodes = nodes;
        for (number, pod) in fleet.pods.iter().enumerate() {
            let fact = pod.uid.map(|uid| (uid, pod.node));
            let told = self.told.insert(number, fact).unwrap_or(None);
            if told == fact {
                continue;
            }
            let (uid, node) = fact.or(told).unwrap_or_default();
            let object = objects::pod(fleet, number, uid, node);
            let reports = match fact {
                Some(_) => self.known.upsert(object),
                None => Vec::from_iter(self.known.remove(&object)),
            };
            if !reports.into_iter().all(|report| self.say(report)) {
                return false;
            }
        }
        !beats || self.say(Report::Heartbeat(v1::FactsHeartbeat::default()))
    }

    fn say(&mut self, report: Report) -> bool {
        self.version += 1;
        let message = v1::FactsReport {
            version: self.version,
            report: Some(report),
        };
        self.session.report(message).is_ok()
    }
}
