//! What tests share: real processes on free ports, certificates, network namespaces.
//!
//! Knows nothing of how the things it starts are made inside.

pub mod agent;
pub mod berthctl;
pub mod certificates;
pub mod http;
pub mod namespace;
pub mod plugin;
pub mod polling;
pub mod process;
pub mod shell;

pub use berth_testkit_core::{berthd, download, is_long_run, random, repetitions, socket};

/// Whether this process runs in the tests' virtual machine, whose emulated processor is many times slower.
pub fn is_emulated() -> bool {
    std::env::var_os("BERTH_IN_VIRTUAL_MACHINE").is_some()
}
