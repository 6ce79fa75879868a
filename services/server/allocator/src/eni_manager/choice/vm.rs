//! Decides the ADD of a KubeVirt virtual machine's pod, and of any pod that refers to an IPAMClaim.
//!
//! Anyone who can create a pod can set its labels, annotations and owner, so these cannot be
//! trusted. They are used only to find out which virtual machine to check. The `instance` module
//! then verifies that the pod really belongs to that machine.

mod instance;
mod takeover;

use super::{
    Allocations, Choice, Decision, Found, Plan, PodInfo, claim, has_waited, is_same_pod, plan,
    with_shared_claim,
};
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::out_of_range;
use berth_domain::address::parse;
use berth_domain::command::BindClaim;
use berth_domain::id::{ClaimIdentity, ClaimName, PodName};
use berth_domain::lending::VM_POD_PREFIX;
use berth_domain::outcome::Refusal;
use berth_domain::row::{AllocationType, ClaimState, Node, Policy, VSwitch};
use berth_proto::v1::IpamClaimFact;
use berthd_facts::{INSTANCE, IPAM_CLAIM, Lookup, Object};
use berthd_replica::failure::Failure;
use instance::Launcher;
use std::net::IpAddr;
use std::sync::Arc;

const REFERENCE: &str = "ipam-claim-reference";
const STATUS: &str = "the IPAMClaim's status.ips";
/// The pauses between checks for a Kubernetes object that the ADD is waiting for. The short pause
/// applies at first, because other controllers usually create these objects within moments. The
/// long pause applies after `FACTS_LAG_MS`.
const POLL_INTERVALS_MS: [u64; 2] = [25, 250];

/// The result of one step of the decision. An `Err` holds a final decision, so that `?` can return
/// it early.
type Step<T> = Result<T, Box<Decision>>;

/// One ADD, together with the data needed to decide it.
struct Case<'a> {
    add: &'a Add,
    node: &'a Node,
    known: &'a PodInfo,
    allocations: &'a Allocations,
    world: &'a World<'a>,
}

/// Decides the ADD if the pod uses the claim of a virtual machine or an IPAMClaim. Returns `None`
/// if the pod should be treated like any other.
pub(super) fn decide(
    add: &Add,
    node: &Node,
    known: &PodInfo,
    allocations: &Allocations,
    world: &World<'_>,
) -> Option<Decision> {
    let case = Case {
        add,
        node,
        known,
        allocations,
        world,
    };
    case.choose().unwrap_or_else(|decision| Some(*decision))
}

// === impl Choice ===

impl Choice {
    /// Returns true if the claim's Kubernetes object requires exactly this address. If the address
    /// is taken, choosing again would not help.
    pub(in crate::eni_manager) fn is_named_by_owner(&self, address: &IpAddr) -> bool {
        let is_named = match &self.found {
            Found::Given => true,
            Found::Promised(set) | Found::Warm(set) => !set.contains(address),
            Found::Ahead | Found::Lent => false,
        };
        is_named && matches!(self.claim, BindClaim::Owned { .. })
    }
}

// === impl Case ===

