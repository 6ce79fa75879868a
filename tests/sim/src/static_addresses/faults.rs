//! Injects the faults of a run. No fault withdraws a workload's declaration of a static address.

use super::link::request;
use super::operator::Operator;
use super::plan::{Control, Declaration, Fault};
use super::resource::Resource;
use super::scene::Scene;
use crate::plan::Comeback;
use crate::script::Went;
use berth_proto::v1::usage_server::Usage;
use berth_proto::v1::{DeclaredState, DismissOperatorRequest};
use berthd_api::grpc::authorisation::Role;

const MINUTE_MS: u64 = 60_000;

impl Scene {
    pub fn inject_fault(&mut self) -> Went {
        if self.plan.faults.is_empty() {
            return self.churn();
        }
        let fault = *self.random.pick(&self.plan.faults);
        match fault {
            // A pause costs the most processor time, so no pause begins after the 11th minute.
            Fault::Pause if self.kubernetes.now_ms > 11 * MINUTE_MS => self.churn(),
            Fault::Pause => self.pause(),
            Fault::Outage => self.interrupt_operator(),
            Fault::LeaderChange => self.crash_leader(),
            Fault::Revert => self.revert_disks(),
            Fault::Recreation if self.random.chance(400) => self.recreate_workload(),
            Fault::Recreation => self.recreate_claim(),
        }
    }

    /// Decides whether to inject `fault` during another fault. Returns true with a probability of
    /// `per_mille` / 1,000 if the plan includes that kind of fault, and false otherwise.
    fn adds(&mut self, fault: Fault, per_mille: u64) -> bool {
        self.plan.faults.contains(&fault) && self.random.chance(per_mille)
    }

    /// Leaves workloads without pods for longer than the default TTL of a named address.
    fn pause(&mut self) -> Went {
        for number in 0..self.declared {
            if self.random.chance(800) {
                self.scale(number, 0);
            }
        }
        self.settle()?;
        if self.adds(Fault::Outage, 200) {
            self.stop_operator();
        }
        if self.adds(Fault::LeaderChange, 200) {
            self.crash_leader()?;
        }
        let pause_ms = self.random.between(11 * MINUTE_MS, 13 * MINUTE_MS);
        self.say(format_args!("pause for {} s", pause_ms / 1_000));
        self.wait(pause_ms)?;
        if self.random.chance(500) {
            self.ensure_operator()?;
        }
        self.churn()?;
        self.change_pods()
    }

    /// Starts the operator unless it runs, and waits until the leader has its reports.
    pub fn ensure_operator(&mut self) -> Went {
        if self.operator.is_none() {
            self.say("the operator starts");
            let fencing_token = self.kubernetes.next_id();
            self.operator = Some(Operator::new(fencing_token, self.plan.watch_lag_ms));
            for kubelet in &mut self.kubelets {
                kubelet.retry_now();
            }
        }
        self.require("the operator's reports", |scene| {
            let mut operator = scene.operator.iter();
            scene.has_leader() && operator.any(|operator| operator.has_reported(&scene.kubernetes))
        })
    }

    fn stop_operator(&mut self) {
        match self.operator.take() {
            Some(operator) if self.random.chance(600) => {
                self.say("the operator stops gracefully");
                operator.stop();
            }
            Some(_) => self.say("the operator is killed"),
            None => {}
        }
    }

    /// Stops the operator, and then scales or restarts workloads. In half of the cases, the
    /// operator stays stopped during the following actions.
    fn interrupt_operator(&mut self) -> Went {
        self.stop_operator();
        if self.plan.control == Some(Control::OperatorDismissed) {
            self.command("dismiss the operator", |admin| async move {
                let request = request(Role::Admin, DismissOperatorRequest::default());
                admin.dismiss_operator(request).await.map(drop)
            })?;
        }
        if self.adds(Fault::LeaderChange, 400) {
            self.crash_leader()?;
        }
        let away_ms = *self.random.pick(&[0, 40_000, 130_000, 180_000]);
        self.wait(away_ms)?;
        // A pod's first start is the riskiest, because the ledger has no claim for it yet.
        let number = self.pick_workload();
        self.scale(number, self.workloads[number].size);
        self.settle()?;
        self.change_pods()?;
        if self.random.chance(200) {
            self.churn()?;
        }
        if self.random.chance(500) {
            self.ensure_operator()?;
        }
        Ok(())
    }

    fn crash_leader(&mut self) -> Went {
        let Some(member) = self.world.leader() else {
            return Ok(());
        };
        self.say(format_args!("the leader, member {member}, crashes"));
        self.disconnect();
        self.world.crash(member)?;
        if self.plan.members > 1 {
            self.require("another leader", Self::has_leader)?;
        }
        self.world.restart(member)?;
        self.require("a leader", Self::has_leader)
    }

