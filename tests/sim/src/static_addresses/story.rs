//! Plays one run. First Berth is installed. Then users' actions and faults happen in a random
//! order. At the end, all pods of every declared workload must start. `faults.rs` has the faults.

use super::agent::machine_id;
use super::kubernetes::{Pod, PodId};
use super::link::request;
use super::plan::{Control, Declaration, NODES};
use super::resource::Resource;
use super::scene::Scene;
use super::workload::{Subnet, Workload};
use crate::make;
use crate::script::Went;
use crate::world::Violation;
use berth_operator::{Namespace, Node};
use berth_proto::v1::admin_server::Admin;
use berth_proto::v1::{self, DeclaredState};
use berthd_api::grpc::authorisation::Role;
use serde_json::json;
use std::net::IpAddr;

const ZONE: &str = "a";
const COOLING_MS: u64 = 2_000;
/// The host part of the first usable address in each subnet.
const FIRST_HOST: u8 = 10;
/// How many addresses a subnet has for ordinary pods, apart from the warm addresses. The number is
/// small, so that a few pods use them all. If it were smaller, the subnet could run out, and Berth
/// would then be allowed to reuse a deleted claim's address.
const SPARE_ADDRESSES: usize = 4;
/// How long the users wait for their pods before they go on. Pods may wait during an outage.
const SETTLE_MS: u64 = 10_000;
/// How long a run waits for the leader to hold a newly declared address.
const HOLD_WITHIN_MS: u64 = 60_000;
/// How long the pods have to start, once all faults have ended.
const START_WITHIN_MS: u64 = 300_000;

impl Scene {
    pub fn play(&mut self) -> Went {
        self.install()?;
        self.maybe_take_snapshot()?;
        self.declare_next()?;
        for _ in 0..self.plan.actions {
            match self.random.below(10) {
                0..2 => self.declare_next()?,
                2..4 => self.change_pods()?,
                _ => self.inject_fault()?,
            }
            self.maybe_take_snapshot()?;
        }
        self.finish()
    }

