//! The gRPC services for clients. They decode, validate and authorise calls, and decide nothing else.
//!
//! Knows nothing of raft, sled or actors: behind it is [`berthd_leader::Backend`] alone.

pub mod entry;
pub mod gateway;
pub mod limits;
pub mod network;

pub mod principal;

pub(crate) mod authorisation;

mod trace;

pub(crate) mod decode;
mod encode;

mod admin;
mod allocator;
mod calls;
mod checks;
mod event;
mod facts;
mod network_policy;
mod peer;
mod position;
mod protocol;
mod queries;
mod recovery;
mod sessions;

pub use admin::{AdminService, WATCH_FLOWS};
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

/// The caller, whom the entry has put into the request, and the message.
fn taken<T>(mut request: Request<T>) -> Result<(Caller, T), Status> {
    let caller = request.extensions_mut().remove::<Caller>();
    // Without the entry nobody was checked, so nobody is served.
    let caller =
        caller.ok_or_else(|| Status::internal("the call bypassed authentication and was rejected; this is a bug in berthd, please report it"))?;
    Ok((caller, request.into_inner()))
}
