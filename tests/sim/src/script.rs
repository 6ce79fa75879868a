//! A race that has a name: one cluster in which a test says what happens, in the place of dice. What runs and what is checked is as under
//! seeds.

mod members;

use crate::cluster::Cluster;
pub use crate::fleet::Outage;
use crate::fleet::{SandboxId, Vm};
use crate::panics;
use crate::plan::Plan;
use crate::run::{Ground, settle};
use crate::world::Violation;
use crate::world::World;
use berth_domain::Ledger;
use berth_domain::command::Command;
use berth_domain::id::AttachmentKey;
use std::net::IpAddr;

/// How long anything may take, in moments. A bug that stops progress costs all of it.
const WAIT_MOMENTS: u64 = 1_000;
/// The same where members crash at random.
const WAIT_MOMENTS_WITH_CRASHES: u64 = 3_000;

/// A rule that did not hold; R11 is "it did not come about".
pub type Went = Result<(), Violation>;

/// One cluster, with nodes and networks and no pods.
pub struct Script {
    world: World,
    patience: u64,
}

// === impl Script ===

impl Script {
    /// Plays a race, then lets everything come to rest: whoever wants an address has one, and none is held for nobody.
    /// The seed decides only what the script leaves open, such as who leads.
    pub fn play(
        ground: &Ground,
        plan: &Plan,
        seed: u64,
        race: impl FnOnce(&mut Self) -> Went,
    ) -> Went {
        panics::remember();
        let cluster = ground.cluster(seed, plan, false);
        let mut cluster = cluster.map_err(|error| Violation::new("-", error.to_string()))?;
        cluster.is_scripted = true;
        let world = World::new(seed, plan.replicas.clone(), cluster)?;
        let patience = if plan.replicas.crash_per_mille > 0 {
            WAIT_MOMENTS_WITH_CRASHES
        } else {
            WAIT_MOMENTS
        };
        let mut script = Self { world, patience };
        script.until("nodes and networks", |cluster| cluster.is_furnished())?;
        script.until("sessions", |cluster| cluster.fleet.agents_are_ready())?;
        if plan.lag.has_facts {
            script.await_facts()?;
        }
        race(&mut script)?;
        settle(&mut script.world, plan)
    }

    pub fn wait(&mut self, moments: u64) -> Went {
        self.world.run(moments)
    }

    fn until(&mut self, what: &str, is_so: impl Fn(&Cluster) -> bool) -> Went {
        let came = self
            .world
            .run_until(self.patience, |world| is_so(&world.cluster));
        let pods = self.world.cluster.fleet.unsettled();
        came.map_err(|violation| match violation.rule {
            "R11" => Violation::new("R11", format!("{what} did not come: {pods}")),
            _ => violation,
        })
    }

    /// Until the leader has facts. In a cluster that never had any, every pod is an ordinary one.
    fn await_facts(&mut self) -> Went {
        self.until("facts", Cluster::has_facts)
    }

    pub fn until_ledger(&mut self, what: &str, is_so: impl Fn(&Ledger) -> bool) -> Went {
        self.until(what, |cluster| is_so(cluster.oracle.ledger()))
    }

    /// The virtual machine, which is made by the first call.
    pub fn vm(&mut self) -> &mut Vm {
        self.world.cluster.fleet.vm.get_or_insert_default()
    }

    /// A pod is deleted, whether or not it has its addresses.
    pub fn delete(&mut self, pod: usize) {
        let cluster = &mut self.world.cluster;
        cluster.happens(|fleet, random, wishes| fleet.delete(pod, random, wishes));
    }

    /// A pod is made on this machine, while what ran before of it lives on; nothing is waited for.
    pub fn schedule(&mut self, pod: usize, machine: usize) {
        self.world.cluster.fleet.schedule(pod, machine);
    }

    /// The same until it has its addresses.
    pub fn start(
        &mut self,
        pod: usize,
        machine: usize,
    ) -> Result<(SandboxId, Vec<IpAddr>), Violation> {
        self.schedule(pod, machine);
        self.live(pod)
    }

    /// Until the pod has its addresses; its sandbox, and them.
    pub fn live(&mut self, pod: usize) -> Result<(SandboxId, Vec<IpAddr>), Violation> {
        self.until("a pod's addresses", |cluster| {
            cluster.fleet.live(pod).is_some()
        })?;
        let fleet = &self.world.cluster.fleet;
        let id = fleet.live(pod).unwrap_or_default();
        Ok((id, fleet.sandboxes[&id].addresses.clone()))
    }

    /// Whether it has its addresses now.
    pub fn is_live(&self, pod: usize) -> bool {
        self.world.cluster.fleet.live(pod).is_some()
    }

    /// A pod is deleted, or what is left of one: its kubelet ends the sandbox, whose link goes two seconds after the DEL.
    pub fn end(&mut self, id: SandboxId) {
        let cluster = &mut self.world.cluster;
        cluster.happens(|fleet, random, wishes| fleet.end(id, random, wishes));
    }

