//! The parts of berthctl that work through Kubernetes: the kubectl plugin mode, port-forwards to
//! the servers, and diagnoses for when the servers cannot be reached.
//!
//! Everything goes through `kubectl`, so that the user's kubeconfig and login plugins are used. The
//! code that runs `kubectl` is in `berthctl_common::kubernetes`.

pub mod drift_warning;
pub mod node;
pub mod plugin;
pub mod pod;
pub mod port_forward;
pub mod server_pod;
pub mod stateful_set;
pub mod stranded;

/// The output of `kubectl get` without an object's name.
#[derive(serde::Deserialize)]
pub struct List<T> {
    pub items: Vec<T>,
}