    fn install(&mut self) -> Went {
        for subnet in [Subnet::Pods, Subnet::Payments] {
            let range = |first, last| format!("{}-{}", subnet.address(first), subnet.address(last));
            let end = FIRST_HOST + self.usable_addresses(subnet).len() as u8;
            let message = v1::CreateVSwitchRequest {
                name: subnet.name().to_owned(),
                zone: ZONE.to_owned(),
                ipv4_cidr: format!("{}/24", subnet.address(0)),
                exclusions: vec![range(1, FIRST_HOST - 1), range(end, 254)],
                cooling_ms: COOLING_MS,
                auto_assign: Some(subnet == Subnet::Pods),
                ..Default::default()
            };
            self.command("create a vSwitch", |admin| {
                let request = request(Role::Admin, message.clone());
                async move { admin.create_v_switch(request).await.map(drop) }
            })?;
        }
        for node in 0..NODES {
            let message = v1::RegisterNodeRequest {
                name: make::node_name(node).to_string(),
                zone: ZONE.to_owned(),
                identity: machine_id(node).to_string(),
                warm_target: self.plan.warm_target,
                ..Default::default()
            };
            self.kubernetes.put::<Node>(&json!({
                "metadata": {"name": message.name},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]},
            }));
            self.command("register a node", |admin| {
                let request = request(Role::Admin, message.clone());
                async move { admin.register_node(request).await.map(drop) }
            })?;
        }
        for name in ["shop", "jobs"] {
            let namespace = json!({"metadata": {"name": name}});
            self.kubernetes.put::<Namespace>(&namespace);
        }
        self.ensure_operator()?;
        self.run_ordinary_pod()
    }

    fn usable_addresses(&self, subnet: Subnet) -> Vec<IpAddr> {
        let workloads = self.workloads.iter();
        let own = workloads.filter(|workload| workload.subnet() == subnet);
        let static_count: usize = own.map(|workload| workload.size).sum();
        let count = static_count + SPARE_ADDRESSES + NODES * self.plan.warm_target as usize;
        let hosts = (FIRST_HOST..).take(count);
        hosts.map(|host| subnet.address(host)).collect()
    }

    /// Declares the next workload's addresses, and creates the workload, perhaps without replicas.
    fn declare_next(&mut self) -> Went {
        let number = self.declared;
        let Some(mut workload) = self.workloads.get(number).cloned() else {
            return self.change_pods();
        };
        // The annotation `keep` takes effect at the pod's first start, so it needs no operator now.
        // Berth learns of the other declarations, or of the pods they apply to, from the operator.
        if workload.declaration != Declaration::Keep {
            self.ensure_operator()?;
            self.settle()?;
        }
        if workload.names_addresses {
            workload.addresses = self.choose_addresses(&workload);
            if workload.addresses.len() < workload.size {
                return Ok(());
            }
        }
        self.say(format_args!("declare {workload:?}"));
        self.oracle.declare(&workload);
        if let Some(resource) = workload.resource() {
            self.create_resource(&resource, workload.has_custom_object)?;
        }
        self.workloads[number] = workload;
        self.declared += 1;
        let replicas = self.random.between(0, self.workloads[number].size as u64);
        self.scale(number, replicas as usize);
        self.settle()?;
        // Wait until the leader holds the named addresses, before the next fault begins. A real
        // leader needs up to a second, or 15 s if it must recall an address from an agent. If the
        // wait times out, the run goes on, and the oracle reports any address that is then lost.
        let named = self.workloads[number].addresses.clone();
        let are_held = |scene: &Self| {
            let ledger = scene.world.cluster.oracle.ledger();
            named.iter().all(|at| ledger.claim_with(*at).is_some())
        };
        self.wait_for(HOLD_WITHIN_MS, are_held).map(drop)
    }

    /// Chooses addresses that no other workload has. An annotation may name one that an ordinary
    /// pod still uses.
    fn choose_addresses(&mut self, workload: &Workload) -> Vec<IpAddr> {
        let ledger = self.world.cluster.oracle.ledger();
        let mut candidates = self.usable_addresses(workload.subnet());
        candidates.retain(|address| {
            self.oracle.owner_of(*address).is_none()
                && ledger.claim_with(*address).is_none()
                && (workload.resource().is_none() || ledger.holder(*address).is_none())
        });
        while candidates.len() > workload.size {
            candidates.remove(self.random.below(candidates.len() as u64) as usize);
        }
        candidates
    }

    /// Creates a claim, template or rule, and waits until the ledger has it.
    pub fn create_resource(&mut self, resource: &Resource, is_custom_object: bool) -> Went {
        let name = resource.object_name();
        if !is_custom_object {
            return self.command(&format!("create {name} with berthctl"), |admin| {
                let resource = resource.clone();
                async move { resource.create(&admin, Role::Admin).await }
            });
        }
        self.say(format_args!("create the object {name}"));
        self.kubernetes.create_custom_object(resource.clone());
        self.require(&format!("{name} to be applied"), |scene| {
            scene.kubernetes.custom_objects[&name].state == DeclaredState::Applied
        })
    }

    pub fn pick_workload(&mut self) -> usize {
        self.random.below(self.declared as u64) as usize
    }

    pub fn scale(&mut self, number: usize, replicas: usize) {
        let name = &self.workloads[number].name;
        self.say(format_args!("scale {name} to {replicas}"));
        self.workloads[number].apply(&mut self.kubernetes, replicas);
    }

    /// Restarts or scales a workload. The next action may begin while its pods are still starting.
    pub fn change_pods(&mut self) -> Went {
        let number = self.pick_workload();
        let workload = &self.workloads[number];
        let (replicas, size) = (workload.replicas, workload.size);
        if replicas > 0 && self.random.chance(500) {
            self.say(format_args!("restart the pods of {}", workload.name));
            self.kubernetes.terminate_pods(|_, pod| workload.owns(pod));
        } else {
            let drawn = self.random.below(size as u64) as usize;
            self.scale(number, if drawn == replicas { size } else { drawn });
        }
        let is_hurried = self.random.chance(300);
        let limit_ms = if is_hurried {
            self.random.between(100, 600)
        } else {
            SETTLE_MS
        };
        self.wait_for(limit_ms, Self::is_settled).map(drop)
    }

    /// Returns true if all pods run, and the operator, if it runs, has reported everything.
    fn is_settled(&self) -> bool {
        let kubernetes = &self.kubernetes;
        let runs =
            |(id, pod): (&PodId, &Pod)| !pod.is_terminating && self.address_of(*id).is_some();
        let has_replicas = |workload: &Workload| {
            let pods = kubernetes.pods.values();
            pods.filter(|pod| workload.owns(pod)).count() == workload.replicas
        };
        let mut operator = self.operator.iter();
        kubernetes.pods.iter().all(runs)
            && self.workloads.iter().all(has_replicas)
            && operator.all(|operator| operator.has_reported(kubernetes))
    }

    pub fn settle(&mut self) -> Went {
        self.wait_for(SETTLE_MS, Self::is_settled).map(drop)
    }

    /// Runs short-lived ordinary pods, enough to use every free address. One of them may stay.
    pub fn churn(&mut self) -> Went {
        self.say("ordinary pods come and go");
        let mut usable = self.usable_addresses(Subnet::Pods);
        usable.retain(|address| self.oracle.owner_of(*address).is_none());
        for _ in 0..usable.len() + 2 {
            let pods = self.kubernetes.pods.values();
            let may_stay = pods.filter(|pod| pod.replica.is_none()).count() == 0;
            let id = self.create_ordinary_pod();
            let runs = self.wait_for(SETTLE_MS, |scene| scene.address_of(id).is_some())?;
            if !(runs && may_stay && self.random.chance(100)) {
                self.remove_pod(id)?;
            }
            if !runs {
                break;
            }
        }
        Ok(())
    }

    fn create_ordinary_pod(&mut self) -> PodId {
        let pod = Pod {
            namespace: "jobs",
            name: format!("job-{}", self.kubernetes.next_id()),
            node: self.random.below(NODES as u64) as usize,
            annotations: Default::default(),
            replica: None,
            is_terminating: false,
        };
        self.kubernetes.create_pod(pod, json!({}))
    }

    /// Deletes a pod, and waits until its address has cooled.
    fn remove_pod(&mut self, id: PodId) -> Went {
        self.kubernetes.terminate_pods(|other, _| other == id);
        self.wait_for(SETTLE_MS, |scene| !scene.kubernetes.pods.contains_key(&id))?;
        self.wait(COOLING_MS)
    }

    /// Checks that an ordinary pod can start. Otherwise no pod could take a static address, and the
    /// run would pass without testing anything.
    fn run_ordinary_pod(&mut self) -> Went {
        let id = self.create_ordinary_pod();
        self.require("an ordinary pod", |scene| scene.address_of(id).is_some())?;
        self.remove_pod(id)
    }

    /// Ends all faults, and checks that every workload starts with all of its replicas.
    fn finish(&mut self) -> Went {
        if self.plan.control == Some(Control::OperatorStaysAway) {
            self.operator = None;
        } else {
            self.ensure_operator()?;
            self.run_ordinary_pod()?;
        }
        self.say("all pods are deleted, and the workloads' pods must start again");
        self.kubernetes.terminate_pods(|_, _| true);
        for number in 0..self.declared {
            self.scale(number, self.workloads[number].size);
        }
        if self.wait_for(START_WITHIN_MS, Self::is_settled)? {
            return Ok(());
        }
        let text = format!("not all pods start{}", self.describe_waiting_pods());
        Err(Violation::new("S3", text))
    }
}
