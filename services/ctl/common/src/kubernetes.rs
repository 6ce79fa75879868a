//! Access to Kubernetes. Every call runs `kubectl`, which has the user's kubeconfig and login
//! plugins.

pub mod json;
pub mod kubectl;
