//! One real agent in the large cluster. It and the servers each have a network namespace, joined by a veth and by nothing else.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::Report;
use crate::bench::Bench;
use crate::bench::servers::Servers;
use crate::bench::tls::{self, Authority};
use crate::child::{self, Group};
use crate::error::{Error, Result};
use crate::interrupt::Interrupt;

pub const TITLE: &str = "One real agent in the larger cluster";
/// The two ends of the veth.
pub const SERVERS: Ipv4Addr = tls::VETH_ADDRESS;
const NODE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
/// Where the agent keeps its routes to other nodes' pods.
const TABLE: &str = "97000";
const OWN_NAMESPACE: &str = "/proc/thread-self/ns/net";
/// Longer than any run that goes well.
const LIMIT: Duration = Duration::from_secs(60);

/// While this lives, the thread that made it and all that it starts are in the servers' namespace.
pub struct Namespaces {
    home: File,
    /// A process holds each namespace, so that none outlives the bench.
    node: Group,
    _servers: Group,
}

impl Namespaces {
    /// None without root.
    pub fn enter(interrupt: &Interrupt) -> Result<Option<Self>> {
        if !rustix::process::geteuid().is_root() {
            return Ok(None);
        }
        let (servers, node) = (holder(interrupt)?, holder(interrupt)?);
        let (peer, inside) = (node.id(), open(&path(&servers))?);
        ip(
            &servers,
            &format!("link add eth0 up type veth peer name eth0 netns {peer}"),
        )?;
        for (holder, address) in [(&servers, SERVERS), (&node, NODE)] {
            ip(holder, &format!("address add {address}/30 dev eth0"))?;
            ip(holder, "link set eth0 up")?;
            ip(holder, "link set lo up")?;
        }
        let home = open(OWN_NAMESPACE)?;
        move_into(&inside)?;
        Ok(Some(Self {
            home,
            node,
            _servers: servers,
        }))
    }

    /// The routes to single addresses in the agent's table; none while the kernel's counter, which is cheap to read, is below `least`.
    fn routes(&self, least: u64) -> Option<u64> {
        let counters =
            fs::read_to_string(format!("/proc/{}/net/fib_triestat", self.node.id())).ok()?;
        let (_, table) = counters.split_once(&format!("Id {TABLE}:"))?;
        let prefixes = table.split_once("Prefixes:")?.1.split_whitespace().next()?;
        prefixes
            .parse::<u64>()
            .ok()
            .filter(|count| *count >= least)?;
        let routes = ip(&self.node, &format!("route show table {TABLE}")).ok()?;
        let to_one = |line: &&str| {
            line.split(' ')
                .next()
                .is_some_and(|to| to.parse::<Ipv4Addr>().is_ok())
        };
        Some(routes.lines().filter(to_one).count() as u64)
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        if let Err(error) = move_into(&self.home) {
            eprintln!("xtask: {error}");
        }
    }
}

/// Starts the agent as the spare node of `cluster`, the load tester's report, and waits for a route to every pod.
pub(super) fn measure(
    bench: &Bench<'_>,
    namespaces: &Namespaces,
    servers: &Servers,
    tls: Option<&Authority>,
    cluster: &Report,
) -> Result<Section> {
    if ip(
        &namespaces.node,
        "link add probe type vxlan id 1 dstport 4789",
    )
    .is_err()
    {
        return Ok(Section::skipped(TITLE, "this kernel has no VXLAN"));
    }
    ip(&namespaces.node, "link delete probe")?;
    let name = &cluster.spare_node;
    let pods = cluster.pods;
    let mut agent = Servers::new("agent", bench.data)?;
    let mut command = child::tethered(Path::new("nsenter"));
    command.arg(format!("--net={}", path(&namespaces.node)));
    command.arg(bench.programs.folder.join("berth-agent"));
    command.args(["--endpoint", &servers.endpoints(), "--node", name]);
    command.args([
        "--identity",
        &format!("machine-of-{name}"),
        "--overlay",
        "vxlan",
    ]);
    command.args([
        "--node-ip",
        &NODE.to_string(),
        "--pod-cidr",
        &cluster.pod_cidr,
    ]);
    command.arg("--socket").arg(agent.folder("agent.sock"));
    command.arg("--state-dir").arg(agent.folder("state"));
    command.args(tls::arguments(
        tls,
        "node",
        name,
        &[["--tls-ca", "--tls-cert", "--tls-key"]],
    )?);
    let begun = Instant::now();
    agent.start("berth-agent", String::new(), &mut command)?;
    let loaded = bench.interrupt.wait_for("the agent's routes", LIMIT, || {
        let took = begun.elapsed();
        match namespaces.routes(pods).filter(|routes| *routes >= pods) {
            Some(routes) => Some(Some((took, routes))),
            None => agent.has_any_ended().then_some(None),
        }
    });
    bench.interrupt.check()?;
    let Some((took, routes)) = loaded.ok().flatten() else {
        let fault = format!(
            "the agent did not load its {pods} routes{}",
            agent.last_words()
        );
        return Ok(Section::new(TITLE, []).with_faults([fault]));
    };
    let rows = [
        Row::single("routes", "", routes as f64),
        Row::single("until all are in the kernel", "s", took.as_secs_f64()).target(AtMost(10.0)),
        Row::single("peak", "MB", agent.resident_peak_bytes() as f64 / 1e6).target(AtMost(100.0)),
    ];
    Ok(Section::new(TITLE, rows))
}

fn holder(interrupt: &Interrupt) -> Result<Group> {
    let mut command = child::tethered(Path::new("unshare"));
    let holder = Group::start(command.args(["--net", "sleep", "infinity"]), "unshare")?;
    let own = fs::read_link(OWN_NAMESPACE).ok();
    let is_apart = || {
        fs::read_link(path(&holder))
            .ok()
            .filter(|other| Some(other) != own.as_ref())
    };
    interrupt.wait_for("a network namespace from `unshare --net`", LIMIT, is_apart)?;
    Ok(holder)
}

fn path(holder: &Group) -> String {
    format!("/proc/{}/ns/net", holder.id())
}

fn open(path: &str) -> Result<File> {
    File::open(path).map_err(|error| Error::system(format!("cannot open {path}"), &error))
}

fn move_into(namespace: &File) -> Result<()> {
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
        .map_err(|error| Error::system("cannot change the network namespace", &error.into()))
}

/// Runs `ip` in a holder's namespace; what it printed.
fn ip(holder: &Group, words: &str) -> Result<String> {
    let mut command = Command::new("nsenter");
    command
        .args([&format!("--net={}", path(holder)), "ip"])
        .args(words.split(' '));
    let output = command
        .output()
        .map_err(|error| Error::system("cannot run nsenter; install util-linux", &error))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(Error::new(format!(
            "`ip {words}` failed ({}): check that iproute2 is installed",
            String::from_utf8_lossy(&output.stderr).trim()
        )))
    }
}
