//! Upgrades a cluster with an egress claim from release 0.9.0, while its pods call the partner. The
//! long run's stage `upgrade` builds that release, and finds these tests by the module's name.

mod service_table;
mod traffic;

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use berth_cni_tests::admin::{patience, until};
use berth_cni_tests::paths::World;
use berth_cni_tests::paths::bpf::OtherBuild;
use berth_cni_tests::paths::egress::{CLAIM, SELECTED, ShortCalls, spec};
use berth_cni_tests::paths::kubernetes::Kubernetes;
use berth_cni_tests::paths::node::Running;
use berth_proto::v1::{ClusterStatusRequest, ClusterStatusResponse};
use berth_testkit::http;
use berth_testkit::process::{Setup, program};
use berth_testkit::shell::run;
use parking_lot::{Mutex, MutexGuard};

use self::traffic::Traffic;
use crate::outside::way_out::make_firewall;
use crate::restore::start_until;

/// The variable that names the folder with the programs of release 0.9.0.
const EARLIER_PROGRAMS: &str = "BERTH_EARLIER_BIN_DIR";
/// Three nodes are announcers. The fourth is upgraded last.
const NODES: usize = 4;
/// How long each state of the upgrade is observed. It is longer than the leader keeps a
/// `SyncEgress` call open, and longer than a stand-in needs to take over.
const OBSERVED_FOR: Duration = Duration::from_secs(6);
/// An agent that spins makes hundreds of `SyncEgress` calls a second, and an idle one makes one in
/// five seconds.
const SYNCS_PER_S_MAX: f64 = 10.0;

#[derive(Clone, Copy, Debug)]
struct Variant {
    data_path: &'static str,
    is_by_bgp: bool,
    /// When the first announcer's agent is upgraded: 0 is before the two other announcers', and 2
    /// after them.
    announcer_turn: usize,
}

struct Site {
    /// Before the pods, so that it stops first.
    traffic: Vec<Traffic>,
    /// The pod at index N runs on node N, for the first [`NODES`] pods.
    pods: Vec<Running>,
    kubernetes: Kubernetes,
    world: World,
}

/// Promise: an upgrade from 0.9.0 breaks no connection of a selected pod, and loses none of its
/// datagrams. New selected pods start at every step, and no agent spins. A busy node gets more
/// ports, whichever release it and the announcers run. A router that drops the answers is noticed
/// (control).
#[test]
#[ignore = "needs the programs of 0.9.0: cargo xtask test --long --only upgrade"]
fn egress_connections_survive() {
    let _turn = take_turn();
    let earlier = earlier_programs();
    let variant = |data_path, is_by_bgp, announcer_turn| Variant {
        data_path,
        is_by_bgp,
        announcer_turn,
    };
    for variant in [
        variant("--data-path=v1", false, 2),
        variant("--data-path=v2", false, 0),
        variant("--data-path=v1", true, 1),
    ] {
        eprintln!("{variant:?}");
        upgrade(&earlier, variant);
    }
}

fn earlier_programs() -> PathBuf {
    let folder = std::env::var_os(EARLIER_PROGRAMS).map(PathBuf::from);
    folder.unwrap_or_else(|| {
        panic!("set {EARLIER_PROGRAMS} to a folder with berthd and berth-agent of 0.9.0")
    })
}

/// Makes this module's tests run one at a time, because [`OtherBuild`] needs a process without nodes.
fn take_turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock()
}

fn upgrade(earlier: &Path, variant: Variant) {
    // The agents run this link, so an agent's next start is its upgrade once the link has changed.
    let folder = tempfile::tempdir().expect("a folder");
    let installed_agent = folder.path().join("berth-agent");
    symlink(earlier.join("berth-agent"), &installed_agent).expect("a link");
    let setup = Setup::default()
        .program(&earlier.join("berthd").to_string_lossy())
        .flag("--cluster-version-hold-off-s", "3600");
    let build = OtherBuild::new(&installed_agent);
    let world = World::office_with(NODES as u8, &[variant.data_path], setup, Some(build));
    make_firewall(&world.outside);
    let _router = variant.is_by_bgp.then(|| world.announce_to_bird());
    if !variant.is_by_bgp {
        world.announce_on_link();
    }
    let mut site = Site::start(world);
    let announcer = site.kubernetes.announcer(&site.world);
    assert_eq!(site.status().cluster_version, 12);
    site.observe("all programs are old");

    site.upgrade_server();
    site.observe("the server is new");
    let newest = site.status().highest_version;
    site.world.berthctl(&format!("version raise --to {newest}"));
    assert_eq!(site.status().cluster_version, newest);
    site.observe("the cluster version is raised");

    fs::remove_file(&installed_agent).expect("it is ours");
    symlink(program("berth-agent"), &installed_agent).expect("a link");
    let announcers = site.kubernetes.egress().announcers;
    let is_announcer = |at: &usize| announcers.contains(&format!("node-{}", at + 1));
    let mut order = Vec::from_iter((0..NODES).filter(|at| is_announcer(at) && *at != announcer));
    order.insert(variant.announcer_turn, announcer);
    let last = (0..NODES).find(|at| !is_announcer(at));
    let last = last.expect("one node is no announcer");
    for &at in &order {
        site.upgrade_agent(at);
        if at == order[0] {
            // A new agent's ports grow, while the other announcers are old.
            site.grow_ports(at);
        }
        site.observe(&format!("the agent of node-{} is new", at + 1));
    }

    site.grow_ports(last);
    site.observe("the old agent has more ports");
    site.upgrade_agent(last);
    site.observe("all agents are new");
    site.assert_lost_answers_are_noticed();
}

