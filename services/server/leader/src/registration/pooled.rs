//! Builds the registration for a node that joins a pool. Any details that its Kubernetes Node
//! object lacks are fetched from the cloud.

use super::Registration;
use super::joining::{other_name, unregistered};
use crate::cloud::LookupLimits;
use berth_cloud::vswitch::Instance;
use berth_domain::Ledger;
use berth_domain::capacity::Stack;
use berth_domain::command::RegisterNode;
use berth_domain::id::{BootId, InstanceType, NodeIdentity, NodeName, NodePoolName, Zone};
use berth_domain::row::NodePool;
use berthd_allocator::capacity::stack;
use berthd_facts::{NodeRegistrationDetails, POOL_LABEL, TYPE_LABEL, ZONE_LABEL};
use berthd_replica::failure::Failure;
use std::collections::BTreeSet;
use std::sync::Arc;

struct Pool {
    row: Arc<NodePool>,
    stack: Stack,
    /// The zones of the pool's vSwitches.
    zones: BTreeSet<Zone>,
}

struct Machine {
    identity: NodeIdentity,
    zone: Zone,
    instance_type: InstanceType,
    /// The instance as the cloud describes it. `None` if the cloud did not return the instance,
    /// which is only accepted if the Node object has all the necessary details.
    instance: Option<Instance>,
}

impl Registration {
    /// Builds the registration for a node that joins `pool`. Returns an error with advice if the
    /// node's pods could not get a network in that pool.
    pub(super) async fn in_pool(
        &self,
        name: &NodeName,
        place: &NodeRegistrationDetails,
        pool: &str,
        boot: &BootId,
    ) -> Result<RegisterNode, Failure> {
        if place.boot.as_ref().is_some_and(|reported| reported != boot) {
            let why = "its Node in Kubernetes has a different boot ID; if this machine has just rebooted, it registers once its kubelet \
                 runs; otherwise another machine uses the name, and this one needs its own";
            return Err(unregistered(name, why.into()));
        }
        let refuse = |why: String| unregistered(name, format!("it cannot join pool {pool}: {why}"));
        let found = self.pool(name, place, pool).await?;
        let machine = self
            .machine(name, place, &found.row)
            .await
            .map_err(refuse)?;
        if let Some(why) = self.obstacle(name, &machine, &found).await? {
            return Err(refuse(why));
        }
        let Machine {
            identity,
            zone,
            instance_type,
            ..
        } = machine;
        let setup = Some((found.row.mode, found.stack));
        let allows_few_pods = self.reads.facts().allows_few_pods();
        let room = self
            .cloud
            .node_capacity(&instance_type, setup, allows_few_pods).await.map_err(|failure| match failure {
            Failure::Refused(refusal) if allows_few_pods => refuse(format!("{refusal}. Use another instance type or pool")),
            Failure::Refused(refusal) => refuse(format!(
                "{refusal}. Use another instance type or pool, let small nodes join with the Helm value cloud.allowFewPods=true (berthd's \
                 --allow-few-pods), or run `berthctl node register {name} --zone {zone} --identity {identity} --instance-type \
                 {instance_type} --pool {pool} --allow-few-pods`"
            )),
            Failure::Unavailable { reason } => refuse(reason),
            other => other,
        })?;
        Ok(RegisterNode {
            name: name.clone(),
            identity,
            zone,
            instance_type,
            eni_slots: room.eni_slots,
            addresses_per_eni: room.addresses_per_eni,
            warm_target: 0,
            pool: Some(found.row.id),
            joined: true,
        })
    }

    async fn pool(
        &self,
        name: &NodeName,
        place: &NodeRegistrationDetails,
        pool: &str,
    ) -> Result<Pool, Failure> {
        let wanted = pool.to_owned();
        let found = self.reads.read(move |ledger| Pool::named(ledger, &wanted));
        found.await?.map_err(|pools| {
            let why = if place.has_pool_label {
                format!(
                    "its label {POOL_LABEL} names pool {pool}, which does not exist ({pools}); create the pool, or run `kubectl label node \
                     {name} {POOL_LABEL}=POOL --overwrite`"
                )
            } else {
                format!(
                    "it waits for the default pool, {pool}, which does not exist yet ({pools}); create the pool, or see why it is not \
                     ready with `kubectl describe vswitches.berth.io,nodepools.berth.io`"
                )
            };
            unregistered(name, why)
        })
    }

