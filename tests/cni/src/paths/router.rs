//! Debian's BIRD and FRR, each in a test's namespace and with a folder of its own.

mod config;
pub mod scripted;

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};

use berth_testkit::namespace::Namespace;
use berth_testkit::shell::{run, try_run};
use nix::sys::socket::{self, AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockType};
use tempfile::TempDir;

use super::office::{ROUTER, node_number, on_lan};
use super::{World, ip};
use crate::admin::{patience, until};

pub const ROUTER_ASN: u32 = 65_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Daemon {
    Bird,
    Frr,
}

/// The sessions between the office's router and its nodes. Each carries both families.
#[derive(Clone, Copy, Debug)]
pub struct Peering {
    /// [`ROUTER_ASN`] makes it iBGP.
    pub nodes_asn: u32,
    pub over_ipv6: bool,
    pub password: Option<&'static str>,
}

/// A routing daemon that writes what it learns into its host's main table.
pub struct Router {
    daemon: Daemon,
    host: Namespace,
    /// Each with its program's name.
    processes: Vec<(&'static str, Child)>,
    folder: TempDir,
}

impl Peering {
    /// With an AS number of four bytes.
    pub const EXTERNAL: Self = Self {
        nodes_asn: 4_200_000_001,
        over_ipv6: false,
        password: None,
    };
    pub const INTERNAL: Self = Self {
        nodes_asn: ROUTER_ASN,
        ..Self::EXTERNAL
    };

    /// The address that this host of the LAN uses for its sessions.
    pub fn address(self, number: u8) -> IpAddr {
        on_lan(number)[usize::from(self.over_ipv6)]
    }

    /// Makes the router the peer "office", with more flags of `berthctl bgp set`.
    pub fn set(self, world: &World, flags: &str) {
        let password = self.password.map(|word| password_flag(world, word));
        world.berthctl(&format!(
            "bgp set office --my-asn {} --peer-asn {ROUTER_ASN} --peer-address {} {} {flags}",
            self.nodes_asn,
            self.address(ROUTER),
            password.unwrap_or_default()
        ));
    }
}

/// For `berthctl bgp set`. The file ends with a line break, as an editor leaves it.
pub fn password_flag(world: &World, password: &str) -> String {
    let file = world.cluster.folder().join("bgp-password");
    fs::write(&file, format!("{password}\n")).expect("it is ours");
    format!("--password-file {}", file.display())
}

/// "10.88.0.2/32"
pub fn host_prefix(address: IpAddr) -> String {
    format!("{address}/{}", if address.is_ipv4() { 32 } else { 128 })
}

impl Router {
    /// On this host of the office's LAN. It waits for all nodes, and calls none.
    pub fn start(world: &World, host: &Namespace, daemon: Daemon, peering: Peering) -> Self {
        let nodes =
            Vec::from_iter((0..world.nodes.len()).map(|at| peering.address(node_number(at))));
        if daemon == Daemon::Bird {
            return Self::bird(host, &config::bird(peering, &nodes));
        }
        // FRR refuses sessions before that.
        until("the router has a link-local address", || {
            ip(host, "-6 addr show dev eth0 scope link").contains("fe80")
        });
        let mut router = Self::new(daemon, host);
        router.start_frr("zebra", "");
        router.start_frr("bgpd", &config::frr(peering, &nodes));
        until("FRR answers", || router.ask_bgpd("show version").is_ok());
        router
    }

    /// A node's own BIRD, which peers with the office's router as this page of the manual says.
    pub fn on_node(world: &World, at: usize, manual: &str) -> Self {
        Self::bird(&world.nodes[at].namespace, &config::exporter(at, manual))
    }

    fn new(daemon: Daemon, host: &Namespace) -> Self {
        Self {
            daemon,
            host: Namespace::existing(host.name().to_owned()),
            processes: Vec::new(),
            // FRR runs as its own user, who may be unable to enter TMPDIR.
            folder: TempDir::with_prefix_in("berth-router-", "/tmp").expect("a folder"),
        }
    }

