//! Validates new vSwitches, pools and nodes against the cloud.
//!
//! A request is refused only if the cloud's data contradicts it. A fully specified request still
//! succeeds if the cloud is unreachable, or if Berth's access key cannot see an instance.

use super::{CloudQueries, LookupLimits, NoAnswer};
use berth_cloud::Call;
use berth_cloud::error::Cause;
use berth_cloud::id::{InstanceId, SecurityGroupId, VpcId};
use berth_cloud::reply::Body;
use berth_cloud::vswitch::{CloudVSwitch, Instance};
use berth_domain::Ledger;
use berth_domain::command::{RegisterNode, SetNodePool};
use berth_domain::id::{CloudVSwitchId, NodeIdentity, NodePoolId, SecurityGroup, VSwitchId};
use berth_domain::outcome::Refusal;
use berth_domain::row::VSwitch;
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// The maximum number of instances that one call to the ECS API can name in `InstanceIds`.
const INSTANCES_PER_CALL: usize = 100;

impl CloudQueries {
    /// Fetches the vSwitch with this ID from the cloud. If the cloud cannot be reached, returns an
    /// error if `is_needed` is true, and `None` otherwise.
    pub async fn read_vswitch(
        &self,
        id: &CloudVSwitchId,
        is_needed: bool,
    ) -> Result<Option<CloudVSwitch>, Failure> {
        self.reads.require_leader()?;
        let patience = if is_needed {
            LookupLimits::NEED
        } else {
            LookupLimits::CHECK
        };
        let why = match self.vswitch(id.as_str(), patience).await {
            Ok(Some(found)) => return Ok(Some(found)),
            Ok(None) => {
                let reason = format!(
                    "the cloud has no vSwitch {id} in this account and region; check the id in the VPC console, and the servers' region"
                );
                return Err(invalid("cloud_id", reason));
            }
            Err(why) => why,
        };
        let reason = format!("cannot read vSwitch {id} from the cloud: {why}");
        match why {
            NoAnswer::Failed(error) if error.cause == Cause::Forbidden => {
                Err(invalid("cloud_id", reason))
            }
            _ if !is_needed => Ok(None),
            NoAnswer::Failed(error) if !error.cause.is_transient() => {
                Err(invalid("cloud_id", reason))
            }
            NoAnswer::NoCloud => Err(invalid(
                "cloud_id",
                reason + ", or give the zone and the CIDR",
            )),
            _ => Err(Failure::Unavailable { reason }),
        }
    }

    /// Refuses a new vSwitch if none of the nodes is in its VPC. If the nodes' VPCs cannot be
    /// fetched, the new vSwitch must instead be in the same VPC as the oldest cloud vSwitch.
    pub async fn check_vswitch_vpc(&self, new: &CloudVSwitch) -> Result<(), Failure> {
        let named = self.reads.facts().instances();
        let known = self.reads.read(move |ledger| {
            let oldest = ledger.vswitches().find(|row| row.cloud.is_some());
            (sample_instances(ledger, named), oldest.cloned())
        });
        let (instances, oldest) = known.await?;
        let vpcs = self.vpcs_of(instances).await;
        let differs = match (vpcs.first(), oldest) {
            (Some(vpc), _) if !vpcs.contains(&new.vpc) => {
                format!("the nodes are in {vpc}; use a vSwitch of that VPC")
            }
            (None, Some(row)) => match self.vpc_of(&row).await {
                Some(vpc) if vpc != new.vpc => format!(
                    "vSwitch {0} is in {vpc}; use a vSwitch of that VPC, or delete {0} if that one is wrong",
                    row.name
                ),
                _ => return Ok(()),
            },
            _ => return Ok(()),
        };
        Err(invalid(
            "cloud_id",
            format!("{} is in VPC {}, but {differs}", new.id, new.vpc),
        ))
    }

    async fn vpcs_of(&self, instances: Vec<InstanceId>) -> Vec<VpcId> {
        if instances.is_empty() {
            return Vec::new();
        }
        match self
            .describe(Call::DescribeInstances { instances }, LookupLimits::CHECK)
            .await
        {
            Ok(Body::Instances(shown)) => shown
                .into_iter()
                .filter_map(|instance| instance.vpc)
                .collect(),
            _ => Vec::new(),
        }
    }

    async fn vpc_of(&self, row: &VSwitch) -> Option<VpcId> {
        let found = self.vswitch(row.cloud.as_ref()?.as_str(), LookupLimits::NODE);
        Some(found.await.ok()??.vpc)
    }

    /// Checks that each security group added to a pool exists in the VPC of the pool's vSwitches,
    /// and refuses the change otherwise.
    pub async fn check_pool(&self, pool: &SetNodePool) -> Result<(), Failure> {
        let pool = pool.clone();
        let known = self.reads.read(move |ledger| {
            let before = ledger.node_pool_named(&pool.name);
            let is_new = |group: &&SecurityGroup| {
                before.is_none_or(|row| !row.security_groups.contains(group))
            };
            let groups: Vec<_> = pool
                .security_groups
                .iter()
                .filter(is_new)
                .filter_map(|id| SecurityGroupId::new(id.as_str()))
                .collect();
            (groups, rows(ledger, &pool.vswitches))
        });
        let (groups, vswitches) = known.await?;
        match self.missing_group(groups, vswitches.first()).await {
            Some(why) => Err(invalid(
                "security_groups",
                why + ", or name no groups to use those of each node's instance",
            )),
            None => Ok(()),
        }
    }

