//! The input of a plan: the model of the node's ENIs, and what else it takes to turn the model's steps into jobs.

use crate::eni_model::{EniUsage, NodeEnis};
use berth_domain::apply::JOB_ADDRESSES_MAX;
use berth_domain::command::Plan;
use berth_domain::id::VSwitchId;
use berth_domain::row::{Claim, Eni};
use berth_domain::version::{ClusterVersion, INTEGRITY};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Debug)]
pub(in crate::eni_manager) struct Inventory {
    /// The ENIs of `details` come first, then those that are not the node's yet, or no longer.
    pub model: NodeEnis,
    pub details: Vec<EniDetail>,
    /// vSwitches without free addresses. For waiting pods they reclaim other nodes' warm ones.
    pub dry: BTreeSet<VSwitchId>,
    /// vSwitches of which the cloud has refused a batch. A single address may still succeed.
    pub tight: BTreeSet<VSwitchId>,
    /// vSwitches of which one call can fill an ENI.
    pub bulk: BTreeSet<VSwitchId>,
    /// How many more members may be begun now; 0 until the trunk is attached.
    pub member_creates: usize,
    /// No job may bring anything for now.
    pub is_blocked: bool,
    /// The budget of calls is low, so nothing is returned.
    pub keeps_all: bool,
    pub version: ClusterVersion,
}

#[derive(Clone, Debug)]
pub(in crate::eni_manager) struct EniDetail {
    pub row: Arc<Eni>,
    /// Its warm addresses of both families that no ADD has chosen.
    pub warm: Vec<IpAddr>,
    /// Static addresses whose pods are away, claim by claim.
    pub parked: Vec<Vec<IpAddr>>,
    /// Addresses that the cloud no longer has on it.
    pub missing: Vec<IpAddr>,
    /// Addresses that a delayed call may still take off it, so they must not come back.
    pub left: Vec<IpAddr>,
    /// A job may begin: it is attached, Berth's to change, and no call about it is under way.
    pub is_ready: bool,
    /// It was deleted or changed in the cloud, and goes as soon as no pod uses it.
    pub is_broken: bool,
    /// It is old enough to be deleted although nobody waits for its slot.
    pub is_old: bool,
}

impl Inventory {
    pub fn enis(&self) -> impl Iterator<Item = (&EniUsage, &EniDetail)> + Clone {
        self.model.enis.iter().zip(&self.details)
    }

    /// The claims that one job assigns: the first, and as many others as a call takes. One refused address fails the whole call, so
    /// a claim goes alone if it is lost, or after a refusal.
    pub fn batch<'a>(
        &self,
        first: &'a Claim,
        others: impl Iterator<Item = &'a Claim>,
    ) -> Vec<&'a Claim> {
        let most = if self.version < INTEGRITY
            || first.lost.is_some()
            || self.tight.contains(&first.vswitch)
        {
            1
        } else if self.bulk.contains(&first.vswitch) {
            Plan::ASSIGN_IPV4_MAX
        } else {
            JOB_ADDRESSES_MAX
        };
        let mut taken = BTreeSet::from([first.id]);
        let others = others.filter(|claim| claim.lost.is_none() && taken.insert(claim.id));
        [first].into_iter().chain(others).take(most).collect()
    }

    /// Whether a shared ENI that has to leave its node is kept, because it holds static addresses.
    pub fn detaches(&self, eni: &EniDetail) -> bool {
        self.version >= INTEGRITY
            && eni
                .parked
                .iter()
                .any(|addresses| !addresses.contains(&eni.row.primary))
    }
}

impl EniDetail {
    /// One address of each warm set.
    pub fn warm_ipv4(&self) -> impl Iterator<Item = IpAddr> {
        self.warm.iter().copied().filter(IpAddr::is_ipv4)
    }
}
