//! Holds all parts of a run, and advances its virtual time in steps, which are called moments.

use super::kubelet::Kubelet;
use super::kubernetes::{Kubernetes, PodId};
use super::link::{Call, Connection, Link};
use super::operator::Operator;
use super::oracle::Oracle;
use super::plan::{Control, NODES, Plan};
use super::workload::Workload;
use crate::cluster::Backup;
use crate::script::Went;
use crate::world::{Violation, World};
use berth_testkit_core::random::Random;
use berthd_api_admin::AdminService;
use std::net::IpAddr;
use tokio::task::LocalSet;
use tokio::time::Instant;
use tonic::Status;

/// The length of a moment during elections, and just after an action.
const SHORT_MOMENT_MS: u64 = 100;
/// The number of short moments after an action. A pod's start takes about ten.
const SHORT_MOMENTS: u64 = 25;
/// The length of a moment while a run waits for a condition, once the short moments are over.
const WAITING_MOMENT_MS: u64 = 1_000;
/// The length of a moment in an idle cluster. A call takes up to five moments, and an agent must
/// still renew its session within a minute.
const IDLE_MOMENT_MS: u64 = 4_000;
/// How long a run waits for something that must happen, before it reports a violation.
const PATIENCE_MS: u64 = 300_000;

pub struct Scene {
    pub plan: Plan,
    pub random: Random,
    pub kubernetes: Kubernetes,
    /// The running operator, or `None` during its outage.
    pub operator: Option<Operator>,
    pub kubelets: Vec<Kubelet>,
    pub workloads: Vec<Workload>,
    /// How many of the workloads have been declared so far.
    pub declared: usize,
    pub oracle: Oracle,
    /// The snapshot of the servers' disks to which the next revert goes back.
    pub snapshot: Option<Backup>,
    pub moments: u64,
    /// The leading member and its term, and the connection to it.
    leader: Option<((u64, u64), Connection)>,
    connections: u64,
    tasks: LocalSet,
    started_at: Instant,
    log: bool,
    // The world owns the runtime, so it must be dropped after all calls and tasks.
    pub world: World,
}

impl Scene {
    pub fn new(world: World, seed: u64, plan: Plan, log: bool) -> Self {
        let mut random = Random::new(seed ^ 0x0073_6365_6e65);
        let mut workloads = Vec::new();
        for (number, declaration) in plan.workloads.iter().enumerate() {
            let mut workload = Workload::drawn(number, *declaration, &mut random);
            workload.hides_template = plan.control == Some(Control::TemplatesHidden);
            workloads.push(workload);
        }
        Self {
            random,
            kubernetes: Kubernetes::default(),
            operator: None,
            kubelets: (0..NODES)
                .map(|node| Kubelet::new(node, plan.passes_annotations))
                .collect(),
            workloads,
            declared: 0,
            oracle: Oracle::default(),
            snapshot: None,
            moments: 0,
            leader: None,
            connections: 0,
            tasks: LocalSet::new(),
            started_at: Instant::now(),
            log,
            plan,
            world,
        }
    }

    pub fn say(&self, text: impl std::fmt::Display) {
        if self.log {
            let seconds = self.kubernetes.now_ms as f64 / 1_000.0;
            println!("{:>6}  at {seconds:.1} s: {text}", self.moments);
        }
    }

    /// Returns the pod's address, if the pod runs.
    pub fn address_of(&self, pod: PodId) -> Option<IpAddr> {
        let mut kubelets = self.kubelets.iter();
        kubelets.find_map(|kubelet| kubelet.address_of(pod))
    }

    pub fn has_leader(&self) -> bool {
        self.leader.is_some()
    }

    /// Breaks all connections to the servers. Call this before the leader's process ends.
    pub fn disconnect(&mut self) {
        self.leader = None;
        self.tasks = LocalSet::new();
    }

    /// Lets this much time pass, in long moments.
    pub fn wait(&mut self, duration_ms: u64) -> Went {
        let until_ms = self.kubernetes.now_ms + duration_ms;
        while self.kubernetes.now_ms < until_ms {
            self.step(IDLE_MOMENT_MS.min(until_ms - self.kubernetes.now_ms))?;
        }
        Ok(())
    }

