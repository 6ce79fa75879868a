//! Keeps the policy tables of the node and of its pods as the attachments and the policy state need them.

mod filter;
mod gaps;
mod sandbox;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use berth_policy::{NodeState, PodPolicy};
use berth_proto::v1::{PolicyPod, UnenforcedPod};
use tracing::warn;

use super::Node;
use crate::features::policy::denials::Denials;
use crate::features::policy::{self, Link, Place, Policies};
use crate::kernel::nftables::{Nftables, Table};
use crate::kernel::{Kernel, Namespace};
use crate::model::attachment::{Attachment, MAIN_PREFIX, Owner, Request, SIDE_PREFIX};
use crate::pods::{detour, links};
use crate::{Error, PolicyMode};
use filter::Filter;
use sandbox::SandboxFilter;

#[derive(Debug, Default)]
pub struct Filters {
    pub policies: Policies,
    /// What the ledger has bound on this node, also without a link of Berth's. None = the servers have not said it.
    bound: Option<Vec<(Owner, PolicyPod)>>,
    /// Those of them whose link a DEL has removed. They stay bound until the servers have answered it.
    detached: BTreeSet<Owner>,
    node: Filter,
    /// The isolated pods whose table the last upkeep did not find as it was written.
    unfiltered: Vec<PolicyPod>,
    /// By container id.
    pods: BTreeMap<String, SandboxFilter>,
}

impl Node {
    /// The new state takes effect at once. After an error the last rules stay, and the upkeep tries again.
    pub fn set_policies(&mut self, state: NodeState) -> Result<(), Error> {
        let running = self.requests().filter_map(Request::policy_pod).collect();
        self.filters.policies.set(state, running);
        self.write_filters().and(self.forget_closed_starts())
    }

    /// The rules that the node has worked out by itself, and that the servers' state has not superseded yet.
    pub fn local_rules(&self) -> &HashMap<PolicyPod, PodPolicy> {
        self.filters.policies.local()
    }

    /// Replaces them. They reach the kernel with the next ADD, state or upkeep.
    pub fn set_local_rules(&mut self, rules: HashMap<PolicyPod, PodPolicy>) {
        self.filters.policies.set_local(rules);
    }

    /// Else these pods would be closed again whenever the node has no state, as when policies are switched off and on.
    fn forget_closed_starts(&mut self) -> Result<(), Error> {
        let closed = self.attachments().filter(|one| one.starts_closed).cloned();
        Vec::from_iter(closed).into_iter().try_for_each(|mut one| {
            one.starts_closed = false;
            self.remember(one)
        })
    }

    pub(super) fn has_written_policy_table(&self) -> bool {
        self.filters.node.is_written()
    }

    pub(super) fn lacks_policy_state(&self) -> bool {
        self.settings.policy.is_some() && !self.filters.policies.is_known()
    }

    /// The pods that have an address on this node, whoever made their links.
    pub fn set_bound_pods(&mut self, pods: Vec<(Owner, PolicyPod)>) {
        let is_bound = |owner: &Owner| pods.iter().any(|(bound, _)| bound == owner);
        self.filters.detached.retain(is_bound);
        self.filters.bound = Some(pods);
    }

    pub(super) fn note_detached(&mut self, owner: &Owner) {
        if self.filters.bound.is_some() {
            self.filters.detached.insert(owner.clone());
        }
    }

    /// Restores tables that another program has removed. With policies off, it removes those of an earlier run.
    pub fn keep_up_filters(&mut self) -> Result<(), Error> {
        if self.settings.policy.is_none() {
            return self.remove_filters();
        }
        if self.has_unrecorded && !self.is_used() {
            self.plan_all(&mut Kernel::open()?)?;
        }
        self.filters.node.table.verify();
        for pod in self.filters.pods.values_mut() {
            pod.verify()?;
        }
        self.filters.unfiltered = self.find_unfiltered();
        self.write_filters()
    }

