//! Calls Alibaba Cloud's APIs to manage ENIs and their addresses. The types mirror its ECS and VPC
//! APIs, and do not fit any other cloud.
//!
//! A [`Call`] is one API action, and a [`Cloud`] sends it. `conductor` chooses the next call of a
//! multi-step cloud job, `budget` limits the rate of calls, and `alibaba` encodes, signs and
//! decodes them.
//!
//! This crate knows nothing of the nodes' demand for addresses, raft or gRPC. Read its
//! `OVERVIEW.md` first.

pub mod alibaba;
pub mod budget;
pub mod call;
pub mod conductor;
pub mod eni;
pub mod error;
pub mod id;
pub mod instance_type;
pub mod preflight;
pub mod provider;
pub mod reply;
pub mod routed;
pub mod token;
pub mod verify;
pub mod vswitch;

pub use call::Call;
pub use error::Error;
pub use provider::{Cloud, Order};
pub use reply::Reply;
pub use routed::Routed;