    async fn machine(
        &self,
        name: &NodeName,
        place: &NodeRegistrationDetails,
        pool: &NodePool,
    ) -> Result<Machine, String> {
        let identity = match &place.instance {
            Some(identity) => identity.clone(),
            None => self.instance_by_address(place).await.map_err(|why| {
                format!(
                    "its Node needs the spec.providerID, because Berth cannot find the instance by its address ({why}); run `kubectl patch \
                     node {name} --patch '{{\"spec\":{{\"providerID\":\"REGION.INSTANCE_ID\"}}}}'`"
                )
            })?,
        };
        let shown = match self.cloud.instance(identity.as_str(), LookupLimits::NODE).await {
            Ok(shown) => shown.ok_or_else(|| "this account and region have no such instance; check the Node's spec.providerID".to_owned()),
            Err(why) => Err(why.to_string()),
        };
        let needed = |lack: &str| {
            let shown = shown.as_ref();
            shown.map_err(|why| {
                format!("{lack}, and Berth cannot read instance {identity} from the cloud: {why}")
            })
        };
        if pool.security_groups.is_empty() {
            needed("the pool names no security groups")?;
        }
        let zone = match &place.zone {
            Some(zone) => zone.as_str(),
            None => needed(&format!("its Node has no label {ZONE_LABEL}"))?
                .zone
                .as_str(),
        };
        let instance_type = match &place.instance_type {
            Some(instance_type) => instance_type.as_str(),
            None => needed(&format!("its Node has no label {TYPE_LABEL}"))?
                .instance_type
                .as_str(),
        };
        Ok(Machine {
            zone: Zone::new(zone).map_err(|error| error.to_string())?,
            instance_type: InstanceType::new(instance_type).map_err(|error| error.to_string())?,
            identity,
            instance: shown.ok(),
        })
    }

    /// Finds a node's cloud instance by its IP address. This is needed in clusters without a cloud
    /// controller manager, where Nodes have no provider ID.
    async fn instance_by_address(
        &self,
        place: &NodeRegistrationDetails,
    ) -> Result<NodeIdentity, String> {
        let address = place.address.ok_or("the Node has no IPv4 address")?;
        let found = self.cloud.instances_at(address).await;
        match found.map_err(|why| why.to_string())?.as_slice() {
            [instance] => NodeIdentity::new(instance.as_str()).map_err(|error| error.to_string()),
            [] => Err(format!(
                "no instance in the region has the primary address {address}"
            )),
            _ => Err(format!(
                "instances in several VPCs have the address {address}"
            )),
        }
    }

    /// Returns the reason why the pool's ENIs could not be attached to this machine, or `None` if
    /// they could.
    async fn obstacle(
        &self,
        name: &NodeName,
        machine: &Machine,
        pool: &Pool,
    ) -> Result<Option<String>, Failure> {
        let identity = &machine.identity;
        let zone = &machine.zone;
        let asked = (identity.clone(), name.clone());
        let other = self
            .reads
            .read(move |ledger| other_name(ledger, &asked.0, &asked.1));
        if let Some(other) = other.await? {
            return Ok(Some(format!(
                "its instance {identity} is already registered as node {other}; if that name is obsolete, run `berthctl node remove {other}`"
            )));
        }
        match &machine.instance {
            Some(Instance { zone: real, .. }) if real.as_str() != zone.as_str() => {
                Ok(Some(format!(
                    "its Node is labelled with zone {zone}, but instance {identity} is in {real}; run `kubectl label node {name} \
                 {ZONE_LABEL}={real} --overwrite`"
                )))
            }
            _ if !pool.zones.contains(zone) => {
                let zones: Vec<&str> = pool.zones.iter().map(Zone::as_str).collect();
                Ok(Some(format!(
                    "the pool has no vSwitch in zone {zone}, only in {}; add one (Helm value cloud.vSwitches, the pool's vSwitchOptions, \
                     or `berthctl pool set --vswitch`), because an ENI cannot be attached across zones",
                    zones.join(", ")
                )))
            }
            Some(instance) => self.cloud.vpc_mismatch(instance, pool.row.id).await,
            None => Ok(None),
        }
    }
}

// === impl Pool ===

impl Pool {
    /// Looks up a pool by name. The error is a text that lists the existing pools.
    fn named(ledger: &Ledger, name: &str) -> Result<Self, String> {
        let name = NodePoolName::new(name).ok();
        let Some(row) = name.and_then(|name| ledger.node_pool_named(&name)) else {
            let names: Vec<&str> = ledger.node_pools().map(|row| row.name.as_str()).collect();
            return Err(if names.is_empty() {
                "there are no pools yet".to_owned()
            } else {
                format!("existing pools: {}", names.join(", "))
            });
        };
        let vswitches = row.vswitches.iter().filter_map(|id| ledger.vswitch(*id));
        Ok(Self {
            stack: stack(ledger, &row.vswitches),
            zones: vswitches.map(|row| row.zone.clone()).collect(),
            row: Arc::clone(row),
        })
    }
}
