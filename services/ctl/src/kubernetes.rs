//! Access to Kubernetes. Everything goes through `kubectl`, so that the user's kubeconfig and login
//! plugins are used.

pub mod drift_warning;
pub mod node;
pub mod plugin;
pub mod port_forward;
pub mod server_pod;
pub mod stranded;
