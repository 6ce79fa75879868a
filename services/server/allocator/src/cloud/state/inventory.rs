//! Takes the inventory of cloud resources once a minute. It queries vSwitches, security groups,
//! instances, and the ENIs that Berth does not manage. From the results it records how many ENIs
//! and addresses each node can really use.

use super::{CloudRequest, CloudState, Effect, NO_OWNER};
use crate::capacity::InstanceTypes;
use crate::cloud::compare::Inventory;
use crate::periods::PERIODS;
use berth_cloud::Call;
use berth_cloud::budget::{Lane, Level};
use berth_cloud::call::{DescribeNetworkInterfaces, DescribeVSwitches};
use berth_cloud::eni::{EniKind, EniStatus};
use berth_cloud::error::Error;
use berth_cloud::id::{InstanceId, SecurityGroupId, VpcId};
use berth_cloud::reply::{Body, EniPage, Reply};
use berth_cloud::vswitch::Instance;
use berth_domain::command::NoteCloud;
use berth_domain::id::{InstanceType, NodeId, SecurityGroup};
use berth_domain::row::{self, Node, Room};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of IDs in one call to the ECS API, and of results on one page.
pub(super) const IDS_PER_CALL: usize = 100;

/// Maps each instance ID to the ENIs that occupy its ENI slots but are not in the ledger.
pub(super) type Others = BTreeMap<String, BTreeSet<String>>;

#[derive(Debug, Default)]
pub(super) struct Inventories {
    /// The time of the next inventory round, or `None` if the inventory is disabled.
    pub next_ms: Option<u64>,
    pub known: Inventory,
    others: Others,
    /// The VPCs whose ENIs have already been requested in this round.
    listed: BTreeSet<VpcId>,
    types: InstanceTypes,
    /// The security groups that PodNetworking rules and claims used at the time of the last audit.
    own_groups: Vec<SecurityGroup>,
}

fn group_calls<'a>(groups: impl Iterator<Item = &'a SecurityGroup>) -> Vec<Call> {
    let ids: BTreeSet<_> = groups
        .filter_map(|id| SecurityGroupId::new(id.as_str()))
        .collect();
    let call = |some: &[SecurityGroupId]| Call::DescribeSecurityGroups {
        groups: some.to_vec(),
        vpc: None,
        page: None,
    };
    Vec::from_iter(ids).chunks(IDS_PER_CALL).map(call).collect()
}

// === impl Inventories ===

impl Inventories {
    /// Schedules the first inventory round relative to `now_ms`. With `None`, no round ever runs.
    pub fn new(now_ms: Option<u64>, types: InstanceTypes) -> Self {
        Self {
            next_ms: now_ms.map(|now_ms| now_ms + PERIODS.inventory.first_ms),
            types,
            ..Self::default()
        }
    }

    /// Returns how many ENI slots, and how many addresses per ENI, the node can really use. The
    /// numbers are lower than registered if the instance has ENIs that Berth does not manage, or
    /// was resized. Returns `None` if the instance's ENIs have not been listed yet.
    fn room(&self, node: &Node) -> Option<Room> {
        // An instance has only a few ENIs, so the cast cannot overflow.
        let others = self.others.get(node.identity.as_str())?.len() as u32;
        let there = self
            .known
            .instances
            .get(node.identity.as_str())
            .and_then(Option::as_ref);
        let real = there.and_then(|there| InstanceType::new(there.instance_type.as_str()).ok());
        let resized = real.filter(|real| *real != node.instance_type);
        let (slots, addresses) = match resized.and_then(|real| self.types.find(&real)) {
            Some(limits) => (limits.pod_enis(), limits.addresses_per_eni),
            None => (node.eni_slots, node.addresses_per_eni),
        };
        Some(Room {
            eni_slots: slots.saturating_sub(others).min(node.eni_slots),
            addresses_per_eni: addresses.min(node.addresses_per_eni),
        })
    }
}

// === impl CloudState ===

impl CloudState {
    /// Starts an inventory round if one is due. The round is skipped if the cloud API is failing,
    /// or calls of the previous round are still queued.
    pub(super) fn take_inventory(&mut self, now_ms: u64) {
        if self
            .inventories
            .next_ms
            .is_none_or(|due_ms| now_ms < due_ms)
        {
            return;
        }
        self.inventories.next_ms = Some(now_ms + PERIODS.inventory.every_ms);
        let is_behind = self
            .queued
            .values()
            .any(|request| matches!(request, CloudRequest::Inventory(..)));
        if is_behind || self.budget.level() != Level::Normal {
            return;
        }
        self.inventories.listed.clear();
        for call in self.inventory_calls() {
            self.queue_inventory_call(call, Others::new());
        }
    }

