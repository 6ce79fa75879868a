//! The part of `berth-operator` that changes a node: it installs the CNI plugin and its
//! configuration, prepares the agent's mounts, and examines the node's networks.
//!
//! Most of this code runs in privileged containers that have no Kubernetes token, so the crate
//! knows nothing of the Kubernetes API. Start reading at [`installer`].

// `println!` and `eprintln!` panic if their pipe is closed. Use `berth_conventions::output`
// instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod data_path;
pub mod declared_ranges;
pub mod files;
pub mod folders;
pub mod install;
pub mod installer;
pub mod network_probe;
pub mod removal;
pub mod runtime;
pub mod sandbox;

mod conflist;
mod foreign;
mod options;

pub use conflist::PLUGIN;
pub use options::{Node, Overlay};
