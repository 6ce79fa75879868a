//! Sets up Berth for the plugin benchmark: a vSwitch in which a chosen number of addresses are in
//! use.

use std::cell::Cell;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use berth_loadtest::Error;
use berth_loadtest::load;
use berth_loadtest::setup::{self, Keep, Node, Prepared, Requirements};
use berth_loadtest::target::BerthAdd;
use berth_proto::v1::{GetVSwitchRequest, StateCounts};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::series::Subject;

/// The benchmark's subnet. It has 16,384 addresses, so it still has room when the benchmark
/// measures with 10,000 addresses in use.
pub(crate) const CIDR: &str = "10.250.0.0/18";
/// The total number of addresses in `CIDR`.
const ADDRESSES: u64 = 16_384;
/// The first address that a pod can get, after the network address and the gateway.
pub(crate) const FIRST: Ipv4Addr = Ipv4Addr::new(10, 250, 0, 2);
const PREFIX: &str = "plugins";
/// The number of nodes over which the pods are spread, which is enough to hold a full vSwitch.
const NODES: u32 = 100;
/// The cooling period before a released address is reused. It is short, so that a round's addresses
/// are free again before the next round.
const COOLING_MS: u64 = 500;
/// The number of concurrent ADDs while the subnet is filled to the next level.
const IN_FLIGHT: u32 = 64;
/// The longest wait for released addresses to become free again. It is generous, because the end of
/// their cooling period can be delayed on a busy machine.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);
/// How often the vSwitch's address counts are polled while waiting for them to settle.
const POLL_EVERY: Duration = Duration::from_millis(50);
/// The deadline that berth-cni is configured with for each call, similar to a container runtime's.
const DEADLINE_MS: u64 = 10_000;

/// The benchmark's vSwitch, and the number of its addresses that are in use.
pub(crate) struct Pool {
    prepared: Arc<Prepared>,
    /// The nodes that the measured plugin uses. The ADDs that fill the subnet use other nodes.
    ///
    /// The plugin sends this machine's boot id, and those ADDs send a different one. If they shared
    /// a node, the servers would see each change of boot id as a reboot.
    plugin_nodes: Vec<Node>,
    next: Rc<Cell<u64>>,
    size: u64,
    in_use: u64,
}

/// The `berth-cni` plugin, with the settings for its CNI configuration.
pub(crate) struct Shim {
    program: PathBuf,
    prepared: Arc<Prepared>,
    nodes: Vec<String>,
}

// === impl Pool ===

impl Pool {
    pub(crate) async fn make(plan: &super::Plan) -> Result<Self, Error> {
        let turns = plan.levels.len() as u64 * u64::from(plan.rounds);
        let wanted = Requirements {
            prefix: PREFIX,
            cidrs: &[CIDR.to_owned()],
            nodes: 2 * NODES,
            warm_target: 0,
            cooling_ms: COOLING_MS,
            seed: 1,
            calls: 2 * (ADDRESSES + turns * u64::from(plan.calls)),
            // With TLS, use the node names that are reserved for load tests. The plugin runs with
            // an administrator's certificate, which may send DELs only for those nodes.
            keep: plan
                .cluster
                .options()
                .tls
                .map_or(Keep::OnOwnCluster, |_| Keep::Nothing),
            facts: None,
        };
        let mut prepared = setup::prepare(&plan.cluster, wanted).await?;
        let mut pool = Self {
            plugin_nodes: prepared.nodes.split_off(NODES as usize),
            prepared: Arc::new(prepared),
            next: Rc::default(),
            size: 0,
            in_use: 0,
        };
        let counts = pool.counts().await?;
        pool.size = number(&counts.size) - number(&counts.excluded);
        Ok(pool)
    }

    /// Returns the number of addresses that pods can get.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    pub(crate) fn version(&self) -> &str {
        &self.prepared.version
    }

    /// Allocates addresses until `in_use` of them are in use. It never releases any.
    pub(crate) async fn fill(&mut self, in_use: u64) -> Result<(), Error> {
        let more = in_use.saturating_sub(self.in_use);
        // Open a new connection. While a benchmark round runs, this process does not answer the
        // server's pings, so the server may have closed an earlier connection.
        let target = BerthAdd::connect(Arc::clone(&self.prepared)).await?;
        let filled = load::counted(target, IN_FLIGHT, more, Rc::clone(&self.next)).await;
        if let Some((reason, count)) = filled.recorder.failures().into_iter().next() {
            let reason =
                format!("{count} of {more} ADDs failed while filling the subnet: {reason}");
            return Err(self.unusable(reason));
        }
        self.in_use = in_use.max(self.in_use);
        Ok(())
    }

    /// Waits until exactly `in_use` addresses are bound to pods, and all the others are free.
    pub(crate) async fn wait_until_settled(&self, in_use: u64) -> Result<(), Error> {
        let until = Instant::now() + SETTLED_WITHIN;
        loop {
            let counts = self.counts().await?;
            let bound = number(&counts.bound);
            let free = number(&counts.free);
            if bound == in_use && bound + free == self.size {
                return Ok(());
            }
            if Instant::now() > until {
                return Err(self.unusable(format!(
                    "expected {in_use} addresses in use, but found {counts:?}"
                )));
            }
            sleep(POLL_EVERY).await;
        }
    }

    /// Returns the `berth-cni` at `program`, configured to get its addresses from this vSwitch.
    pub(crate) fn subject(&self, program: &Path) -> Shim {
        let nodes = self.plugin_nodes.iter();
        Shim {
            program: program.to_owned(),
            prepared: Arc::clone(&self.prepared),
            nodes: nodes.map(|node| node.name.clone()).collect(),
        }
    }

    async fn counts(&self) -> Result<StateCounts, Error> {
        let name = self.prepared.subnets[0].name.clone();
        let what = format!("count the addresses of vSwitch {name}");
        let vswitch = self
            .prepared
            .client
            .get_vswitch(GetVSwitchRequest { name, stale: false })
            .await
            .map_err(|source| setup::failed(what, source))?;
        let counts = vswitch.counts.into_iter().next();
        counts.ok_or_else(|| {
            self.unusable("the server returned no address counts for the test's vSwitch".to_owned())
        })
    }

    fn unusable(&self, reason: String) -> Error {
        Error::Unreachable {
            endpoints: self.prepared.leader.clone(),
            reason,
        }
    }
}

fn number(text: &str) -> u64 {
    text.parse().unwrap_or(0)
}

impl Subject for Shim {
    fn program(&self) -> &Path {
        &self.program
    }

    fn config(&self, number: u64) -> String {
        let node = &self.nodes[(number % self.nodes.len() as u64) as usize];
        let Prepared {
            options, cluster, ..
        } = &*self.prepared;
        let mut ipam = json!({"type": "berth-cni", "endpoints": options.endpoints, "cluster": cluster, "node": node, "deadline_ms": DEADLINE_MS});
        if let Some(tls) = &options.tls
            && let Some((cert, key)) = &tls.identity
        {
            let [ca, cert, key] = [&tls.authority, cert, key].map(|path| path.to_string_lossy());
            ipam["tls"] = json!({"ca": ca, "cert": cert, "key": key});
        }
        json!({"cniVersion": "1.0.0", "name": PREFIX, "type": "bridge", "ipam": ipam}).to_string()
    }
}
