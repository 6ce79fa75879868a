//! Restores what somebody removed, and removes what Berth left behind.

use std::collections::{BTreeMap, BTreeSet};

use tracing::{info, warn};

use super::Node;
use crate::attachment::{Attachment, Mac, Owner, Request};
use crate::kernel::{Item, Kernel, Link};
use crate::plan::{self, Items, NodeLinks};
use crate::{Error, links, netfilter, survey};

/// What the ledger has bound on this node, and whether each may send.
pub type Held = BTreeMap<Owner, bool>;

impl Node {
    /// One round. `held`: none while the servers have not said it; then nothing counts as an orphan.
    pub fn keep_up(&mut self, held: Option<&Held>) -> Result<(), Error> {
        let kernel = &mut Kernel::open()?;
        let links = self.plan_all(kernel)?;
        self.end_lost(kernel, &links);
        let (mut wanted, mut withdrawn) = (self.subnets.clone(), Items::new());
        for request in self.requests() {
            let items = self
                .planned
                .get(&request.owner)
                .into_iter()
                .flatten()
                .cloned();
            let has_left = held.is_some_and(|held| has_left(request, held));
            if has_left {
                withdrawn.extend(items)
            } else if held.is_some() || !request.is_static {
                // Before the servers have spoken, a static address may be one that an earlier run has withdrawn.
                wanted.extend(items)
            }
        }
        let present = kernel.items()?;
        for item in wanted.iter().filter(|item| !item.is_among(&present)) {
            tell(kernel.add(item), "restored", item);
        }
        let knows_all = held.is_some_and(|held| self.delete_orphans(kernel, &links, held));
        for (item, is_own) in present
            .iter()
            .rev()
            .filter(|(item, _)| !wanted.contains(item))
        {
            if *is_own && (knows_all || withdrawn.contains(item)) {
                tell(kernel.remove(item), "removed", item);
            }
        }
        self.attachments
            .values()
            .filter(|one| one.ended_at_ms.is_none())
            .for_each(restore_neighbours);
        if !self.chains.is_empty() && !netfilter::is_installed() {
            self.chains.clear();
        }
        self.write_chains()
    }

    /// Plans for the links that the node has now, and returns them.
    pub(super) fn plan_all(&mut self, kernel: &mut Kernel) -> Result<Vec<Link>, Error> {
        let links = kernel.links()?;
        let named = |name: &str| links.iter().find(|link| link.name == name).cloned();
        let plan = |(owner, one): (&Owner, &Attachment)| {
            let eni = one
                .request
                .mode
                .eni_on_node()
                .and_then(|mac| links.iter().find(|link| link.is_eni(mac)).cloned());
            let veth = one.request.veth().and_then(|veth| named(&veth.node_name));
            (
                owner.clone(),
                plan::on_node(
                    one,
                    &NodeLinks {
                        veth,
                        eni,
                        uplink: named(&one.uplink),
                    },
                ),
            )
        };
        self.planned = self
            .attachments
            .iter()
            .filter(|(_, one)| one.ended_at_ms.is_none())
            .map(plan)
            .collect();
        self.enis
            .retain(|mac, _| links.iter().any(|link| link.is_eni(*mac)));
        let recorded: BTreeSet<Mac> = self.attachments.keys().map(Owner::node_mac).collect();
        self.has_unrecorded = links
            .iter()
            .any(|link| link.mac.marks(&link.name) && !recorded.contains(&link.mac));
        match self.plan_subnets(kernel) {
            Ok(subnets) => self.subnets = subnets,
            Err(reason) => warn!(%reason, "the node has no route to --pod-cidr"),
        }
        Ok(links)
    }

    /// Never for a network that the node has an address in: the route could take that network's packets elsewhere.
    fn plan_subnets(&self, kernel: &mut Kernel) -> Result<Items, Error> {
        if self.settings.pod_cidrs.is_empty() {
            return Ok(Items::new());
        }
        let uplink = survey::uplink(kernel, self.settings.uplink.as_deref())?;
        let own = kernel.addresses()?;
        let apart = self
            .settings
            .pod_cidrs
            .iter()
            .filter(|subnet| !own.iter().any(|(_, own)| survey::overlap(*own, **subnet)));
        Ok(apart.map(|subnet| plan::subnet(*subnet, &uplink)).collect())
    }

    /// Sandboxes that went without a DEL. A namespace that has only lost its path still has its veth.
    fn end_lost(&mut self, kernel: &mut Kernel, links: &[Link]) {
        let macs: BTreeSet<Mac> = links.iter().map(|link| link.mac).collect();
        let is_lost = |one: &&Attachment| {
            one.ended_at_ms.is_some()
                || !macs.contains(&one.request.owner.node_mac()) && one.namespace().is_none()
        };
        let lost: Vec<Owner> = self
            .attachments
            .values()
            .filter(is_lost)
            .map(|one| one.request.owner.clone())
            .collect();
        for owner in lost {
            if let Err(reason) = self.end(kernel, &owner) {
                warn!(%reason, container = owner.container_id, "the links of a sandbox that is gone stay for now");
            }
        }
    }

    /// Deletes Berth's links that neither a record nor the ledger knows. False if a pod runs whose record was lost: its rules cannot
    /// be told from orphans.
    fn delete_orphans(&self, kernel: &mut Kernel, links: &[Link], held: &Held) -> bool {
        let recorded: BTreeSet<Mac> = self.attachments.keys().map(Owner::node_mac).collect();
        let mut knows_all = true;
        for link in links
            .iter()
            .filter(|link| link.mac.marks(&link.name) && !recorded.contains(&link.mac))
        {
            match held.keys().any(|owner| owner.node_mac() == link.mac) {
                true => knows_all = false,
                false => tell(kernel.delete_link(link), "removed", &link.name),
            }
        }
        knows_all
    }
}

/// A static address that may be on another node by now: this node must stop drawing its packets.
fn has_left(request: &Request, held: &Held) -> bool {
    request.is_static && held.get(&request.owner) != Some(&true)
}

/// Nothing else in a pod: one that may change its routes has a reason to.
fn restore_neighbours(attachment: &Attachment) {
    let restore = |pod: &mut Kernel| {
        let wanted = links::wanted(pod, attachment)?;
        wanted
            .iter()
            .filter(|item| matches!(item, Item::Neighbour { .. }))
            .try_for_each(|item| pod.add(item))
    };
    if let Some(Err(reason)) = attachment.namespace().map(|pod| pod.inside(restore)) {
        tracing::debug!(%reason, pod = attachment.request.pod, "its neighbours are not restored");
    }
}

fn tell(outcome: Result<(), Error>, done: &str, what: &impl std::fmt::Display) {
    match outcome {
        Ok(()) => info!("{done} {what}"),
        Err(reason) => {
            warn!(%reason, "the data path is not as it should be; the agent tries again")
        }
    }
}
