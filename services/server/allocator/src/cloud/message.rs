//! The CloudActor's messages.

use super::compare::Audit;
use super::state::Observation;
use crate::term::Holder;
use berth_actors::Reply;
use berth_cloud::id::InstanceTypeName;
use berth_cloud::reply::Body;
use berth_cloud::{Call, Error};
use berthd_replica::failure::Failure;
use berthd_replica::feed::RevisionedChange;

/// A batch of changes that were applied to the ledger, in order. They concern cloud jobs, ENIs,
/// nodes and vSwitches, for example.
#[derive(Debug)]
pub struct Changed(pub Vec<RevisionedChange>);

/// Requests the current status of the cloud API calls.
#[derive(Debug)]
pub struct Observe(pub Reply<Result<Option<Observation>, Failure>>);

/// Requests the result of the last audit (the periodic listing of the cluster's ENIs), and its age
/// in ms.
#[derive(Debug)]
pub struct LastAudit(pub Reply<Result<Option<(Audit, u64)>, Failure>>);

/// Loads an instance type's limits from the cloud, unless they are already known.
#[derive(Debug)]
pub struct LoadInstanceType(pub InstanceTypeName, pub Reply<Result<(), String>>);

/// Makes one cloud API call, subject to the rate limit. The answer is `None` if this server has no
/// cloud configured.
#[derive(Debug)]
pub struct SendCall(pub Call, pub Reply<Option<Result<Body, Error>>>);

/// Reports that a new pod is waiting for a static address that an old pod (the holder) still has.
/// The actor then polls the instance on which the old pod ran. [`CloudErrors::is_off`] shows
/// whether that instance has stopped.
#[derive(Clone, Copy, Debug)]
pub struct CheckMachine(pub Holder);

/// Stops the actor, because the leader's term has ended.
#[derive(Clone, Copy, Debug)]
pub struct End;