    /// Returns a warning if a PodNetworking rule names a security group that does not exist in the
    /// cloud.
    ///
    /// The rule is still accepted. If it were refused, its pods would start with their node pool's
    /// security groups instead.
    pub async fn check_rule_groups(&self, groups: &[String]) -> Option<String> {
        let groups = groups
            .iter()
            .filter_map(|id| SecurityGroupId::new(id.as_str()))
            .collect();
        let any = self
            .reads
            .read(|ledger| ledger.vswitches().find(|row| row.cloud.is_some()).cloned());
        self.missing_group(groups, any.await.ok()?.as_ref()).await
    }

    async fn missing_group(
        &self,
        groups: Vec<SecurityGroupId>,
        vswitch: Option<&Arc<VSwitch>>,
    ) -> Option<String> {
        let vswitch = vswitch.filter(|_| !groups.is_empty())?;
        let vpc = self.vpc_of(vswitch).await?;
        let call = Call::DescribeSecurityGroups {
            groups: groups.clone(),
            vpc: Some(vpc.clone()),
            page: None,
        };
        let Ok(Body::SecurityGroups(page)) = self.describe(call, LookupLimits::CHECK).await else {
            return None;
        };
        let missing = groups
            .iter()
            .find(|id| page.items.iter().all(|group| group.id != **id))?;
        Some(format!(
            "the cloud has no security group {missing} in {vpc}, the VPC of vSwitch {}; check the id",
            vswitch.name
        ))
    }

    /// Checks a node that an administrator registers in a pool: its zone, instance type and VPC
    /// must match what the cloud reports for the instance.
    pub async fn check_instance(&self, node: &RegisterNode) -> Result<(), Failure> {
        let shown = self
            .instance(node.identity.as_str(), LookupLimits::CHECK)
            .await;
        let (Some(pool), Ok(Some(instance))) = (node.pool, shown) else {
            return Ok(());
        };
        for (field, declared, real) in [
            ("zone", node.zone.as_str(), instance.zone.as_str()),
            (
                "instance_type",
                node.instance_type.as_str(),
                instance.instance_type.as_str(),
            ),
        ] {
            if declared != real {
                let reason = format!(
                    "{declared:?} does not match the cloud, which reports {real} for instance {}; register the node with that value, or check \
                     its --identity",
                    instance.id
                );
                return Err(invalid(field, reason));
            }
        }
        let mismatch = self.vpc_mismatch(&instance, pool).await?;
        mismatch.map_or(Ok(()), |reason| Err(invalid("pool", reason)))
    }

    /// Returns an error message if all of the pool's vSwitches in the instance's zone are in a
    /// different VPC than the instance.
    pub(crate) async fn vpc_mismatch(
        &self,
        instance: &Instance,
        pool: NodePoolId,
    ) -> Result<Option<String>, Failure> {
        let query = move |ledger: &Ledger| Some(rows(ledger, &ledger.node_pool(pool)?.vswitches));
        let (Some(instance_vpc), Some(mut vswitches)) =
            (&instance.vpc, self.reads.read(query).await?)
        else {
            return Ok(None);
        };
        vswitches.retain(|row| row.zone.as_str() == instance.zone.as_str());
        let mut mismatch = None;
        for row in vswitches {
            let Some(vpc) = self.vpc_of(&row).await.filter(|vpc| vpc != instance_vpc) else {
                return Ok(None);
            };
            mismatch = Some(format!(
                "instance {} is in VPC {instance_vpc}, but the pool's vSwitch {} is in {vpc}; use a pool with a vSwitch of {instance_vpc} in zone {}",
                instance.id, row.name, row.zone
            ));
        }
        Ok(mismatch)
    }
}

fn rows(ledger: &Ledger, ids: &[VSwitchId]) -> Vec<Arc<VSwitch>> {
    ids.iter()
        .filter_map(|id| ledger.vswitch(*id).cloned())
        .collect()
}

/// Selects a sample of instances, few enough to fetch their VPCs with a single cloud call. It takes
/// one registered node from each pool, followed by the Kubernetes nodes that are not registered
/// yet.
fn sample_instances(ledger: &Ledger, named: Vec<NodeIdentity>) -> Vec<InstanceId> {
    let waiting = named
        .iter()
        .filter(|id| ledger.node_identified(id).is_none());
    let pooled = ledger
        .node_pools()
        .filter_map(|pool| ledger.nodes_of(pool.id).next());
    let all = pooled.map(|node| &node.identity).chain(waiting);
    all.filter_map(|id| InstanceId::new(id.as_str()))
        .take(INSTANCES_PER_CALL)
        .collect()
}

fn invalid(field: &'static str, reason: String) -> Failure {
    Failure::Refused(Refusal::Invalid { field, reason })
}
