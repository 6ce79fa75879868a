//! What tests share: real processes on free ports, certificates, network namespaces.
//!
//! Knows nothing of how the things it starts are made inside.

pub mod certificates;
pub mod namespace;
pub mod polling;
pub mod process;
pub mod shell;

pub use berth_testkit_core::{random, repetitions};