    /// Sometimes takes a snapshot of the disks, if the run reverts disks and has no snapshot.
    pub fn maybe_take_snapshot(&mut self) -> Went {
        if self.snapshot.is_none() && self.adds(Fault::Revert, 600) {
            self.take_snapshot()?;
        }
        Ok(())
    }

    fn take_snapshot(&mut self) -> Went {
        let mut snapshot = None;
        self.wait_for(MINUTE_MS, |scene| {
            let world = &scene.world;
            let machine = world.leader().and_then(|member| world.machine(member));
            snapshot = machine.and_then(|machine| world.cluster.backup(machine));
            snapshot.is_some()
        })?;
        if snapshot.is_some() {
            self.say("a snapshot of the disks is taken");
        }
        self.snapshot = snapshot;
        Ok(())
    }

    fn revert_disks(&mut self) -> Went {
        if self.snapshot.is_none() {
            self.take_snapshot()?;
        }
        let Some(snapshot) = self.snapshot.take() else {
            return Ok(());
        };
        self.ensure_operator()?;
        // Start and stop pods after the snapshot. Neither the reverted disks nor the nodes will
        // know of their claims.
        let number = self.pick_workload();
        for replicas in [self.workloads[number].size, 0] {
            if self.random.chance(800) {
                self.scale(number, replicas);
                self.settle()?;
            }
        }
        // Wait until the copy in Kubernetes has every claim. A claim that is missing from the copy,
        // the disks and the nodes cannot be recovered.
        self.require("a current copy in Kubernetes", |scene| {
            let revision = scene.world.cluster.oracle.revision();
            let mut operator = scene.operator.iter();
            operator.any(|operator| operator.has_copied(revision))
        })?;
        if self.adds(Fault::Outage, 300) {
            self.stop_operator();
        }
        if self.plan.control == Some(Control::CopyLost) {
            self.kubernetes.copy.clear();
        }
        self.say("the disks go back to the snapshot");
        self.disconnect();
        let seed = self.random.any();
        self.world.restore(seed, snapshot, Comeback::RolledBack)?;
        self.require("a leader", Self::has_leader)?;
        if self.adds(Fault::LeaderChange, 200) {
            let delay_ms = self.random.between(100, 3_000);
            self.wait_for(delay_ms, |_| false)?;
            self.crash_leader()?;
        }
        let delay_ms = *self.random.pick(&[0, 10_000, MINUTE_MS]);
        self.wait(delay_ms)?;
        self.churn()?;
        self.change_pods()
    }

    /// Deletes a workload and creates it again, well within the default TTL of a named address.
    fn recreate_workload(&mut self) -> Went {
        let number = self.pick_workload();
        let replicas = self.workloads[number].replicas;
        self.say(format_args!("delete {}", self.workloads[number].name));
        self.workloads[number].delete(&mut self.kubernetes);
        self.pass_gap()?;
        self.scale(number, replicas);
        self.settle()
    }

    /// Stops a workload, deletes its claim or template, and re-creates it under the same name.
    fn recreate_claim(&mut self) -> Went {
        let number = self.pick_workload();
        let workload = self.workloads[number].clone();
        let (resource, is_custom_object) = match workload.resource() {
            Some(Resource::Rule(_)) => (workload.claim(), false),
            None if workload.declaration == Declaration::Keep => (workload.claim(), false),
            Some(resource) => (resource, workload.has_custom_object),
            None => return self.recreate_workload(),
        };
        self.ensure_operator()?;
        self.scale(number, 0);
        self.require("the pods to end", |scene| {
            !scene.kubernetes.pods.values().any(|pod| workload.owns(pod))
        })?;
        self.delete_resource(&resource, is_custom_object)?;
        self.pass_gap()?;
        self.create_resource(&resource, is_custom_object)?;
        self.scale(number, workload.size);
        self.settle()
    }

    fn delete_resource(&mut self, resource: &Resource, is_custom_object: bool) -> Went {
        let name = resource.object_name();
        if !is_custom_object {
            return self.command(&format!("delete {name} with berthctl"), |admin| {
                let resource = resource.clone();
                async move { resource.delete(&admin, Role::Admin).await }
            });
        }
        self.say(format_args!("delete the object {name}"));
        let mut object = self.kubernetes.custom_objects[&name].clone();
        object.state = DeclaredState::Terminating;
        self.kubernetes.put_custom_object(object);
        self.require(&format!("{name} to go"), |scene| {
            !scene.kubernetes.custom_objects.contains_key(&name)
        })
    }

    /// Lets time pass between an object's deletion and its re-creation. Ordinary pods may start
    /// meanwhile, and the leader may crash.
    fn pass_gap(&mut self) -> Went {
        if self.adds(Fault::LeaderChange, 200) {
            self.crash_leader()?;
        }
        let gap_ms = *self.random.pick(&[0, 5_000, 3 * MINUTE_MS]);
        self.wait(gap_ms)?;
        if gap_ms > 0 {
            self.churn()?;
        }
        Ok(())
    }
}
