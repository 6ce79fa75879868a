//! Keeps the NetworkPolicy nftables tables on the node and inside its pods in sync with the
//! attachments and the policy state.

mod filter;
mod gaps;
mod guard;
mod sandbox;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use berth_policy::{NodeState, PodPolicy};
use berth_proto::v1::{PolicyPod, UnenforcedPod};
use tracing::warn;

use super::Node;
use crate::features::policy::denials::Denials;
use crate::features::policy::{self, Link, Place, Policies};
use crate::kernel::Kernel;
use crate::kernel::nftables::{Nftables, Table};
use crate::model::attachment::{Attachment, MAIN_PREFIX, Owner, Request, SIDE_PREFIX};
use crate::pods::detour;
use crate::{Error, PolicyMode};
use filter::Filter;
use guard::PolicyGuard;
use sandbox::SandboxFilter;

#[derive(Debug, Default)]
pub struct Filters {
    pub policies: Policies,
    /// The pods that the servers have given an address on this node. This includes pods whose
    /// interface Berth did not create. It is `None` until the servers have reported them.
    bound: Option<Vec<(Owner, PolicyPod)>>,
    /// The pods in `bound` whose interface a DEL has already removed. They stay in `bound` until
    /// the servers have processed that DEL.
    detached: BTreeSet<Owner>,
    node: Filter,
    guard: PolicyGuard,
    /// The isolated pods whose policy table the last periodic repair found missing or changed.
    unfiltered: Vec<PolicyPod>,
    /// The policy tables inside pods, keyed by container ID.
    pods: BTreeMap<String, SandboxFilter>,
}

impl Node {
    /// Applies a new policy state immediately. After an error, the previous rules stay in place,
    /// and the periodic repair tries again.
    pub fn set_policies(&mut self, state: NodeState) -> Result<(), Error> {
        let running = self.requests().filter_map(Request::policy_pod).collect();
        self.filters.policies.set(state, running);
        self.update_pod_sources();
        self.write_filters().and(self.forget_closed_starts())
    }

    /// Returns the policy rules that this node has computed itself, and that the state from the
    /// servers has not superseded yet.
    pub fn local_rules(&self) -> &HashMap<PolicyPod, PodPolicy> {
        self.filters.policies.local()
    }

    /// Replaces the policy rules that this node has computed itself. They are written to the kernel
    /// at the next ADD, policy update or periodic repair.
    pub fn set_local_rules(&mut self, rules: HashMap<PolicyPod, PodPolicy>) {
        self.filters.policies.set_local(rules);
    }

    /// Clears the `starts_closed` flag of all attachments. The flag blocks a pod's traffic while
    /// the node has no policy state.
    ///
    /// If it stayed set, these pods would be blocked again the next time that state is missing,
    /// such as after policies are switched off and on.
    fn forget_closed_starts(&mut self) -> Result<(), Error> {
        let closed = self
            .attachments()
            .filter(|attachment| attachment.starts_closed)
            .cloned();
        Vec::from_iter(closed)
            .into_iter()
            .try_for_each(|mut attachment| {
                attachment.starts_closed = false;
                self.save_attachment(attachment)
            })
    }

    pub(super) fn lacks_policy_state(&self) -> bool {
        self.settings.policy.is_some() && !self.filters.policies.is_known()
    }

    /// Records the pods that have an address on this node, whichever plugin created their
    /// interfaces.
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

    /// Restores policy tables that another program has changed or removed. If policies are switched
    /// off, removes the tables of an earlier agent process instead.
    pub fn repair_filters(&mut self) -> Result<(), Error> {
        if self.settings.policy.is_none() {
            return self.remove_filters();
        }
        if self.has_unrecorded && !self.is_used() {
            self.plan_all(&mut Kernel::open()?)?;
        }
        self.filters.node.table.verify();
        self.verify_guard_table();
        // Restore the source check too, before the policy table opens the guard again.
        self.source_table.verify();
        for pod in self.filters.pods.values_mut() {
            pod.verify()?;
        }
        self.filters.unfiltered = self.find_unfiltered();
        self.write_filters()
    }

    /// Returns the packets that NetworkPolicies have denied since the last call.
    pub fn take_denials(&mut self) -> Result<Denials, Error> {
        let mut denials = Denials::default();
        self.filters.node.read(&mut denials)?;
        for pod in self.filters.pods.values_mut() {
            pod.read(&mut denials)?;
        }
        denials.is_audited = self.settings.policy == Some(PolicyMode::Audit);
        Ok(denials)
    }

    /// Returns the pods that a NetworkPolicy selects, but for which this node cannot enforce it.
    pub fn unenforced_pods(&self) -> Vec<UnenforcedPod> {
        let policies = &self.filters.policies;
        let bound = self.filters.bound.iter().flatten();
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
        let link = self
            .attachments
            .get(owner)
            .map(|attachment| &attachment.request);
        if link.is_none() && self.filters.detached.contains(owner) {
            return None;
        }
        if owner.is_primary() && !self.has_unrecorded && link.is_none_or(|link| link.vlan_only) {
            return Some("Berth is only the IPAM plugin of the pod's network, so it cannot enforce policies there. Use the main plugin's \
                policy engine and set the Helm value network.policy=off, or make berth-cni the main plugin and re-create the pod".into());
        }
        let Some(link) = link else {
            let side_link = owner.node_mac().name(SIDE_PREFIX);
            Kernel::open().ok()?.link(&side_link).ok()??;
            return Some("berth-agent has lost its state directory, and can no longer update the rules inside this pod; re-create the pod".into());
        };
        link.mode.direct_mac()?;
        let cause = self.filters.policies.unconfined(pod)?;
        Some(format!(
            "the pod's traffic bypasses the node, and the pod can evade the rules in its own network namespace: {cause}. Run it in a pool \
             with mode shared and no acceleration, or restrict it with a security group"
        ))
    }

