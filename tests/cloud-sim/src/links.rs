//! Real links for the simulated cloud. Each machine is a network namespace, and each attached ENI a veth between it and a router that
//! stands for the VPC. Needs root, `ip` and `nft`: it shares no code with the data path that it tests.

mod router;
mod rules;

use crate::http::Server;
use router::{Hosts, Router};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::io::{self, Write};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::AsFd;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// A host beyond the VPC, which the setup's first security group admits. Servers can run there.
pub const OUTSIDE: &str = "outside";
/// Its IPv4 address.
pub const OUTSIDE_IPV4: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);
/// Its IPv6 address.
pub const OUTSIDE_IPV6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 9);
/// The router's namespace.
const VPC: &str = "vpc";
const FOLLOW_EVERY: Duration = Duration::from_millis(40);

/// The namespaces `PREFIX-vpc`, `PREFIX-outside` and `PREFIX-<instance id>`. They follow the simulator until this value goes.
#[derive(Debug)]
pub struct Links {
    prefix: String,
    made: Vec<String>,
    follower: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

impl Links {
    /// Every machine has its primary ENI as `eth0` when this returns.
    ///
    /// # Errors
    /// What `ip` or `nft` said.
    pub fn plug(cloud: &Server, prefix: &str) -> io::Result<Self> {
        let mut links = Self::new(prefix);
        let machines = cloud.with(|simulator| simulator.setup().instances.clone());
        for host in machines
            .iter()
            .map(|instance| instance.id.as_str())
            .chain([VPC, OUTSIDE])
        {
            links.add_namespace(host)?;
        }
        links.start(Router::new(cloud.clone(), prefix, Hosts::Own), VPC)
    }

    /// Adds ENIs to namespaces that exist, such as those of `tests/kubernetes`. `PREFIX-outside` is the router, and loses its
    /// nftables rules. The instance `i-X` is `PREFIX-X`; the router's link `X` stands for its primary ENI. The instances
    /// `own` are no nodes: each gets a namespace `PREFIX-<instance id>`.
    ///
    /// # Errors
    /// There is no such router, or what `ip` or `nft` said.
    pub fn join(cloud: &Server, prefix: &str, own: Vec<String>) -> io::Result<Self> {
        let mut links = Self::new(prefix);
        for host in &own {
            if cloud.with(|simulator| simulator.world.primary_of(host).is_none()) {
                return Err(io::Error::other(format!(
                    "the setup has no instance {host} in one of its vSwitches; add it"
                )));
            }
            links.add_namespace(host)?;
        }
        links.start(
            Router::new(cloud.clone(), prefix, Hosts::Existing { own }),
            OUTSIDE,
        )
    }

    fn add_namespace(&mut self, host: &str) -> io::Result<()> {
        let name = self.namespace(host);
        if !name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        {
            return Err(io::Error::other(format!(
                "{name:?} is not a valid network namespace name; use letters, digits, - and _"
            )));
        }
        run("ip", &["netns", "add", &name], "")?;
        self.made.push(name);
        Ok(())
    }

    fn new(prefix: &str) -> Self {
        Self {
            prefix: prefix.to_owned(),
            made: Vec::new(),
            follower: None,
        }
    }

    fn start(mut self, router: Router, host: &str) -> io::Result<Self> {
        let ((stop, stopped), (tell, begun)) = (mpsc::channel(), mpsc::channel());
        let vpc = self.namespace(host);
        self.follower = Some((
            stop,
            thread::spawn(move || follow(router, &vpc, &tell, &stopped)),
        ));
        begun.recv().map_err(io::Error::other)??;
        Ok(self)
    }

    /// The name of a machine's namespace, or of [`OUTSIDE`].
    pub fn namespace(&self, host: &str) -> String {
        format!("{}-{host}", self.prefix)
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        if let Some((stop, follower)) = self.follower.take() {
            drop(stop);
            // Its panic was printed.
            let _ = follower.join();
        }
        for name in &self.made {
            complain(run("ip", &["netns", "del", name], ""));
        }
    }
}

/// Moves the calling thread into a named namespace.
///
/// # Errors
/// The kernel's.
pub fn enter(name: &str) -> io::Result<()> {
    let file = std::fs::File::open(format!("/run/netns/{name}"))?;
    Ok(move_into_link_name_space(
        file.as_fd(),
        Some(LinkNameSpaceType::Network),
    )?)
}

fn follow(
    mut router: Router,
    vpc: &str,
    begun: &mpsc::Sender<io::Result<()>>,
    stopped: &mpsc::Receiver<()>,
) {
    let first = enter(vpc).and_then(|()| router.begin());
    // Outside its own namespace it must change nothing.
    let goes_on = first.is_ok();
    if begun.send(first).is_ok() && goes_on {
        while stopped.recv_timeout(FOLLOW_EVERY) == Err(RecvTimeoutError::Timeout) {
            complain(router.follow());
        }
        complain(router.end());
    }
}

fn complain(outcome: io::Result<()>) {
    if let Err(error) = outcome {
        let _ = writeln!(io::stderr(), "cloud-sim: {error}");
    }
}

fn run(program: &str, arguments: &[&str], input: &str) -> io::Result<()> {
    let child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = child.map_err(|error| {
        io::Error::other(format!("{program}: {error}; install iproute2 and nftables"))
    })?;
    let written = child
        .stdin
        .take()
        .map(|mut stdin| stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output()?;
    if output.status.success() {
        written.unwrap_or(Ok(()))
    } else {
        Err(io::Error::other(format!(
            "{program} {}: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr).trim()
        )))
    }
}