    /// Runs until the condition holds, but at most for `limit_ms`. Returns whether it holds.
    pub fn wait_for(
        &mut self,
        limit_ms: u64,
        mut condition: impl FnMut(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let until_ms = self.kubernetes.now_ms + limit_ms;
        let short_until = self.moments + SHORT_MOMENTS;
        while self.kubernetes.now_ms < until_ms {
            self.step(if self.moments < short_until {
                SHORT_MOMENT_MS
            } else {
                WAITING_MOMENT_MS
            })?;
            if condition(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Runs until the condition holds. Returns a violation if that takes over `PATIENCE_MS`.
    pub fn require(&mut self, what: &str, condition: impl FnMut(&Self) -> bool) -> Went {
        if self.wait_for(PATIENCE_MS, condition)? {
            return Ok(());
        }
        let text = format!("waited in vain for {what}{}", self.describe_waiting_pods());
        Err(Violation::new("R11", text))
    }

    /// Lists the pods that do not run, each with its last error.
    pub fn describe_waiting_pods(&self) -> String {
        let pods = self.kubernetes.pods.iter();
        pods.filter(|(id, _)| self.address_of(**id).is_none())
            .map(|(id, pod)| {
                let problem = self.kubelets[pod.node].problem_of(*id);
                format!("; pod {} waits: {problem}", pod.name)
            })
            .collect()
    }

    /// Runs an administrator's command, and repeats it until it succeeds.
    pub fn command<F>(&mut self, what: &str, command: impl Fn(AdminService) -> F) -> Went
    where
        F: Future<Output = Result<(), Status>> + 'static,
    {
        self.say(what);
        let mut call = Call::default();
        let mut problem = String::new();
        let done = self.wait_for(PATIENCE_MS, |scene| {
            let link = scene.link();
            if let Some(connection) = link.connection.filter(|_| call.is_idle()) {
                call.start(connection, command(connection.admin.clone()));
            }
            let result = call.poll(&link);
            if let Some(Err(status)) = &result {
                status.message().clone_into(&mut problem);
            }
            matches!(result, Some(Ok(())))
        })?;
        done.then_some(())
            .ok_or_else(|| Violation::new("R11", format!("cannot {what}: {problem}")))
    }

    fn link(&self) -> Link<'_> {
        Link {
            runtime: self.world.cluster.runtime(),
            tasks: &self.tasks,
            connection: self.leader.as_ref().map(|(_, connection)| connection),
            history: &self.world.cluster.oracle,
            committed: &self.world.cluster.committed,
            now_ms: self.kubernetes.now_ms,
        }
    }

    /// Runs one moment: first the servers, and then Kubernetes and everything that calls them.
    fn step(&mut self, moment_ms: u64) -> Went {
        self.world.cluster.set_moment_ms(if self.has_leader() {
            moment_ms
        } else {
            SHORT_MOMENT_MS
        });
        self.world.run(1)?;
        self.moments += 1;
        self.kubernetes.now_ms = self.started_at.elapsed().as_millis() as u64;
        self.find_leader();
        for workload in &self.workloads {
            workload.control_pods(&mut self.kubernetes, &mut self.random);
        }
        let mut kubernetes = std::mem::take(&mut self.kubernetes);
        let mut operator = self.operator.take();
        let mut kubelets = std::mem::take(&mut self.kubelets);
        let link = Link {
            now_ms: kubernetes.now_ms,
            ..self.link()
        };
        let mut started = Vec::new();
        for kubelet in &mut kubelets {
            started.extend(kubelet.step(&link, &mut kubernetes));
        }
        if let Some(operator) = &mut operator {
            operator.step(&link, &mut kubernetes);
        }
        (self.kubernetes, self.operator, self.kubelets) = (kubernetes, operator, kubelets);
        started
            .into_iter()
            .try_for_each(|(pod, address)| self.check_start(pod, address))
    }

    fn find_leader(&mut self) {
        let leader = self.world.leader().and_then(|member| {
            let server = self.world.cluster.server(member)?;
            let role = server.backend().reads.role();
            role.ready.then_some(((member, role.term), server))
        });
        if leader.map(|(term, _)| term) != self.leader.as_ref().map(|(term, _)| *term) {
            self.connections += 1;
            let number = self.connections;
            self.leader = leader.map(|(term, server)| (term, Connection::new(number, server)));
        }
    }

    fn check_start(&mut self, id: PodId, address: IpAddr) -> Went {
        let pod = &self.kubernetes.pods[&id];
        self.say(format_args!("pod {} starts with {address}", pod.name));
        let mut others = self.kubernetes.pods.iter();
        let rival =
            others.find(|(other, _)| **other != id && self.address_of(**other) == Some(address));
        if let Some((_, rival)) = rival {
            let text = format!("pods {} and {} both have {address}", pod.name, rival.name);
            return Err(Violation::new("A1", text));
        }
        self.oracle.check_start(pod, address)
    }
}