    /// With the test's own configuration.
    pub fn bird(host: &Namespace, config: &str) -> Self {
        let mut router = Self::new(Daemon::Bird, host);
        let (config, socket) = (router.write("bird.conf", config), router.path("bird.ctl"));
        router.spawn("/usr/sbin", "bird", &format!("-f -c {config} -s {socket}"));
        until("BIRD answers", || {
            router.ask("show status").contains("up and running")
        });
        router
    }

    fn start_frr(&mut self, name: &'static str, config: &str) {
        let (config, folder) = (self.write(&format!("{name}.conf"), config), self.path(""));
        run("busybox", &["chown", "-R", "frr:frr", &folder]);
        let options = format!(
            "-f {config} -i {folder}{name}.pid -z {folder}zserv --vty_socket {folder} -P 0 --log stdout"
        );
        self.spawn("/usr/lib/frr", name, &options);
        let sockets = [&format!("{name}.vty"), "zserv"].map(|file| self.folder.path().join(file));
        until("FRR listens", || sockets.iter().all(|path| path.exists()));
    }

    fn spawn(&mut self, folder: &str, name: &'static str, options: &str) {
        let log = || {
            File::options()
                .create(true)
                .append(true)
                .open(self.path("log"))
                .expect("a log")
        };
        let mut command = Command::new(format!("{folder}/{name}"));
        command.args(options.split(' '));
        command.stdin(Stdio::null()).stdout(log()).stderr(log());
        let child = self.host.inside(|| command.spawn());
        let child = child.unwrap_or_else(|error| panic!("{name}: {error}; see apt-packages.txt"));
        self.processes.push((name, child));
    }

    fn path(&self, file: &str) -> String {
        format!("{}/{file}", self.folder.path().display())
    }

    fn write(&self, file: &str, text: &str) -> String {
        fs::write(self.path(file), text).expect("it is ours");
        self.path(file)
    }

    fn ask(&self, question: &str) -> String {
        let answer = match self.daemon {
            Daemon::Bird => {
                try_run("/usr/sbin/birdc", &["-s", &self.path("bird.ctl"), question]).stdout
            }
            Daemon::Frr => self.ask_bgpd(question).expect("bgpd answers"),
        };
        String::from_utf8_lossy(&answer).into_owned()
    }

    /// As vtysh does, which is slow to start and needs PAM. A zero byte ends the question and the answer.
    fn ask_bgpd(&self, question: &str) -> io::Result<Vec<u8>> {
        let mut stream = UnixStream::connect(self.path("bgpd.vty"))?;
        stream.set_read_timeout(Some(patience()))?;
        stream.write_all(format!("{question}\0").as_bytes())?;
        let mut answer = Vec::new();
        BufReader::new(stream).read_until(0, &mut answer)?;
        Ok(answer)
    }

    /// All host routes for this address with their attributes, in the daemon's words.
    pub fn routes(&self, address: IpAddr) -> String {
        let prefix = host_prefix(address);
        self.ask(&match self.daemon {
            Daemon::Bird => format!("show route all {prefix}"),
            Daemon::Frr if address.is_ipv4() => format!("show bgp ipv4 unicast {prefix}"),
            Daemon::Frr => format!("show bgp ipv6 unicast {prefix}"),
        })
    }

    /// The MEDs of all host routes for this address, also of stale and unused ones. The best is first.
    pub fn meds(&self, address: IpAddr) -> Vec<u32> {
        let label = match self.daemon {
            Daemon::Bird => "BGP.med: ",
            Daemon::Frr => ", metric ",
        };
        let routes = self.routes(address);
        let numbers = routes.split(label).skip(1);
        let mut meds: Vec<u32> = numbers
            .filter_map(|rest| rest.split([',', '\n']).next()?.parse().ok())
            .collect();
        meds.sort_unstable();
        meds
    }

