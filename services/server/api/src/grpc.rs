//! The gRPC services for clients. They decode, validate and authorise each call, and leave all
//! other decisions to [`berthd_leader::Backend`].
//!
//! This module does not use raft, sled or the actors directly.

pub mod entry;
pub mod gateway;
pub mod limits;
pub mod network;

pub mod principal;

pub mod authorisation;

mod trace;

pub mod decode;
pub mod encode;

pub mod allocator;
mod calls;
mod checks;
mod facts;
mod network_policy;
mod old_programs;
mod peer;
mod position;
mod protocol;
mod queries;
mod recovery;
mod sessions;

pub use allocator::AllocatorService;
pub use calls::Calls;
pub use checks::ChecksService;
pub use facts::FactsService;
pub use network_policy::{NetworkPoliciesService, WATCH_POLICIES};
pub use peer::PeerService;
pub use queries::Queries;
pub use recovery::{RecoveryService, decode_report};
pub use sessions::SessionsService;

use principal::Caller;
use tonic::{Request, Status};

/// The gRPC path of the stream on which an agent receives queries about the network flows on its
/// node.
pub const WATCH_FLOWS: &str = "/berth.v1.Flows/Watch";
/// The gRPC path on which an agent answers queries about its network flows.
const ANSWER_FLOWS: &str = "/berth.v1.Flows/Answer";
/// The gRPC path on which an agent gets pod names for the flows that it exports.
const EXPORT_FLOWS: &str = "/berth.v1.Flows/Export";

/// Splits a request into its message and the authenticated caller, which the `entry` layer has
/// stored in its extensions.
pub fn split_request<T>(mut request: Request<T>) -> Result<(Caller, T), Status> {
    let caller = request.extensions_mut().remove::<Caller>();
    // A request without a caller has bypassed authentication, so refuse it.
    let caller =
        caller.ok_or_else(|| Status::internal("the call bypassed authentication and was rejected; this is a bug in berthd, please report it"))?;
    Ok((caller, request.into_inner()))
}
