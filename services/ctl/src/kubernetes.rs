//! Access to Kubernetes. All of it goes through `kubectl`, which has the user's kubeconfig and login plugins.

pub mod drift_warning;
pub mod json;
pub mod kubectl;
pub mod node;
pub mod objects;
pub mod plugin;
pub mod port_forward;
pub mod server_pod;
pub mod stranded;
