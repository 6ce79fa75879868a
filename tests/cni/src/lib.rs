//! How the CNI plugin is tested: spoken to as a runtime speaks to it, under real main plugins, under a real runtime.
//!
//! Everything runs against real `berthd` and `berth-cni` processes. What needs root stands behind `root-tests`.

pub mod admin;

pub mod plugin;

pub mod agent;

pub mod berthctl;

pub mod recorder;

pub mod conversation;

pub mod matching;

pub mod voices;

#[cfg(feature = "root-tests")]
pub mod chain;

#[cfg(feature = "root-tests")]
pub mod lan;

#[cfg(feature = "root-tests")]
pub mod witness;

#[cfg(feature = "root-tests")]
pub mod late;

#[cfg(feature = "root-tests")]
pub mod cgroup;

#[cfg(feature = "root-tests")]
pub mod link;

#[cfg(feature = "root-tests")]
pub mod site;

#[cfg(feature = "root-tests")]
pub mod echo;

#[cfg(feature = "root-tests")]
pub mod moves;

#[cfg(feature = "root-tests")]
pub mod outage;

#[cfg(feature = "root-tests")]
pub mod runtime;

#[cfg(feature = "root-tests")]
pub mod paths;

#[cfg(feature = "root-tests")]
pub mod virtual_machine;
