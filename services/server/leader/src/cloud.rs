//! Lets the API query the actor that calls the cloud provider. The API can ask for instance types,
//! instances and the state of the actor's cloud calls.

mod checks;
mod lookup;

pub use lookup::NoAnswer;
pub(crate) use lookup::{LookupLimits, Lookups};

use crate::reads::{Reads, stopping};
use berth_actors::Address;
use berth_cloud::id::InstanceTypeName;
use berth_domain::capacity::{NodeMode, Stack};
use berth_domain::id::{InstanceType, NodeId};
use berthd_allocator::capacity::{Capacity, InstanceTypes};
use berthd_allocator::cloud;
use berthd_allocator::router::{NodeError, ObserveCloud, Router};
use berthd_replica::failure::Failure;
use std::time::Duration;

/// How long a request waits for the cloud to return an instance type's ENI limits.
const INSTANCE_TYPE_TIMEOUT: Duration = Duration::from_secs(5);

pub struct CloudQueries {
    pub(crate) reads: Reads,
    pub(crate) router: Address<Router>,
    pub(crate) instance_types: InstanceTypes,
    pub(crate) lookups: Lookups,
}

impl CloudQueries {
    /// Returns the state of the leader's calls to the cloud API, or `None` if no cloud is
    /// configured. Fails on a follower.
    pub async fn status(&self) -> Result<Option<cloud::state::Observation>, Failure> {
        if !self.reads.role().leads() {
            return Err(self.reads.not_leader());
        }
        let asked = self.router.ask(ObserveCloud);
        asked.await.map_err(|_| stopping())?
    }

    /// Returns the cloud error that currently prevents adding addresses to the node's ENIs, if
    /// there is one. Always returns `None` on a follower.
    pub async fn node_error(&self, node: NodeId) -> Option<String> {
        if !self.reads.role().leads() {
            return None;
        }
        let asked = self.router.ask(|reply| NodeError { node, reply });
        asked.await.ok().flatten()
    }

    pub fn instance_types(&self) -> &InstanceTypes {
        &self.instance_types
    }

    /// Fetches an instance type's ENI limits from the cloud, unless they are already known. If
    /// `require_complete` is true, also fetches them when they are only partly known. Does nothing
    /// if no cloud is configured.
    pub async fn load_instance_type(
        &self,
        instance_type: &InstanceType,
        require_complete: bool,
    ) -> Result<(), Failure> {
        let types = self.instance_types();
        let is_known = types.find(instance_type).is_some()
            && !(require_complete && types.lacks_limits(instance_type));
        let name = InstanceTypeName::new(instance_type.as_str());
        let Some(name) = name.filter(|_| !is_known) else {
            return Ok(());
        };
        if !self.reads.role().leads() {
            return Err(self.reads.not_leader());
        }
        let asked = self
            .router
            .ask(|reply| cloud::LoadInstanceType(name, reply));
        let why = match tokio::time::timeout(INSTANCE_TYPE_TIMEOUT, asked).await {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Ok(Err(why))) => why,
            Ok(Err(_)) => return Err(self.reads.not_leader()),
            Err(_) => "the request timed out; try again".to_owned(),
        };
        let reason = format!(
            "cannot get the ENI limits of instance type {instance_type} from the cloud: {why}"
        );
        Err(Failure::Unavailable { reason })
    }

    /// Returns the result of the leader's last comparison of the cloud with the ledger, and its age
    /// in milliseconds.
    pub async fn last_audit(&self) -> Result<Option<(cloud::compare::Audit, u64)>, Failure> {
        if !self.reads.role().leads() {
            return Err(self.reads.not_leader());
        }
        let asked = self.router.ask(cloud::LastAudit);
        asked.await.map_err(|_| stopping())?
    }

    /// Returns how many ENIs and addresses a new node of this instance type can have. Refuses an
    /// instance type that is too small.
    pub async fn node_capacity(
        &self,
        instance_type: &InstanceType,
        pool: Option<(NodeMode, Stack)>,
        allow_few_pods: bool,
    ) -> Result<Capacity, Failure> {
        let types = self.instance_types();
        let (mode, stack) = pool.unwrap_or_default();
        let asked = self.load_instance_type(instance_type, mode == NodeMode::SharedTrunk);
        // Fail only if nothing is known about the instance type. If we only don't know whether it
        // supports a trunk ENI, that can be fetched later.
        if let (Err(failure), None) = (asked.await, types.find(instance_type)) {
            return Err(failure);
        }
        let room = types.capacity(instance_type, mode)?;
        types.may_join(instance_type, mode, stack, allow_few_pods)?;
        Ok(room)
    }
}
