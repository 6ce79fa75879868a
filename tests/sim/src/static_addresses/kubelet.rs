//! A node's kubelet and container runtime, which send an ADD for each new pod and a DEL at its end.

use super::agent::{Agent, Sandboxes, boot_id, machine_id};
use super::kubernetes::{Kubernetes, Pod, PodId, uid};
use super::link::{Call, Link};
use crate::answer::Answer;
use crate::call::Body;
use crate::guarded::Reply;
use crate::make;
use berth_agent::{Allocation, Attachments, Key};
use berth_domain::id::{AttachmentKey, Namespace, PodIdentity, PodName, PodUid, SessionEpoch};
use berth_proto::v1;
use berthd_replica::request::{Allocate, Allocated, Release};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// How long the CNI plugin waits for an answer.
const DEADLINE_MS: u64 = 30_000;
/// The delay after a pod's first failed call. It doubles with each failure, up to 32 times this.
const BACK_OFF_MS: u64 = 4_000;

pub struct Kubelet {
    node: usize,
    passes_annotations: bool,
    agent: Agent,
    workers: Workers,
}

#[derive(Default)]
struct Workers(BTreeMap<PodId, Worker>);

/// Starts and ends the sandboxes of one pod.
#[derive(Default)]
struct Worker {
    sandbox: Sandbox,
    call: Call<Reply>,
    /// The number of sandboxes that the pod has had.
    attempts: u32,
    retry_at_ms: u64,
    /// The reason why the last call failed.
    problem: String,
}

#[derive(Default)]
enum Sandbox {
    #[default]
    None,
    /// The sandbox's ADD is not answered yet. It is sent again if its connection breaks.
    Adding(Box<Allocate>),
    Running(Box<Allocated>),
    /// The sandbox's interface is gone, and its DEL is not acknowledged yet.
    Deleting(AttachmentKey),
}

impl Kubelet {
    pub fn new(node: usize, passes_annotations: bool) -> Self {
        Self {
            node,
            passes_annotations,
            agent: Agent::new(node),
            workers: Workers::default(),
        }
    }

    /// Returns the pod's address, if the pod runs on this node.
    pub fn address_of(&self, pod: PodId) -> Option<IpAddr> {
        match &self.workers.0.get(&pod)?.sandbox {
            Sandbox::Running(allocated) => allocated.allocation.addresses.first().copied(),
            _ => None,
        }
    }

    /// Returns the error of the agent's last call. If that call succeeded, returns the pod's last
    /// error instead.
    pub fn problem_of(&self, pod: PodId) -> &str {
        match self.workers.0.get(&pod) {
            Some(worker) if self.agent.problem.is_empty() => &worker.problem,
            _ => &self.agent.problem,
        }
    }

    /// Ends the back-off of all pods, so that their ADDs are retried at once.
    pub fn retry_now(&mut self) {
        for worker in self.workers.0.values_mut() {
            worker.retry_at_ms = 0;
        }
    }

    /// Runs the agent and the pods' ADDs and DELs for one moment. Returns the pods that have just
    /// started, with their addresses.
    pub fn step(&mut self, link: &Link<'_>, kubernetes: &mut Kubernetes) -> Vec<(PodId, IpAddr)> {
        self.agent.step(link, &self.workers);
        let (mut started, mut ended) = (Vec::new(), Vec::new());
        let node = self.node;
        for (id, pod) in kubernetes.pods.iter().filter(|(_, pod)| pod.node == node) {
            let mut worker = self.workers.0.remove(id).unwrap_or_default();
            if pod.is_terminating {
                worker.end_sandbox();
            }
            if pod.is_terminating && matches!(worker.sandbox, Sandbox::None) {
                ended.push(*id);
                continue;
            }
            self.start_call(link, *id, pod, &mut worker);
            if let Some(reply) = worker.call.poll(link) {
                let address = worker.follow(self.agent.accept(reply), link.now_ms);
                started.extend(address.map(|address| (*id, address)));
            }
            self.workers.0.insert(*id, worker);
        }
        ended.into_iter().for_each(|id| kubernetes.remove_pod(id));
        for (id, address) in &started {
            kubernetes.set_pod_address(*id, *address);
        }
        started
    }

