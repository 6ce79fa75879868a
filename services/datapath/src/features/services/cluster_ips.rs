//! Maintains the eBPF map of the Service frontends that may be translated at the socket while
//! kube-proxy is also running.

use std::path::Path;

use super::frontend::{Frontend, Target};
use super::layout::{CLUSTER_IPS, Endpoint};
use crate::Error;
use crate::kernel::bpf::Map;

#[derive(Debug)]
pub struct ClusterIps(Map<Endpoint, u32>);

impl ClusterIps {
    pub fn open(folder: &Path) -> Result<Self, Error> {
        CLUSTER_IPS.open(folder).map(Self)
    }

    pub fn contains(&self, frontend: Frontend) -> bool {
        self.0.get(&Endpoint::of_frontend(frontend)).is_some()
    }

    /// Adds the frontend (a Service's address and port) to the map if it qualifies, and removes it
    /// otherwise. To qualify, it must be a TCP cluster IP without session affinity, and all its
    /// backends must be pods.
    ///
    /// UDP is excluded because only kube-proxy can move a UDP flow to another backend without an
    /// error.
    ///
    /// Session affinity is excluded because kube-proxy always handles some of a Service's
    /// connections. To keep a client on one backend, kube-proxy must then handle all of them.
    pub fn set(&mut self, frontend: Frontend, target: Option<&Target>) -> Result<(), Error> {
        let is_plain = |target: &Target| {
            target.keeps_source && target.affinity_seconds == 0 && !target.backends.is_empty()
        };
        let key = Endpoint::of_frontend(frontend);
        match (
            self.contains(frontend),
            !frontend.is_udp() && target.is_some_and(is_plain),
        ) {
            (false, true) => self.0.insert(&key, &1),
            (true, false) => self.0.remove(&key),
            _ => Ok(()),
        }
    }
}
