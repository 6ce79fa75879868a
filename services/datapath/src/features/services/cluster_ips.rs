//! The frontends that are translated beside kube-proxy.

use std::path::Path;

use super::layout::{CLUSTER_IPS, Endpoint};
use super::plan::{Frontend, Target};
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

    /// Only kube-proxy moves a UDP flow without an error. And it must see all calls of a Service with affinity, since it sees some.
    pub fn set(&mut self, frontend: Frontend, target: Option<&Target>) -> Result<(), Error> {
        let is_plain = |one: &Target| {
            one.keeps_source && one.affinity_seconds == 0 && !one.backends.is_empty()
        };
        let key = Endpoint::of_frontend(frontend);
        match (
            self.contains(frontend),
            !frontend.is_udp && target.is_some_and(is_plain),
        ) {
            (false, true) => self.0.insert(&key, &1),
            (true, false) => self.0.remove(&key),
            _ => Ok(()),
        }
    }
}
