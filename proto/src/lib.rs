//! The wire: messages and services generated from the `.proto` files beside this crate, and nothing else.
//!
//! Knows nothing of what the messages mean. The Rust is committed; `tests/generated.rs` re-derives and compares it. With the feature
//! `json` what servers answer is written as JSON, too: `tests/generated/json.rs` says how.

mod egress;
mod enums;
pub mod flow_gap;
#[cfg(feature = "json")]
#[allow(clippy::ptr_arg, reason = "serde passes a reference to the field")]
pub mod json;
mod locations;
pub mod rpc;
pub mod unconfined;

/// What clients call: the allocator, the facts, the administrator's calls, and the nouns they share.
#[allow(clippy::all, clippy::unwrap_used)]
pub mod v1 {
    include!("gen/berth.v1.rs");
    pub use crate::egress::{is_egress_claim, ranges_by_node};
    pub use crate::enums::*;
}

/// Which fields of a request are to be set.
pub use prost_types::FieldMask;

/// Between replicas.
pub mod peer {
    /// Version 1.
    #[allow(clippy::all, clippy::unwrap_used)]
    pub mod v1 {
        include!("gen/berth.peer.v1.rs");
    }
}

/// What is replicated and stored; readable for ever.
pub mod log {
    /// Version 1.
    #[allow(clippy::all, clippy::unwrap_used)]
    pub mod v1 {
        include!("gen/berth.log.v1.rs");
    }
}

/// All descriptors, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("gen/descriptors.bin");