    fn inventory_calls(&self) -> Vec<Call> {
        let instances = self
            .pool_of
            .keys()
            .filter_map(|node| self.instances.get(node));
        // If this cluster has taken control of its ENIs after a recovery, also query every instance
        // that has one of them. The audit adopts the ENIs of stopped instances, so it needs to know
        // which instances are stopped.
        let own = self.audits.last().into_iter().flat_map(|(_, enis)| enis);
        let carriers = own
            .chain(&self.audits.unowned)
            .filter(|_| self.cluster_row.took_over_in.is_some())
            .filter_map(|eni| Some(&eni.attachment.as_ref()?.instance));
        let silent = self
            .conducting
            .values()
            .filter_map(|running| self.possibly_hung_instance(&running.conductor));
        let unique_ids: BTreeSet<_> = instances.chain(carriers).cloned().chain(silent).collect();
        let ids = Vec::from_iter(unique_ids);
        let instance_calls = ids
            .chunks(IDS_PER_CALL)
            .map(|some| Call::DescribeInstances {
                instances: some.to_vec(),
            });
        let of_pools = self.pools.values().flat_map(|pool| &pool.security_groups);
        let groups = group_calls(of_pools.chain(&self.inventories.own_groups));
        let vswitches = self.vswitches.values().map(|id| {
            Call::DescribeVSwitches(DescribeVSwitches {
                vswitch: Some(id.clone()),
                ..DescribeVSwitches::default()
            })
        });
        instance_calls.chain(groups).chain(vswitches).collect()
    }

    /// Sets the security groups to query in every inventory round, besides those of the pools.
    /// Newly added groups are queried immediately.
    pub(super) fn watch_groups(&mut self, groups: &[SecurityGroup]) {
        let before = std::mem::replace(&mut self.inventories.own_groups, groups.to_vec());
        for call in group_calls(groups.iter().filter(|id| !before.contains(id))) {
            self.queue_inventory_call(call, Others::new());
        }
    }

    pub(super) fn queue_inventory_call(&mut self, call: Call, others: Others) {
        self.enqueue(
            CloudRequest::Inventory(Box::new(call), others),
            Lane::Look,
            NO_OWNER,
        );
    }

    /// Lists one node's ENIs outside the regular rounds, to count those that Berth does not manage.
    /// No pod waits for the result.
    pub(super) fn count_others(&mut self, node: NodeId) {
        let instance = self.instances.get(&node).cloned();
        if instance.is_some()
            && self.pool_of.contains_key(&node)
            && self.inventories.next_ms.is_some()
        {
            let filter = DescribeNetworkInterfaces {
                instance,
                ..DescribeNetworkInterfaces::default()
            };
            self.queue_inventory_call(Call::DescribeNetworkInterfaces(filter), Others::new());
        }
    }

    /// Lists all ENIs of a VPC, at most once per round. That takes one call per 500 ENIs, whereas
    /// listing by instance would take one call per node.
    fn list_vpc(&mut self, vpc: Option<VpcId>) {
        if vpc
            .clone()
            .is_some_and(|vpc| self.inventories.listed.insert(vpc))
        {
            let filter = DescribeNetworkInterfaces {
                vpc,
                ..DescribeNetworkInterfaces::default()
            };
            self.queue_inventory_call(Call::DescribeNetworkInterfaces(filter), Others::new());
        }
    }

    pub(super) fn on_inventory(
        &mut self,
        call: Call,
        others: Others,
        answer: Result<Reply, Error>,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) {
        self.failing_lists
            .record_answer(&call, &answer, &PERIODS.inventory, now_ms);
        let known = &mut self.inventories.known;
        match (call, answer.map(|reply| reply.body)) {
            (Call::DescribeNetworkInterfaces(filter), Ok(Body::Enis(page))) => {
                self.on_enis_listed(filter, page, others, out)
            }
            (Call::DescribeInstances { instances }, Ok(Body::Instances(shown))) => {
                self.note_groups(&shown, out);
                self.on_instances_listed(&instances, shown);
                self.take_over_if_alone(out);
            }
            (
                Call::DescribeVSwitches(DescribeVSwitches {
                    vswitch: Some(id), ..
                }),
                Ok(Body::VSwitches(page)),
            ) => {
                let there = page.items.into_iter().find(|vswitch| vswitch.id == id);
                let vpc = there.as_ref().map(|vswitch| vswitch.vpc.clone());
                known.vswitches.insert(id.to_string(), there);
                self.list_vpc(vpc);
            }
            (Call::DescribeSecurityGroups { groups, .. }, Ok(Body::SecurityGroups(page))) => {
                for id in groups {
                    let there = page.items.iter().find(|group| group.id == id);
                    if there.is_some() || page.next.is_none() {
                        known.groups.insert(id.to_string(), there.cloned());
                    }
                }
            }
            // After an error, the next round repeats the query.
            _ => {}
        }
    }

