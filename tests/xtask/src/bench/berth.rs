//! Berth as people get it, with optimisation, one replica or three.

use std::ffi::{OsStr, OsString};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use berth_testkit_core::berthd::{Server, member_flags};

use super::Bench;
use super::servers::Servers;
use super::tls::{self, Authority};
use crate::error::{Error, Result};
use crate::interrupt::Interrupt;
use crate::workspace;
use crate::{build, child};

/// What an answer means.
pub const DURABLE: &str = "an ADD is answered after the log entry that holds it was written and synced \
(sync_data on sled's file) by a majority of the replicas, and applied";

const TLS_FLAGS: [[&str; 3]; 2] = [
    ["--tls-client-ca", "--tls-client-cert", "--tls-client-key"],
    ["--tls-peer-ca", "--tls-peer-cert", "--tls-peer-key"],
];

#[derive(Clone, Debug)]
pub struct Programs {
    pub berthd: PathBuf,
    pub berth_cni: PathBuf,
    pub berthctl: PathBuf,
    pub apply_speed: PathBuf,
    /// The folder with all programs of a plain build.
    pub folder: PathBuf,
}

/// Builds them, without a profile. With all that people get, so that a release build before or after this one shares its libraries.
pub fn build(with_ledger: bool, interrupt: &Interrupt) -> Result<Programs> {
    let packages = [&build::PROGRAMS[..], &["berth-bench", "berth-long-history"]].concat();
    build::run(build::cargo(&packages)?.arg("--release"), interrupt)?;
    if with_ledger {
        let mut cargo = build::cargo(&["berth-domain"])?;
        build::run(
            cargo.args(["--release", "--example", "apply_speed"]),
            interrupt,
        )?;
    }
    programs(&workspace::target()?.join("release"))
}

pub fn programs(folder: &Path) -> Result<Programs> {
    let folder = folder
        .canonicalize()
        .map_err(|error| Error::system(folder.display(), &error))?;
    Ok(Programs {
        berthd: folder.join("berthd"),
        berth_cni: folder.join("berth-cni"),
        berthctl: folder.join("berthctl"),
        apply_speed: folder.join("examples/apply_speed"),
        folder,
    })
}

/// Starts a new cluster; the load tester waits for its leader.
pub(super) fn start(
    bench: &Bench<'_>,
    replicas: usize,
    tls: Option<&Authority>,
) -> Result<(Servers, Vec<Server>)> {
    start_at(bench, replicas, tls, Ipv4Addr::LOCALHOST)
}

/// The replicas listen for clients on this address, which nobody else may reach.
pub(super) fn start_at(
    bench: &Bench<'_>,
    replicas: usize,
    tls: Option<&Authority>,
    address: Ipv4Addr,
) -> Result<(Servers, Vec<Server>)> {
    let (mut servers, mut all) = prepare(bench, replicas)?;
    for server in &mut all {
        server.listeners.client.set_ip(address.into());
        server.listeners.tls = tls.is_some();
    }
    let mut flags = vec![OsString::from(if replicas == 1 {
        "--dev"
    } else {
        "--bootstrap"
    })];
    if replicas > 1 {
        let peer = format!("peer={}:", tls::scheme(tls));
        flags.extend(
            member_flags(&all)
                .iter()
                .map(|flag| flag.replace("peer=http:", &peer).into()),
        );
    }
    if tls.is_none() && !address.is_loopback() {
        flags.push("--insecure-listen".into());
    }
    for server in &all {
        let files = tls::arguments(tls, "member", &server.name, &TLS_FLAGS)?;
        launch(bench, &mut servers, server, flags.iter().chain(&files))?;
    }
    Ok((servers, all))
}

/// Gives the replicas their folders and ports, and starts none.
pub(super) fn prepare(bench: &Bench<'_>, replicas: usize) -> Result<(Servers, Vec<Server>)> {
    let servers = Servers::new("berth", bench.data)?;
    let all = Server::on_loopback(replicas, servers.root())?;
    Ok((servers, all))
}

pub(super) fn launch(
    bench: &Bench<'_>,
    servers: &mut Servers,
    server: &Server,
    flags: impl IntoIterator<Item = impl AsRef<OsStr>>,
) -> Result<()> {
    let mut command = child::tethered(&bench.programs.berthd);
    server
        .configure(&mut command)
        .args(["--log-filter", "warn"])
        .args(flags);
    servers.start(&server.name, server.endpoint(), &mut command)
}
