//! What DataPath V2 needs beside a node's network namespace: a bpf file system, and a cgroup that is not the machine's root.

use std::fs;
use std::net::{IpAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_testkit::shell::run;
use parking_lot::Mutex;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use tempfile::TempDir;

use super::World;
use super::node::{Node, Running};
use super::packets::round_trip;
use crate::admin::until;

/// The value "v2" selects DataPath V2 for all tests that do not choose their data path themselves.
pub(super) const DATA_PATH_VARIABLE: &str = "BERTH_TEST_DATA_PATH";

/// The group that this process is in while it has nodes, and how many it has.
static GROUP: Mutex<Option<(Group, usize)>> = Mutex::new(None);

/// One node's. Its pins, and with them its programs on the cgroup, go with it.
pub struct Bpf {
    mount_point: TempDir,
    group: Group,
}

/// All nodes of one build in a process share it, because the process opens their pods' sockets. It is below the one that the process began in.
#[derive(Clone)]
struct Group(PathBuf);

/// Another build's `berth-agent`. Its nodes have a cgroup of their own, so that no socket runs the programs of both builds.
pub struct OtherBuild {
    pub(super) agent: PathBuf,
    group: Group,
}

/// Whether the calling test's nodes start with DataPath V2, and wait until each new pod is on the fast path.
/// Call it on the test's own thread, which has the test's name.
pub fn all_nodes_have_v2() -> bool {
    let thread = std::thread::current();
    match thread.name().and_then(|test| test.split("::").next()) {
        Some("with_v2") => true,
        // These tests prepare nodes under V1, and then switch.
        Some("fast_path" | "services" | "debian_kernel" | "real_ipvs" | "oldest_kernel") => false,
        _ => std::env::var(DATA_PATH_VARIABLE).is_ok_and(|version| version == "v2"),
    }
}

/// Without it, a pod becomes fast only after its first traffic.
pub fn has_tcx() -> bool {
    kernel_is_at_least(6, 6)
}

pub fn kernel_is_at_least(major: u32, minor: u32) -> bool {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").expect("a kernel with /proc");
    let version = release
        .split('.')
        .map_while(|number| number.parse::<u32>().ok());
    version.ge([major, minor])
}

impl OtherBuild {
    /// Call it before the process has nodes, or this group would be below theirs and inherit its programs.
    pub fn new(agent: impl Into<PathBuf>) -> Self {
        let agent = agent.into();
        assert!(agent.is_file(), "{} is no file", agent.display());
        let group = Group::create("berth-other");
        Self { agent, group }
    }
}

impl Drop for OtherBuild {
    fn drop(&mut self) {
        self.group.dissolve();
    }
}

impl Bpf {
    pub(super) fn new(other_build: Option<&OtherBuild>) -> Self {
        let mount_point = TempDir::with_prefix("berth-bpf-").expect("a folder");
        mount("bpf", mount_point.path(), "bpf", MountFlags::empty(), None)
            .expect("root may mount it");
        let mut shared = GROUP.lock();
        let (group, users) = shared.get_or_insert_with(|| (Group::create("berth").enter(), 0));
        *users += 1;
        let group = match other_build {
            // An agent translates Services only if it starts inside its cgroup.
            Some(build) => build.group.clone().enter(),
            None => group.clone(),
        };
        Self { mount_point, group }
    }

    /// The agent's `--bpf-dir`.
    pub fn folder(&self) -> PathBuf {
        self.mount_point.path().join("berth")
    }

    /// The agent's `--cgroup`.
    pub fn cgroup(&self) -> &Path {
        &self.group.0
    }

    pub(super) fn options(&self) -> [String; 2] {
        [
            format!("--bpf-dir={}", self.folder().display()),
            format!("--cgroup={}", self.cgroup().display()),
        ]
    }
}

impl Drop for Bpf {
    fn drop(&mut self) {
        // Another mount namespace may have a copy of the mount.
        drop(fs::remove_dir_all(self.folder()));
        if let Err(error) = unmount(self.mount_point.path(), UnmountFlags::DETACH) {
            eprintln!("{}: {error}", self.mount_point.path().display());
        }
        let mut shared = GROUP.lock();
        let last = shared.take_if(|(_, users)| {
            *users -= 1;
            *users == 0
        });
        if let Some((group, _)) = last {
            group.dissolve();
        }
    }
}

impl Group {
    /// Below the group that the process is in.
    fn create(prefix: &str) -> Self {
        let groups = fs::read_to_string("/proc/self/cgroup").expect("a kernel with /proc");
        let own = groups.lines().find_map(|line| line.strip_prefix("0::/"));
        let parent = crate::cgroup::mount_point().join(own.unwrap_or_default());
        let path = parent.join(format!("{prefix}-{}", std::process::id()));
        fs::create_dir(&path).expect("root may make groups");
        Self(path)
    }

    /// Moves the process into it.
    fn enter(self) -> Self {
        fs::write(self.0.join("cgroup.procs"), "0").expect("root may enter it");
        self
    }

    /// Its processes go back, also those that other tests have started meanwhile.
    fn dissolve(&self) {
        until("the group is empty", || {
            let members = fs::read_to_string(self.0.join("cgroup.procs")).unwrap_or_default();
            for process in members.lines() {
                // It may have ended.
                drop(fs::write(self.0.with_file_name("cgroup.procs"), process));
            }
            fs::remove_dir(&self.0).is_ok()
        });
    }
}

impl World {
    /// Starts all agents again with `--data-path`.
    pub fn switch_data_path(&mut self, version: &str) {
        for node in &mut self.nodes {
            node.agent.stop();
            node.agent.set_option("--data-path", version);
            node.restart_agent();
        }
    }
}

impl Node {
    /// Whether the maps have the pod on the fast path.
    pub fn is_fast(&self, pod: &Running) -> bool {
        let shown = self.inspect();
        if !has_tcx() && shown.contains(&format!("  {}  ordinary", pod.addresses[0])) {
            self.probe(pod.addresses[0]);
        }
        shown.contains(&format!("  {}  fast", pod.addresses[0]))
    }

    /// Until the node has pods, and all of them are on it.
    pub fn wait_for_fast_path(&self) {
        until("all pods are on the fast path", || {
            let shown = self.inspect();
            let ordinary = shown
                .lines()
                .filter_map(|line| line.split_once("  ordinary ("));
            let addresses =
                ordinary.filter_map(|(pod, _)| pod.rsplit(' ').next()?.parse::<IpAddr>().ok());
            addresses
                .filter(|_| !has_tcx())
                .for_each(|address| self.probe(address));
            shown.contains("  fast (") && !shown.contains("  ordinary (")
        });
    }

    /// The sum of the counters in [`Self::inspect`] whose text begins so.
    pub fn counted(&self, verdict: &str) -> u64 {
        let shown = self.inspect();
        let counts = shown
            .lines()
            .filter_map(|line| line.split_once(verdict)?.0.trim().parse::<u64>().ok());
        counts.sum()
    }

    /// Whether the node counts this connection's packets as fast, in both directions. Nothing else may talk meanwhile.
    pub fn carries_fast(&self, ends: &(TcpStream, TcpStream)) -> bool {
        const TRIPS: u64 = 20;
        round_trip(ends, &mut [0]);
        let before = self.counted("fast path: ");
        (0..TRIPS).for_each(|_| round_trip(ends, &mut [0]));
        self.counted("fast path: ") >= before + 2 * TRIPS
    }

    /// Calls a closed port of the pod, as the kubelet would while a container starts.
    pub fn probe(&self, pod: IpAddr) {
        let call = || TcpStream::connect_timeout(&(pod, 9).into(), Duration::from_millis(200));
        drop(self.namespace.inside(call));
    }

    /// Returns the kinds of packets that the fast path leaves to other programs' netfilter rules.
    pub fn exceptions(&self) -> Vec<String> {
        let shown = self.inspect();
        let lines = shown.lines();
        let section = lines.skip_while(|line| !line.starts_with("Left to the kernel"));
        let items = section.skip(1).map_while(|line| line.strip_prefix("  "));
        items.map(str::to_owned).collect()
    }

    /// What `berth-agent inspect --all` prints.
    pub fn inspect(&self) -> String {
        let program = self.agent.program();
        let [folder, _] = self.bpf.options();
        let arguments = ["inspect", &folder, "--all"];
        self.namespace
            .inside(|| run(&program.to_string_lossy(), &arguments))
    }
}