    fn start_call(&mut self, link: &Link<'_>, id: PodId, pod: &Pod, worker: &mut Worker) {
        let Some(session) = self.agent.session(link).filter(|_| worker.call.is_idle()) else {
            return;
        };
        if matches!(worker.sandbox, Sandbox::None) && link.now_ms >= worker.retry_at_ms {
            worker.attempts += 1;
            let key = make::key(&format!("{}-box-{id}-{}", pod.name, worker.attempts));
            worker.sandbox = Sandbox::Adding(Box::new(self.add(key, id, pod, link.now_ms)));
        }
        let body = match &worker.sandbox {
            Sandbox::None | Sandbox::Running(_) => return,
            Sandbox::Adding(add) => Body::Add(Box::new(Allocate {
                session: Some(session),
                ..Allocate::clone(add)
            })),
            Sandbox::Deleting(key) => self.del(key, session, link.now_ms),
        };
        self.agent.start_call(&mut worker.call, link, body);
    }

    fn add(&mut self, key: AttachmentKey, id: PodId, pod: &Pod, now_ms: u64) -> Allocate {
        Allocate {
            principal: make::principal("local"),
            trace_id: None,
            key,
            pod: PodIdentity {
                namespace: Namespace::new(pod.namespace).expect("a valid name"),
                name: PodName::new(&pod.name).expect("a valid name"),
                uid: PodUid::new(&uid(id)).expect("a UUID"),
            },
            node: make::node_name(self.node),
            boot: boot_id(self.node),
            machine: Some(machine_id(self.node)),
            invoked_at_ms: now_ms,
            vswitch: None,
            requested: Vec::new(),
            deadline_ms: DEADLINE_MS,
            session: None,
            offered: self.agent.take_offer(),
            annotations: self.passes_annotations.then(|| pod.annotations.clone()),
            plugin: None,
            definition: None,
        }
    }

    fn del(&self, key: &AttachmentKey, session: SessionEpoch, now_ms: u64) -> Body {
        Body::Del(Box::new(Release {
            principal: make::principal("local"),
            trace_id: None,
            named: key.clone().into(),
            node: Some(make::node_name(self.node)),
            anywhere: false,
            boot: boot_id(self.node),
            machine: Some(machine_id(self.node)),
            invoked_at_ms: now_ms,
            generation: None,
            deadline_ms: DEADLINE_MS,
            link_gone: Some(session),
            stranger: None,
        }))
    }
}

impl Worker {
    fn end_sandbox(&mut self) {
        let key = match &self.sandbox {
            Sandbox::None | Sandbox::Deleting(_) => return,
            Sandbox::Adding(add) => add.key.clone(),
            Sandbox::Running(allocated) => AttachmentKey::clone(&allocated.allocation.key),
        };
        self.sandbox = Sandbox::Deleting(key);
        self.call = Call::default();
    }

    /// Handles the answer to an ADD or DEL. Returns the pod's address if the pod has started.
    fn follow(&mut self, answer: Answer, now_ms: u64) -> Option<IpAddr> {
        if let Some(failure) = answer.failure() {
            self.problem = failure.to_string();
        }
        match answer {
            Answer::Added(Ok(allocated)) => {
                let address = allocated.allocation.addresses.first().copied();
                self.sandbox = Sandbox::Running(Box::new(allocated));
                return address;
            }
            Answer::Added(Err(_)) => {
                self.end_sandbox();
                self.retry_at_ms = now_ms + (BACK_OFF_MS << (self.attempts - 1).min(5));
            }
            Answer::Deleted(Ok(_)) => self.sandbox = Sandbox::None,
            // A DEL that has failed is sent again.
            _ => {}
        }
        None
    }
}

impl Sandboxes for Workers {
    fn attachments(&self) -> Attachments {
        let mut attachments = Attachments::default();
        for worker in self.0.values() {
            let Sandbox::Running(allocated) = &worker.sandbox else {
                continue;
            };
            let row = &allocated.allocation;
            let key = Key {
                cluster: row.key.cluster.to_string(),
                network: row.key.network.to_string(),
                container_id: row.key.container.to_string(),
                interface: row.key.interface.to_string(),
            };
            let claim = allocated.claim.as_ref().map(ToString::to_string);
            let record = Allocation {
                generation: row.generation.0,
                addresses: row.addresses.to_vec(),
                claim: claim.unwrap_or_default(),
                pod: Some(v1::PodIdentity {
                    namespace: row.pod.namespace.to_string(),
                    name: row.pod.name.to_string(),
                    uid: row.pod.uid.to_string(),
                }),
                invoked_at_ms: row.invoked_at_ms,
                ..Allocation::default()
            };
            attachments.insert(key, record);
        }
        attachments
    }

    fn uses(&self, address: IpAddr) -> bool {
        self.0.values().any(|worker| match &worker.sandbox {
            Sandbox::Adding(add) => add.offered.contains(&address),
            Sandbox::Running(allocated) => allocated.allocation.addresses.contains(&address),
            Sandbox::None | Sandbox::Deleting(_) => false,
        })
    }
}
