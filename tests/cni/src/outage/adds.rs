//! Ordinary pods that come while there is no leader. Their nodes' agents have warm addresses and may give them out.

use std::thread;

use serde_json::json;

use crate::admin::until;
use crate::chain::Pod;
use crate::site::{ROUTED, Site, VPC};

/// On each node. A killed agent gives up eight at most, which it might have offered.
pub(super) const WARM: u32 = 16;
/// What is to be left after that: more than come.
const AFTER_A_CRASH: usize = 8;
/// On each node, at each time.
const AT_ONCE: usize = 2;
/// The plugin's default.
const DEADLINE_MS: u64 = 30_000;

/// What an ordinary pod has got.
pub struct Served {
    /// It lives on.
    pub pod: Pod,
    /// As the plugin said.
    pub address: String,
}

/// Waits until every agent has enough.
pub fn await_warm(site: &Site) {
    until("the agents have what is warm", || {
        let lent = |agent: &crate::agent::Agent| agent.lent(ROUTED) + agent.lent(VPC);
        site.agents.iter().all(|agent| lent(agent) >= AFTER_A_CRASH)
    });
}

/// Some ADDs on each node, all at once: (node, what came of it).
pub fn everywhere(site: &Site, round: usize) -> Vec<(usize, Result<Served, String>)> {
    let add = |at: usize, number: usize| {
        let pod = Pod::new(&format!("web-{at}-{round}-{number}"));
        let mut network = site.network(at, DEADLINE_MS);
        // As a runtime says it of a pod without annotations, if the network declares the capability.
        network.config()["runtimeConfig"] = json!({ "io.kubernetes.cri.pod-annotations": {} });
        let address = site.add_to(&network, at, &pod)?.to_string();
        Ok(Served { pod, address })
    };
    thread::scope(|scope| {
        let places =
            (0..site.agents.len()).flat_map(|at| (0..AT_ONCE).map(move |number| (at, number)));
        let all: Vec<_> = places
            .map(|(at, number)| scope.spawn(move || (at, add(at, number))))
            .collect();
        let ended = all
            .into_iter()
            .map(|handle| handle.join().expect("no panic"));
        ended.collect()
    })
}