    /// Whether this node's session is up and has had End-of-RIB, so that no route of an earlier session is left.
    pub fn is_synced(&self, peering: Peering, at: usize) -> bool {
        if self.daemon == Daemon::Bird {
            let shown = self.ask(&format!("show protocols all node{at}"));
            return shown.contains("Established") && !shown.contains("graceful restart active");
        }
        let shown = self.ask(&format!(
            "show bgp neighbors {}",
            peering.address(node_number(at))
        ));
        shown.contains("BGP state = Established")
            && shown.contains("End-of-RIB received: IPv4 Unicast, IPv6 Unicast")
    }

    /// Returns true if this node's session is down and the router is ready for a new one.
    ///
    /// FRR is ready one second after a session has ended, when its start timer has fired. Because of
    /// a race, FRR 8.4 drops a session that comes up at that very moment, with all its routes.
    pub fn awaits_session(&self, peering: Peering, at: usize) -> bool {
        if self.daemon == Daemon::Bird {
            return !self.is_synced(peering, at);
        }
        let address = peering.address(node_number(at));
        self.ask(&format!("show bgp neighbors {address}"))
            .contains("BGP state = Active")
    }

    /// The nodes to which the kernel's route for exactly this prefix leads.
    pub fn next_hops(&self, world: &World, prefix: &str) -> Vec<usize> {
        let family = if prefix.contains(':') { "-6" } else { "-4" };
        let route = ip(&self.host, &format!("{family} route show {prefix}"));
        let is_next_hop = |at: &usize| {
            let own = ip(&world.nodes[*at].namespace, "-brief addr show eth0");
            let mut own = own
                .split_whitespace()
                .filter_map(|word| word.split_once('/'));
            own.any(|(address, _)| route.contains(&format!(" {address} ")))
        };
        (0..world.nodes.len()).filter(is_next_hop).collect()
    }

    /// Waits until the kernel has host routes for these addresses through this node alone.
    pub fn wait_for(&self, world: &World, addresses: &[IpAddr], at: usize) {
        for &address in addresses {
            until(&format!("{address} is routed to node-{}", at + 1), || {
                self.next_hops(world, &host_prefix(address)) == [at]
            });
        }
    }

    /// How many host routes leave the kernel during `work`, for however short a time.
    pub fn withdrawn_during(&self, work: impl FnOnce()) -> usize {
        use nix::libc::{RTM_DELROUTE, RTMGRP_IPV4_ROUTE, RTMGRP_IPV6_ROUTE};
        let events = self.host.inside(|| {
            socket::socket(
                AddressFamily::Netlink,
                SockType::Raw,
                SockFlag::SOCK_CLOEXEC,
                None,
            )
        });
        let events = events.expect("a netlink socket");
        let groups = NetlinkAddr::new(0, (RTMGRP_IPV4_ROUTE | RTMGRP_IPV6_ROUTE) as u32);
        socket::bind(events.as_raw_fd(), &groups).expect("it may listen");
        work();
        // nlmsghdr has the type at byte 4. The address family and the prefix length follow it.
        let (mut header, mut count) = ([0; 18], 0);
        while socket::recv(events.as_raw_fd(), &mut header, MsgFlags::MSG_DONTWAIT).is_ok() {
            count += usize::from(
                header[4..6] == RTM_DELROUTE.to_ne_bytes() && matches!(header[17], 32 | 128),
            );
        }
        count
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        for (name, child) in &mut self.processes {
            if child.kill().is_ok() {
                let _ = child.wait();
            }
            // FRR has no option that moves its log buffers.
            let _ = fs::remove_dir_all(format!("/var/tmp/frr/{name}.{}", child.id()));
        }
        if std::thread::panicking() {
            let log = fs::read_to_string(self.path("log")).unwrap_or_default();
            eprintln!("{:?} said:\n{log}", self.daemon);
        }
    }
}