    /// Installs the NetworkPolicy rules for a pod during its ADD. Returns an error if the pod would
    /// otherwise start without its policies being enforced.
    pub(super) fn filter_new_pod(&mut self, new: &Attachment) -> Result<(), Error> {
        let Some(mode) = self.settings.policy else {
            return Ok(());
        };
        let written = if self.knows_the_kernels_rules() {
            self.write_all(mode, Some(&new.request.owner.container_id))
        } else {
            Err(Error::Config("berth-agent has lost its NetworkPolicy state, and cannot install this pod's rules until the servers \
                resend it; check that berth-operator is running, and try again".into()))
        };
        match written {
            Err(reason)
                if mode == PolicyMode::Audit
                    || !self.filters.policies.any_pod_may_be_isolated() =>
            {
                warn!(%reason, pod = new.request.pod, "cannot install the pod's NetworkPolicy rules; starting it anyway, because policies \
                    are only audited or none exists");
                Ok(())
            }
            written => written,
        }
    }

    pub(super) fn knows_the_kernels_rules(&self) -> bool {
        self.settings.policy.is_none() || self.can_recreate_rules() || !self.has_rules_to_lose()
    }

    /// Returns true if the kernel has policy rules from an earlier agent process that this process
    /// could not recreate.
    fn has_rules_to_lose(&self) -> bool {
        let has_older_pods = self.has_unrecorded
            || self
                .attachments()
                .any(|attachment| !attachment.starts_closed);
        let has_rules =
            || Nftables::open().is_ok_and(|mut nftables| policy::has_rules(&mut nftables));
        has_older_pods && !self.filters.node.is_written() && has_rules()
    }

    /// Writes the NetworkPolicy tables, and then the fast path's eBPF maps.
    ///
    /// After a restart, the agent may not yet know enough to recreate the rules that are in the
    /// kernel. In that case the tables are left unchanged.
    pub(super) fn write_filters(&mut self) -> Result<(), Error> {
        let is_own = self.filters.node.is_taken_over() && !self.has_unrecorded;
        let mode = self
            .settings
            .policy
            .filter(|_| self.can_recreate_rules() || is_own);
        if mode.is_none() {
            self.update_guard();
        }
        let written = mode.map_or(Ok(()), |mode| self.write_all(mode, None));
        // Update the fast path last. When the fast path no longer allows a connection, it leaves
        // the packets to nftables. If nftables still had the old rules, it would accept them, and
        // the forbidden connection would continue there.
        written.and(self.write_fast_path())
    }

    fn can_recreate_rules(&self) -> bool {
        self.filters.policies.is_known() && (!self.has_unrecorded || self.filters.bound.is_some())
    }

    /// Writes the policy tables of all pods and of the node. An error in one namespace does not
    /// keep the others from being written.
    ///
    /// If `only` holds a container ID, errors in the tables of all other pods are ignored.
    fn write_all(&mut self, mode: PolicyMode, only: Option<&str>) -> Result<(), Error> {
        // Write the pods' tables first. The node's table may route a pod's Service connections back
        // through that pod, so the pod must already have the rules to forward them.
        let in_pods = self.write_in_pods(Some(mode), only);
        let wanted = self.node_table(mode);
        let sources = self.write_source_check();
        self.write_guarded(wanted).and(sources).and(in_pods)
    }

    fn remove_filters(&mut self) -> Result<(), Error> {
        if !self.is_used() || self.filters.node.is_written() {
            return Ok(());
        }
        self.write_in_pods(None, None)?;
        self.forget_closed_starts()?;
        self.write_guarded(Table::empty(policy::id()))
    }

    fn node_table(&self, mode: PolicyMode) -> Table {
        let policies = &self.filters.policies;
        let recorded = self.attachments().filter_map(|attachment| {
            let (name, _) = attachment.request.node_link()?;
            Some(policies.link(attachment, name))
        });
        let links: Vec<Link<'_>> = recorded.chain(self.unrecorded_links()).collect();
        let mut table = policies.table(Place::Node, mode, &links);
        let sandboxes = self.filters.pods.values();
        if mode == PolicyMode::Enforce && sandboxes.len() > 0 {
            let side_links = Vec::from_iter(sandboxes.filter_map(SandboxFilter::detour_link));
            let has_detour = |request: &&Request| {
                request
                    .node_link()
                    .is_some_and(|(name, _)| side_links.contains(&name))
            };
            let pods = Vec::from_iter(self.requests().filter(has_detour).flat_map(Request::ips));
            table
                .chains
                .extend(detour::for_policies(&side_links, &pods));
        }
        table
    }

    /// Returns the interfaces of pods whose attachment record was lost. Without the record, we do
    /// not know which of two possible names a pod's veth has, so both names are listed.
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

    /// Writes the policy tables inside the pods whose packets bypass the node. If `mode` is `None`,
    /// removes those tables.
    fn write_in_pods(&mut self, mode: Option<PolicyMode>, only: Option<&str>) -> Result<(), Error> {
        let Filters { policies, pods, .. } = &mut self.filters;
        let mut sandboxes: BTreeMap<&str, Vec<&Attachment>> = BTreeMap::new();
        let living = self
            .attachments
            .values()
            .filter(|attachment| attachment.ended_at_ms.is_none());
        for attachment in living.filter(|attachment| attachment.request.mode.direct_mac().is_some())
        {
            let id = &attachment.request.owner.container_id;
            sandboxes.entry(id).or_default().push(attachment);
            let pod = pods
                .entry(id.clone())
                .or_insert_with(|| SandboxFilter::new(attachment));
            if !pod.is_of(attachment) {
                *pod = SandboxFilter::new(attachment);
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
