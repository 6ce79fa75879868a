//! Access to Kubernetes. Every call runs `kubectl`, so that the user's kubeconfig and login plugins
//! apply.

pub mod json;
pub mod kubectl;
pub mod states;