    /// What was denied since the last call.
    pub fn take_denials(&mut self) -> Result<Denials, Error> {
        let mut denials = Denials::default();
        self.filters.node.read(&mut denials)?;
        for pod in self.filters.pods.values_mut() {
            pod.read(&mut denials)?;
        }
        denials.is_audited = self.settings.policy == Some(PolicyMode::Audit);
        Ok(denials)
    }

    /// Pods that a policy selects, and that the node cannot hold to it.
    pub fn unenforced_pods(&self) -> Vec<UnenforcedPod> {
        let (policies, bound) = (&self.filters.policies, self.filters.bound.iter().flatten());
        let selected = bound.filter(|(_, pod)| !policies.isolation(pod, false).is_open());
        let unenforced = selected.filter_map(|(owner, pod)| {
            Some(UnenforcedPod {
                reason: self.why_unenforced(owner, pod)?,
                pod: Some(pod.clone()),
            })
        });
        unenforced.collect()
    }

    fn why_unenforced(&self, owner: &Owner, pod: &PolicyPod) -> Option<String> {
        let link = self.attachments.get(owner).map(|one| &one.request);
        if link.is_none() && self.filters.detached.contains(owner) {
            return None;
        }
        if owner.is_first() && !self.has_unrecorded && link.is_none_or(|link| link.vlan_only) {
            return Some("Berth is only the IPAM plugin of the pod's network, so it cannot enforce policies there. Use the main plugin's \
                policy engine and set the Helm value network.policy=off, or make berth-cni the main plugin and re-create the pod".into());
        }
        let Some(link) = link else {
            let side_link = owner.node_mac().name(SIDE_PREFIX);
            Kernel::open().ok()?.link(&side_link).ok()??;
            return Some("berth-agent has lost its state directory, and can no longer update the rules inside this pod; re-create the pod".into());
        };
        link.mode.direct()?;
        let cause = self.filters.policies.unconfined(pod)?;
        Some(format!(
            "the pod's traffic bypasses the node, and the pod can evade the rules in its own network namespace: {cause}. Run it in a pool \
             with mode shared and no acceleration, or restrict it with a security group"
        ))
    }

    /// For an ADD, which must fail if its pod would start open.
    pub(super) fn filter_new_pod(
        &mut self,
        new: &Attachment,
        pod: &Namespace,
    ) -> Result<(), Error> {
        let Some(mode) = self.settings.policy else {
            return Ok(());
        };
        if new.request.mode.direct().is_some() {
            // Most kernels hook only into a link that exists.
            pod.inside(|pod| links::name_interface(pod, new))?;
        }
        let written = match self.knows_the_kernels_rules() {
            true => self.write_all(mode, Some(&new.request.owner.container_id)),
            false => Err(Error::Config("berth-agent has lost its NetworkPolicy state, and cannot install this pod's rules until the servers \
                resend it; check that berth-operator is running, and try again".into())),
        };
        match written {
            Err(reason) if mode == PolicyMode::Audit || !self.filters.policies.exist() => {
                warn!(%reason, pod = new.request.pod, "cannot install the pod's NetworkPolicy rules; starting it anyway, because policies \
                    are only audited or none exists");
                Ok(())
            }
            written => written,
        }
    }

    pub(super) fn knows_the_kernels_rules(&self) -> bool {
        self.settings.policy.is_none() || self.knows_all_rules() || !self.has_rules_to_lose()
    }

    /// Whether the kernel has rules of an earlier run that this one could not write again.
    fn has_rules_to_lose(&self) -> bool {
        let has_older_pods =
            self.has_unrecorded || self.attachments().any(|one| !one.starts_closed);
        let has_rules =
            || Nftables::open().is_ok_and(|mut nftables| policy::has_rules(&mut nftables));
        has_older_pods && !self.filters.node.is_written() && has_rules()
    }

    /// While the agent knows less than the kernel may have, the last rules stay.
    pub(super) fn write_filters(&mut self) -> Result<(), Error> {
        let is_own = self.filters.node.is_taken_over() && !self.has_unrecorded;
        let mode = self
            .settings
            .policy
            .filter(|_| self.knows_all_rules() || is_own);
        let written = mode.map_or(Ok(()), |mode| self.write_all(mode, None));
        // Last: a request that the fast path no longer allows goes to nftables, and would stay there if that still passed it.
        written.and(self.write_fast_path())
    }

