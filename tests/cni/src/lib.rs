//! How the CNI plugin is tested: spoken to as a runtime speaks to it, under real main plugins, under a real runtime.
//!
//! Everything runs against real `berthd` and `berth-cni` processes. Only the test program `portable` needs no root.

pub use berth_testkit::{agent, berthctl, plugin};

pub mod admin;

pub mod recorder;

pub mod conversation;

pub mod matching;

pub mod voices;

pub mod chain;

pub mod lan;

pub mod witness;

pub mod late;

pub mod cgroup;

pub mod link;

pub mod site;

pub mod echo;

pub mod moves;

pub mod outage;

pub mod runtime;

pub mod paths;

pub mod virtual_machine;
