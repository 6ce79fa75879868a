//! The leader's actors. Each node has an [`eni_manager`], which serves its pods' ADDs and DELs and keeps its ENIs and warm addresses.
//! Each vSwitch has an [`ip_allocator`], which hands out its free addresses. The [`router`] starts them, and [`cloud`] runs their jobs.
//!
//! Actors choose, and the ledger decides. Knows nothing of gRPC or disks.

// std's macros panic when their reader goes away: see berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod capacity;
pub mod claims;
pub mod cloud;
pub mod eni_manager;
pub mod eni_model;
pub mod hand_over;
pub mod holder;
mod imported;
pub mod ip_allocator;
pub mod machine;
pub mod out_of_range;
pub mod periods;
pub mod release_policy;
pub mod request;
pub mod router;
pub mod sessions;
pub mod term;