    fn knows_all_rules(&self) -> bool {
        self.filters.policies.is_known() && (!self.has_unrecorded || self.filters.bound.is_some())
    }

    /// One namespace's failure does not keep the others from their rules. With `only`, no other sandbox's counts.
    fn write_all(&mut self, mode: PolicyMode, only: Option<&str>) -> Result<(), Error> {
        // The pods first: the node may send only those on the detour that are ready for it.
        let in_pods = self.write_in_pods(Some(mode), only);
        let wanted = self.node_table(mode);
        let sources = self.write_source_check();
        self.filters.node.write(wanted).and(sources).and(in_pods)
    }

    fn remove_filters(&mut self) -> Result<(), Error> {
        if !self.is_used() || self.filters.node.is_written() {
            return Ok(());
        }
        self.write_in_pods(None, None)?;
        self.forget_closed_starts()?;
        self.filters.node.write(Table::empty(policy::id()))
    }

    fn node_table(&self, mode: PolicyMode) -> Table {
        let policies = &self.filters.policies;
        let recorded = self.attachments().filter_map(|one| {
            let (name, _) = one.request.node_link()?;
            Some(policies.link(one, name))
        });
        let links: Vec<Link<'_>> = recorded.chain(self.unrecorded_links()).collect();
        let mut table = policies.table(Place::Node, mode, &links);
        let sandboxes = self.filters.pods.values();
        if mode == PolicyMode::Enforce && sandboxes.len() > 0 {
            let side_links = Vec::from_iter(sandboxes.filter_map(SandboxFilter::detour_link));
            let has_detour = |one: &&Request| {
                one.node_link()
                    .is_some_and(|(name, _)| side_links.contains(&name))
            };
            let pods = Vec::from_iter(self.requests().filter(has_detour).flat_map(Request::ips));
            table
                .chains
                .extend(detour::for_policies(&side_links, &pods));
        }
        table
    }

    /// The link of a pod whose record was lost has one of two names.
    fn unrecorded_links(&self) -> impl Iterator<Item = Link<'_>> {
        let bound = self.filters.bound.iter().flatten();
        let lost =
            bound.filter(|(owner, _)| self.has_unrecorded && !self.attachments.contains_key(owner));
        lost.flat_map(|(owner, pod)| {
            [MAIN_PREFIX, SIDE_PREFIX].map(|prefix| Link {
                name: owner.node_mac().name(prefix),
                addresses: Vec::new(),
                isolation: self.filters.policies.isolation(pod, true),
            })
        })
    }

    /// Without a mode it removes the tables.
    fn write_in_pods(&mut self, mode: Option<PolicyMode>, only: Option<&str>) -> Result<(), Error> {
        let Filters { policies, pods, .. } = &mut self.filters;
        let mut sandboxes: BTreeMap<&str, Vec<&Attachment>> = BTreeMap::new();
        let living = self
            .attachments
            .values()
            .filter(|one| one.ended_at_ms.is_none());
        for one in living.filter(|one| one.request.mode.direct().is_some()) {
            let id = &one.request.owner.container_id;
            sandboxes.entry(id).or_default().push(one);
            let pod = pods
                .entry(id.clone())
                .or_insert_with(|| SandboxFilter::new(one));
            if !pod.is_of(one) {
                *pod = SandboxFilter::new(one);
            }
        }
        let mut outcome = Ok(());
        for (id, pod) in pods.iter_mut() {
            let attachments = sandboxes.get(id.as_str()).map_or(&[][..], Vec::as_slice);
            let written = pod.write(policies, mode, attachments);
            if only.is_none_or(|only| only == id) {
                outcome = outcome.and(written);
            }
        }
        pods.retain(|id, _| mode.is_some() && sandboxes.contains_key(id.as_str()));
        outcome
    }
}
