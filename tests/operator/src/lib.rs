//! How the operator is tested: its real process between an API server that fails as real ones do, and a sink that takes
//! facts as the servers do.
//!
//! The API server is in this crate, so nothing needs to be installed. The tests that need no faults run against any other one
//! instead, which is named as for controller-runtime's envtest:
//!
//! * `KUBEBUILDER_ASSETS`: a folder with an `etcd` and a `kube-apiserver`, which are started for each test;
//! * `USE_EXISTING_CLUSTER=true`: the cluster of `KUBECONFIG`. It has to be said, because the tests make and delete nodes, and a shell's
//!   `KUBECONFIG` is often a cluster that is needed.

pub mod api_server;
pub mod control_plane;
pub mod history;
pub mod kubernetes;
pub mod operator;
pub mod picture;
pub mod pod;
pub mod program;
pub mod sink;
pub mod troubles;