    fn on_instances_listed(&mut self, asked: &[InstanceId], shown: Vec<Instance>) {
        self.inventories
            .known
            .instances
            .extend(asked.iter().map(|id| (id.to_string(), None)));
        for instance in shown {
            self.list_vpc(instance.vpc.clone());
            if let Ok(real) = InstanceType::new(instance.instance_type.as_str()) {
                self.types.want(&real, false);
            }
            self.inventories
                .known
                .instances
                .insert(instance.id.to_string(), Some(instance));
        }
    }

    /// Handles one page of an ENI listing. After the last page, it updates the count of unmanaged
    /// ENIs for each node in the listing. No node in the query's scope can be missed, because every
    /// instance has at least a primary ENI.
    fn on_enis_listed(
        &mut self,
        mut filter: DescribeNetworkInterfaces,
        page: EniPage,
        mut others: Others,
        out: &mut Vec<Effect>,
    ) {
        self.learn_owners(&page.items);
        let complete = page.items.iter();
        let complete = complete.map(|eni| (eni.id.as_str(), eni.kind, eni.status, &eni.attachment));
        let partial = page.partial.iter();
        let partial = partial.map(|eni| (eni.id.as_str(), eni.kind, eni.status, &eni.attachment));
        // Build the set of known ENI IDs only if it is needed. Most pages are for a single new
        // node, which has only its primary ENI.
        let known = LazyCell::new(|| self.known_ids());
        for (id, kind, status, attachment) in complete.chain(partial) {
            let is_attached = status != EniStatus::Available;
            let Some(on) = attachment.as_ref().filter(|_| is_attached) else {
                continue;
            };
            let takes_slot =
                !matches!(kind, EniKind::Primary | EniKind::Member) && on.trunk.is_none();
            let is_others = takes_slot && !known.contains(id);
            others
                .entry(on.instance.to_string())
                .or_default()
                .extend(is_others.then(|| id.to_owned()));
        }
        drop(known);
        filter.page = page.next;
        if filter.page.is_some() {
            return self.queue_inventory_call(Call::DescribeNetworkInterfaces(filter), others);
        }
        for node in self.nodes.values().filter(|node| node.pool.is_some()) {
            if let Some((instance, enis)) = others.remove_entry(node.identity.as_str()) {
                self.inventories.others.insert(instance, enis);
                self.update_node_capacity(node, out);
            }
        }
    }

    /// Stops counting an ENI as unmanaged, and updates its node's capacity. This is needed when
    /// Berth adopts the ENI.
    pub(super) fn count_as_ours(&mut self, eni: &row::Eni, out: &mut Vec<Effect>) {
        if let (Some(node), Some(id)) = (self.nodes.get(&eni.node), &eni.id)
            && let Some(others) = self.inventories.others.get_mut(node.identity.as_str())
            && others.remove(id.as_str())
        {
            self.update_node_capacity(node, out);
        }
    }

    /// Stops counting detached ENIs against their nodes' attachment slots. Each node has a list of
    /// attached ENIs that Berth does not manage. If the last cloud audit saw such an ENI detached,
    /// this removes the ENI from the list. Pods can then use the slot without waiting for the next
    /// periodic refresh.
    pub(super) fn uncount_detached(&mut self, out: &mut Vec<Effect>) {
        let listed = self.audits.last().into_iter().flat_map(|(_, enis)| enis);
        let detached: BTreeSet<&str> = listed
            .chain(&self.audits.unowned)
            .filter(|eni| eni.status == EniStatus::Available)
            .map(|eni| eni.id.as_str())
            .collect();
        for node in self.nodes.values() {
            if let Some(others) = self.inventories.others.get_mut(node.identity.as_str())
                && others.iter().any(|id| detached.contains(id.as_str()))
            {
                others.retain(|id| !detached.contains(id.as_str()));
                self.update_node_capacity(node, out);
            }
        }
    }

    pub(super) fn forget_node(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.remove(&id) {
            self.inventories.others.remove(node.identity.as_str());
            self.inventories
                .known
                .instances
                .remove(node.identity.as_str());
        }
    }

    fn update_node_capacity(&self, node: &Node, out: &mut Vec<Effect>) {
        let all = Room {
            eni_slots: node.eni_slots,
            addresses_per_eni: node.addresses_per_eni,
        };
        let room = self.inventories.room(node).filter(|room| *room != all);
        if room != node.usable {
            self.propose_note(
                NoteCloud::Usable {
                    node: node.id,
                    room,
                },
                out,
            );
        }
    }
}
