//! The router's messages.

use crate::cloud::state::Observation;
use crate::eni_manager::EniManager;
use berth_actors::{Address, Reply};
use berth_domain::command::Proposal;
use berth_domain::id::{NodeId, VSwitchId};
use berth_raft::driver::event::Event;
use berthd_replica::failure::Failure;
use berthd_replica::journal::Committed;
use berthd_replica::machine::LedgerMachine;
use std::collections::BTreeMap;
use std::net::IpAddr;
use tracing::Span;

/// Delivers one batch of raft events, in order.
pub struct Turn(pub Vec<Event<LedgerMachine>>);

/// Asks the router to propose an administrator's command.
#[derive(Debug)]
pub struct Admin {
    /// The command to propose.
    pub proposal: Proposal,
    /// The tracing span of the API request.
    pub span: Span,
    pub reply: Reply<Committed>,
}

/// Reports that the Kubernetes state from the operator has become available, so that waiting ADDs
/// are retried.
#[derive(Clone, Copy, Debug)]
pub struct FactsUsable;

/// Reports that a Kubernetes Node was deleted or marked out of service, so that its static
/// addresses may move to other pods.
#[derive(Clone, Copy, Debug)]
pub struct NodeGone;

/// Reports that a pod was scheduled to the node with this name.
#[derive(Clone, Debug)]
pub struct Scheduled(pub String);

/// Frees an address that was taken back from a node because someone requested exactly that address.
/// Does nothing if the address has been allocated in the meantime.
#[derive(Clone, Copy, Debug)]
pub struct PutBack {
    /// The vSwitch that the address belongs to.
    pub vswitch: VSwitchId,
    pub address: IpAddr,
}

/// Requests the status of the cloud API calls. The answer is `None` if the cluster uses no cloud
/// ENIs.
#[derive(Debug)]
pub struct ObserveCloud(pub Reply<Result<Option<Observation>, Failure>>);

/// Requests the cloud error, if any, that keeps a node's ENIs from getting addresses.
#[derive(Debug)]
pub struct NodeError {
    /// The node to check.
    pub node: NodeId,
    pub reply: Reply<Option<String>>,
}

/// Requests the actor handles of all nodes whose actors are running.
#[derive(Debug)]
pub struct Observe(pub Reply<BTreeMap<NodeId, Address<EniManager>>>);