    /// The kubelet ends the sandbox, and removes the pod's object after the DEL.
    pub fn terminate(&mut self, id: SandboxId) {
        let cluster = &mut self.world.cluster;
        cluster.happens(|fleet, random, wishes| fleet.terminate(id, random, wishes));
    }

    /// The kubelet has given a sandbox up without a word, and makes another for the same pod.
    pub fn give_up(&mut self, id: SandboxId) {
        self.world.cluster.fleet.give_up(id);
    }

    /// The runtime ends a container, and starts it again under the same id.
    pub fn start_again(&mut self, id: SandboxId) {
        let cluster = &mut self.world.cluster;
        cluster.happens(|fleet, random, wishes| fleet.start_again(id, random, wishes));
    }

    /// The runtime says, perhaps once more, that this sandbox ends.
    pub fn say_deleted(&mut self, id: SandboxId) {
        let cluster = &mut self.world.cluster;
        cluster.happens(|fleet, random, wishes| fleet.say_deleted(id, random, wishes));
    }

    /// The machine boots anew.
    pub fn reboot(&mut self, machine: usize) {
        let cluster = &mut self.world.cluster;
        cluster.happens(|fleet, random, wishes| fleet.boot(machine, random, wishes));
    }

    pub fn key(&self, id: SandboxId) -> AttachmentKey {
        self.world.cluster.fleet.sandboxes[&id].key.clone()
    }

    /// Calls that have reached the cloud.
    pub fn cloud_calls(&self) -> u64 {
        self.world.cluster.cloud_calls()
    }

    /// The state, by the history.
    pub fn ledger(&self) -> &Ledger {
        self.world.cluster.oracle.ledger()
    }

    /// Somebody asks the ledger for this.
    pub fn propose(&mut self, command: Command) {
        self.request("", command);
    }

    /// From now on a machine reaches this member only; none = nobody.
    pub fn reaches_only(&mut self, machine: usize, member: Option<u64>) {
        self.world.cluster.reaches_only(machine, member);
    }

    /// A machine fails for so many moments; 0 ends that.
    pub fn fail(&mut self, machine: usize, outage: Outage, moments: u64) {
        let fleet = &mut self.world.cluster.fleet;
        fleet.fail(machine, outage, fleet.now + moments);
    }

    /// A machine's Node is deleted, while its agent and its pods run on.
    pub fn delete_node(&mut self, machine: usize) {
        self.world.cluster.fleet.machines[machine]
            .overlay
            .is_deleted = true;
    }

    /// Stalls or resumes a machine's streams.
    pub fn stall_streams(&mut self, machine: usize, is_stalled: bool) {
        self.world.cluster.fleet.machines[machine].overlay.is_deaf = is_stalled;
    }

    /// Every member's wall clock jumps.
    pub fn jump(&mut self, by_ms: u64) {
        self.world.cluster.jump(by_ms);
    }

    /// Proposes under a request id, by which the ledger recognises a repetition.
    pub fn request(&mut self, id: &str, command: Command) {
        self.world.cluster.propose(id, command);
    }

    /// A client begins a linearizable read of a sandbox at this member.
    pub fn read(&mut self, member: u64, id: SandboxId) {
        let key = self.key(id);
        self.world.cluster.read_at(member, key);
    }

    /// Deletes a running pod, whose link goes at once, and waits for its release.
    pub fn remove(&mut self, pod: usize) -> Went {
        let (id, _) = self.live(pod)?;
        self.give_up(id);
        self.delete(pod);
        self.say_deleted(id);
        let key = self.key(id);
        self.until_ledger("the release", |ledger| ledger.allocation(&key).is_none())
    }

    /// Schedules a pod, and keeps its ADD back until [`Self::deliver_held`].
    pub fn hold_add(&mut self, pod: usize, machine: usize) -> Went {
        self.schedule(pod, machine);
        self.until("an ADD", |cluster| {
            cluster.fleet.pods[pod].sandbox.is_some()
        })?;
        self.world.cluster.hold_requests();
        Ok(())
    }

    /// What was kept back arrives in the next moment, even over a link that has been cut since.
    pub fn deliver_held(&mut self) {
        self.world.deliver_held();
        self.world.cluster.deliver_held();
    }

    /// Members and machines all reach each other again.
    pub fn reconnect(&mut self) {
        self.world.reconnect();
        self.world.cluster.reconnect();
    }

    /// Until the moment in which a machine's agent sends its next renewal.
    pub fn await_renewal(&mut self, machine: usize) -> Went {
        self.until("a renewal's end", |cluster| !cluster.is_renewing(machine))?;
        self.until("a renewal", |cluster| cluster.is_renewing(machine))
    }

    /// The operator dies for good.
    pub fn stop_operator(&mut self) {
        self.world.cluster.stop_operator();
    }
}