impl Site {
    /// Creates the claim, and starts a selected pod with traffic on each node.
    fn start(world: World) -> Self {
        let kubernetes = Kubernetes::start(&world, Vec::new());
        kubernetes.set_egress(CLAIM, spec());
        kubernetes.announcer(&world);
        let mut site = Self {
            traffic: Vec::new(),
            pods: Vec::new(),
            kubernetes,
            world,
        };
        let shared = site.start_pods();
        for pod in &site.pods {
            for (partner, source) in site.world.partner().into_iter().zip(&shared) {
                let traffic = Traffic::start(pod, site.world.far(), partner, *source);
                site.traffic.push(traffic);
            }
        }
        site
    }

    /// Starts one more selected pod on each node, and checks the source of its first calls. Returns
    /// the claim's addresses.
    fn start_pods(&mut self) -> Vec<IpAddr> {
        let shared = self.kubernetes.set_egress(CLAIM, spec());
        for at in 0..NODES {
            let name = format!("billing-{}", self.pods.len());
            let pod = self.kubernetes.run(&self.world, at, &name, SELECTED);
            for (family, source) in shared.iter().enumerate() {
                let server = self.listen(family);
                let seen = pod.inside(|| server.call()).expect("the partner answers");
                assert_eq!(seen.ip(), *source);
            }
            self.pods.push(pod);
        }
        shared
    }

    fn listen(&self, family: usize) -> ShortCalls {
        ShortCalls::listen(
            self.world.far(),
            self.world.partner()[family].ip(),
            patience(),
        )
    }

    fn status(&self) -> ClusterStatusResponse {
        self.kubernetes
            .call(async |client| client.cluster_status(ClusterStatusRequest {}).await)
    }

    fn upgrade_server(&mut self) {
        let World {
            outside, cluster, ..
        } = &mut self.world;
        outside.inside(|| {
            let server = &mut cluster.members()[0];
            server.stop().expect("it ends");
            server.restart_as("berthd").expect("it starts");
            cluster.wait_until_ready().expect("it leads");
        });
    }

    fn upgrade_agent(&mut self, at: usize) {
        self.world.nodes[at].agent.stop();
        start_until(&mut self.world, at, "session is open");
    }

    fn grow_ports(&self, at: usize) {
        let server = self.listen(0);
        let call = || server.call().expect("the partner answers").port();
        self.pods[at].inside(|| self.kubernetes.call_until_ports_grow(at, call));
    }

    /// Checks everything that must hold in each state of the upgrade.
    fn observe(&mut self, state: &str) {
        eprintln!("{state}");
        self.start_pods();
        let names = Vec::from_iter(self.pods.iter().map(|pod| pod.pod.name.as_str()));
        self.kubernetes.wait_for_egress(&names);

        let begun = Instant::now();
        let syncs_before = self.count_syncs();
        thread::sleep(OBSERVED_FOR);
        // The agents' calls all end together, which can be after that period on a busy machine.
        until("an agent syncs", || self.count_syncs() > syncs_before);
        let syncs = self.count_syncs() - syncs_before;
        let limit = SYNCS_PER_S_MAX * begun.elapsed().as_secs_f64();
        assert!(
            (1.0..limit).contains(&syncs),
            "{state}: {syncs} calls of SyncEgress"
        );

        let status = self.kubernetes.egress();
        eprintln!(
            "{syncs} calls of SyncEgress, announcers {:?}, {} blocks",
            status.announcers,
            status.blocks.len()
        );
        for traffic in &self.traffic {
            assert_eq!(traffic.check(), Ok(()), "{state}");
        }
    }

    /// Returns the number of `SyncEgress` calls that the server has answered since its start.
    fn count_syncs(&mut self) -> f64 {
        let address = self.world.cluster.members()[0].http().to_owned();
        let metrics = self
            .world
            .outside
            .inside(|| http::get(&address, "/metrics"));
        let lines = metrics
            .lines()
            .filter(|line| line.starts_with("berth_calls_total{") && line.contains("SyncEgress"));
        lines
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    }

    fn assert_lost_answers_are_noticed(&self) {
        let rules = "table inet loss { chain forward { type filter hook forward priority 0; iifname wan drop; }; }";
        self.world.outside.inside(|| run("nft", &[rules]));
        until("the control: all traffic fails", || {
            self.traffic.iter().all(|traffic| traffic.check().is_err())
        });
    }
}