impl Case<'_> {
    fn choose(&self) -> Step<Option<Decision>> {
        self.await_own_fact()?;
        let Some(fact) = &self.known.fact else {
            return Ok(None);
        };
        let vm = fact.owner.strip_prefix(INSTANCE);
        match (fact.ipam_claims.get(self.add.key.interface.as_str()), vm) {
            (Some(reference), _) => self.by_reference(reference, vm).map(Some),
            (None, Some(vm)) => self.by_identity(vm),
            (None, None) => Ok(None),
        }
    }

    /// Makes the ADD wait until the operator has reported the pod, if the pod's name suggests that
    /// it runs a virtual machine. Ordinary pods may start without the report. A virtual machine
    /// that did so would lose its static address until its next restart.
    fn await_own_fact(&self) -> Step<()> {
        let add = self.add;
        let pod = &self.add.request.pod;
        if !pod.name.as_str().starts_with(VM_POD_PREFIX) {
            return Ok(());
        }
        if self.world.facts.is_dismissed(&add.key.cluster) {
            return Ok(());
        }
        // Without the operator's report, we cannot tell which claim belongs to the pod. In a
        // cluster that has no operator, wait only if the namespace has claims that belong to
        // virtual machines or IPAMClaims.
        let may_have_claim = || {
            self.world
                .view
                .has_owned_claims(&add.key.cluster, &pod.namespace)
        };
        match self
            .world
            .facts
            .pod(&add.key.cluster, &pod.namespace, &pod.name)
        {
            Lookup::Known(fact, _) if is_same_pod(add, &fact) => Ok(()),
            Lookup::NoSource if !may_have_claim() => Ok(()),
            _ => Err(self.await_facts("do not include this virtual machine's pod yet".into())),
        }
    }

    fn by_reference(&self, reference: &str, vm: Option<&str>) -> Step<Decision> {
        let object = self.ipam_claim(reference)?;
        let name = PodName::new(reference).map_err(|error| refuse(REFERENCE, error.to_string()))?;
        let name = self.name(ClaimIdentity::IpamClaim(name));
        let network = &self.add.key.network;
        let interface = &self.add.key.interface;
        let foreign = |whose: String, own: String| {
            let reason = format!(
                "IPAMClaim {reference} is for {whose} and not for {own}; name another claim in the pod's annotation k8s.v1.cni.cncf.io/networks"
            );
            Err(refuse(REFERENCE, reason))
        };
        if object.network != network.as_str() {
            return foreign(format!("network {}", object.network), network.to_string());
        }
        if !object.interface.is_empty() && object.interface != interface.as_str() {
            return foreign(
                format!("interface {}", object.interface),
                interface.to_string(),
            );
        }
        if !object.vm.is_empty() && vm != Some(&object.vm) {
            return foreign(format!("virtual machine {}", object.vm), "this pod".into());
        }
        let launcher = vm.map(|vm| self.launcher(vm)).transpose()?;
        if let Some(decision) = self.existing(&name, launcher.as_ref())? {
            return Ok(decision);
        }
        let mut plan = self.plan(&name)?;
        self.reuse(&object.addresses, &mut plan)?;
        let policy = Policy::Delete;
        if let Some(launcher) = &launcher {
            self.inherit(&name, &plan, launcher)?;
            self.keep_imported(&name, policy, &plan, launcher)?;
        }
        plan.claim = BindClaim::Owned { name, policy };
        Ok(Decision::Find(plan))
    }

    fn ipam_claim(&self, reference: &str) -> Step<IpamClaimFact> {
        let namespace = &self.add.request.pod.namespace;
        match self.object(IPAM_CLAIM, reference) {
            Object::Known(fact, _) => Ok(fact.ipam_claim.clone().unwrap_or_default()),
            Object::Gone(_) => Err(self.wait(Failure::Missing {
                what: "IPAMClaim",
                name: format!("{namespace}/{reference}"),
                advice: "the pod waits for it. Create it, or check that KubeVirt's IPAM controller is running".into(),
            })),
            Object::Missing(reason) => Err(self.await_facts(reason)),
            Object::Unreported => Err(self.await_facts(format!(
                "include no IPAMClaims, but the pod refers to IPAMClaim {reference} (the IPAMClaim CRD must be installed, and \
                 berth-operator needs --objects and permission to list them)"
            ))),
        }
    }

    /// Makes the plan request the addresses that the IPAMClaim's status already lists. The
    /// IPAMClaim standard requires keeping them. They may come from another IPAM plugin, or from
    /// before a restore.
    fn reuse(&self, status: &[String], plan: &mut Plan) -> Step<()> {
        let addresses = parse::addresses(status.iter().map(String::as_str))
            .map_err(|error| refuse(STATUS, error.to_string()))?;
        let Some(first) = addresses.first() else {
            return Ok(());
        };
        if let Some(other) = plan
            .requested
            .iter()
            .find(|address| !addresses.contains(address))
        {
            return Err(refuse(
                STATUS,
                format!(
                    "does not include {other}, which the pod requests; remove the request, or clear status.ips"
                ),
            ));
        }
        if self.add.request.vswitch.is_none()
            && let Some(vswitch) = self.world.view.vswitch_of(*first)
        {
            plan.candidates = vec![vswitch.clone()];
        }
        out_of_range::check(STATUS, &addresses, plan.candidates.iter()).map_err(refused)?;
        plan.requested = addresses;
        Ok(())
    }

    fn by_identity(&self, vm: &str) -> Step<Option<Decision>> {
        if let Some(key) = self.add.pod_request.request.asked.key() {
            return self.by_key(&self.name(ClaimIdentity::Key(key.clone())), vm);
        }
        let Some(name) = self.of_vm(vm) else {
            return Ok(None);
        };
        if self.world.view.claim(&name).is_some() {
            return self.existing(&name, Some(&self.launcher(vm)?));
        }
        if matches!(self.object(INSTANCE, vm), Object::Unreported) {
            return Ok(None);
        }
        let mut plan = self.plan(&name)?;
        let policy = match plan.claim {
            BindClaim::New { policy, .. } => policy,
            _ if self.is_static_by_default() => Policy::Delete,
            _ if self.has_imported_secondary(vm) => {
                self.keep_imported(&name, Policy::Delete, &plan, &self.launcher(vm)?)?;
                return Ok(None);
            }
            _ => return Ok(None),
        };
        self.keep_imported(&name, policy, &plan, &self.launcher(vm)?)?;
        plan.claim = BindClaim::Owned { name, policy };
        Ok(Some(Decision::Find(plan)))
    }

    /// Returns true if the virtual machine gets a static address without asking for one. This is
    /// false if the address could not follow a live migration. A static address would then block
    /// migrations that work fine with a new address.
    fn is_static_by_default(&self) -> bool {
        let rule = self.known.rule.as_ref();
        // Require that all of the network's vSwitches are usable in this zone. With a subnet per
        // zone, a static address would keep the machine from restarting in another zone.
        let used = self.world.view.uses().of_network(&self.add.key);
        let is_in_reach = |vswitch: &Arc<VSwitch>| {
            let zones = [&vswitch.zone, &self.node.zone];
            !used.contains_key(&vswitch.id)
                || zones[0] == zones[1]
                || zones.iter().any(|zone| zone.as_str().is_empty())
        };
        self.add.key.is_of_cluster_network()
            && self.obstacle().is_none()
            && self.world.view.vswitches().all(is_in_reach)
            && rule.is_none_or(|rule| rule.spec.allocation != AllocationType::ElasticOnly)
    }

    /// Handles a virtual machine's pod that refers to a claim by key. Any pod in the namespace may
    /// use such a claim, so normally no proof is needed. The exception is the target pod of a live
    /// migration, which shares the address with the source pod. It must prove that it belongs to
    /// the machine.
    fn by_key(&self, name: &ClaimName, vm: &str) -> Step<Option<Decision>> {
        let claim = self.world.view.claim(name);
        match claim.filter(|claim| matches!(claim.state, ClaimState::Bound { .. })) {
            Some(claim) if !matches!(self.object(INSTANCE, vm), Object::Unreported) => {
                self.standby(claim, &self.launcher(vm)?)
            }
            _ => Ok(None),
        }
    }

    /// Decides the ADD if the named claim already exists in the ledger, and returns `None`
    /// otherwise.
    fn existing(&self, name: &ClaimName, launcher: Option<&Launcher>) -> Step<Option<Decision>> {
        let Some(claim) = self.world.view.claim(name) else {
            return Ok(None);
        };
        if let Some(launcher) = launcher
            && let Some(decision) = self.standby(claim, launcher)?
        {
            return Ok(Some(decision));
        }
        let decision = claim::decide(self.add, self.node, claim, self.allocations, self.world);
        let name = name.clone();
        let policy = claim.policy;
        Ok(Some(with_shared_claim(
            decision,
            BindClaim::Owned { name, policy },
            self.known.version,
        )))
    }

    fn plan(&self, name: &ClaimName) -> Step<Plan> {
        let plan = plan(
            self.add,
            self.node,
            self.allocations,
            Some(name.clone()),
            self.known,
            self.world,
        )
        .map_err(refused)?;
        let room = crate::eni_manager::room::check(self.add, self.node, self.allocations, &plan);
        room.map(|()| plan)
            .map_err(|refusal| refused(refusal.into()))
    }

    fn object(&self, kind: &str, name: &str) -> Object {
        let namespace = &self.add.request.pod.namespace;
        self.world
            .facts
            .object(&self.add.key.cluster, namespace, kind, name)
    }

    fn of_vm(&self, vm: &str) -> Option<ClaimName> {
        let vm = PodName::new(vm).ok()?;
        let interface = self.add.key.interface.clone();
        Some(self.name(ClaimIdentity::of_vm(vm, interface)))
    }

    fn name(&self, identity: ClaimIdentity) -> ClaimName {
        ClaimName {
            cluster: self.add.key.cluster.clone(),
            namespace: self.add.request.pod.namespace.clone(),
            identity,
        }
    }

    /// Returns a decision to check again shortly. The caller receives `failure` if the ADD's
    /// deadline comes first.
    fn wait(&self, failure: Failure) -> Box<Decision> {
        let every_ms = POLL_INTERVALS_MS[usize::from(has_waited(self.add, self.world))];
        Box::new(Decision::Park {
            until_ms: Some(self.world.now_ms + every_ms),
            claim: None,
            failure,
        })
    }

    fn await_facts(&self, reason: String) -> Box<Decision> {
        let cluster = self.add.key.cluster.clone();
        self.wait(Failure::FactsMissing { cluster, reason })
    }
}

fn refused(failure: Failure) -> Box<Decision> {
    Box::new(Decision::Refuse(failure))
}

fn refuse(field: &'static str, reason: String) -> Box<Decision> {
    refused(Refusal::Invalid { field, reason }.into())
}
