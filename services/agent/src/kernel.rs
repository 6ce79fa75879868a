//! The agent's access to the node's kernel. It covers the pods' interfaces, probes by ARP and
//! neighbour discovery, and fences (rules that block a static address when its lease expires).

pub mod dad;
pub mod eni_config;
pub mod fence;
pub mod links;
pub mod neighbour;

use std::io;

use berth_datapath::{Host, Node, Settings};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

use crate::arguments::Arguments;
use crate::clock::boot_time_ms;
use crate::pods::Pods;
use crate::pods::attachments::Ended;
use crate::pods::record::Key;
use dad::{Dad, ProbeCache};
use eni_config::EniConfig;
use fence::Fences;
use links::Links;

/// The agent's handles for changing the pods' interfaces and fences, and for probing addresses.
pub struct Kernel {
    pub links: Links,
    /// The fences that block static addresses when their lease expires. `None` if this node cannot
    /// install them.
    pub fences: Option<Fences>,
    pub dad: Dad,
}

impl Kernel {
    /// Takes over the pod interfaces and the eBPF programs (DataPath V2) from an earlier run of the
    /// agent.
    pub fn open(
        host: &'static Host,
        arguments: &Arguments,
        settings: Settings,
        config: EniConfig,
        pods: &Pods,
    ) -> io::Result<Self> {
        for line in &config.report {
            info!("eni-config: {line}");
        }
        let found = pods.attachments().links().cloned().collect();
        let mut node = Node::open(
            host,
            pods.link_records(),
            found,
            pods.has_made_links(),
            settings,
        )?;
        node.start_fast_path(&arguments.bpf_dir);
        Ok(Self {
            links: Links::new(node, config.defaults),
            fences: fences(),
            dad: Dad {
                wait: arguments.probe(),
                cache: ProbeCache::default(),
            },
        })
    }

    /// Removes allocations that the servers have ended, even if no DEL has arrived for them.
    /// Returns once their static addresses are blocked.
    pub async fn end(&'static self, pods: &'static Pods, ended: Ended) {
        if ended.is_empty() {
            return;
        }
        if let Err(panic) = spawn_blocking(move || self.end_blocking(pods, &ended)).await {
            warn!(%panic, "cannot block the static addresses of ended pods now; they are blocked when their leases expire. This is a bug \
                in Berth; please report it");
        }
    }

    /// Removes allocations that the servers have ended, and blocks their static addresses. This is
    /// the synchronous form of `end`.
    pub fn end_blocking(&self, pods: &Pods, ended: &Ended) {
        pods.update(|attachments| attachments.end(ended));
        for (key, _) in ended {
            let is_bound_again = pods.attachments().get(key).is_some();
            if !is_bound_again {
                self.close_fence(key);
            }
        }
    }

    /// Disconnects all pods on this machine. This is called when another machine has taken over
    /// this node's name, because the pods' addresses may then be given to other pods.
    ///
    /// If a pod cannot be disconnected, the next call tries again.
    pub async fn cut_off_all(&'static self, pods: &'static Pods) {
        let all = pods.attachments().select_generations(|_, _| true);
        let mut detached = Ended::new();
        for (key, generation) in all {
            match self.links.detach(&key, boot_time_ms()).await {
                Ok(()) => detached.push((key, generation)),
                Err(reason) => {
                    warn!(%reason, "cannot disconnect a pod that has lost its address; shut this machine down")
                }
            }
        }
        self.end(pods, detached).await;
    }

    /// Blocks the attachment's static address by closing its fence. Does nothing if the attachment
    /// has no fence. Blocks the thread.
    pub fn close_fence(&self, key: &Key) {
        if let Some(fences) = &self.fences {
            fences.forget(key);
        }
    }
}

fn fences() -> Option<Fences> {
    let fences = Fences::new().inspect_err(|reason| {
        warn!(fence = "none", %reason, "this node cannot install fencing rules, so its static addresses use fencing \
            \"manual\" even if their vSwitch sets fencing \"lease\"; if you need \"lease\", fix the cause and restart the agent");
    });
    fences.ok()
}
