//! What tests share: real processes on free ports, certificates, network namespaces.
//!
//! Knows nothing of how the things it starts are made inside.

pub mod certificates;
#[cfg(feature = "root-tests")]
pub mod namespace;
pub mod polling;
pub mod process;
#[cfg(feature = "root-tests")]
pub mod shell;
