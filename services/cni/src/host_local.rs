//! Reads and removes the lease files of the `host-local` IPAM plugin. On a node without an agent,
//! these files are the only evidence of pods that got their addresses from `host-local`. Each file
//! is named after its address, and contains the container ID and the interface name.

use std::fs::{self, DirEntry};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use berth_conventions::output::note;
use berth_proto::v1::HostLocalLeases;

use crate::config::Server;
use crate::request::Request;

const DIRECTORY: &str = "/var/lib/cni/networks";
/// The maximum number of `host-local` leases that are sent with one ADD.
const LEASES_MAX: usize = 1_000;

/// Returns the addresses that `host-local` has leased since the node booted. Returns `None` if the
/// request goes to an agent, because the agent inspects the pods itself.
pub fn leases(request: &Request) -> Option<HostLocalLeases> {
    let uptime = Duration::from_millis(request.invoked_at_ms);
    let is_of_this_boot = |file: &DirEntry| {
        let written = file.metadata().and_then(|file| file.modified());
        written.is_ok_and(|at| at.elapsed().unwrap_or_default() <= uptime)
    };
    let names = files(request)?
        .filter(is_of_this_boot)
        .filter_map(|file| file.file_name().into_string().ok());
    Some(HostLocalLeases {
        addresses: names.take(LEASES_MAX).collect(),
    })
}

/// Deletes this attachment's lease files, if the `host-local` IPAM plugin once gave it an address.
/// Berth has replaced `host-local`, so that plugin no longer receives the DELs and cannot delete
/// the files itself.
pub fn release(request: &Request) {
    let container = &request.environment.container_id;
    let interface = &request.environment.interface;
    for path in files(request).into_iter().flatten().map(|file| file.path()) {
        let text = fs::read_to_string(&path).unwrap_or_default();
        let mut words = text.split_whitespace();
        let is_own = words.next() == Some(container.as_str())
            && words.next().is_none_or(|name| name == interface);
        if is_own && let Err(reason) = fs::remove_file(&path) {
            note(&format!(
                "berth-cni: cannot remove {}: {reason}; its address is withheld until you remove the file",
                path.display()
            ));
        }
    }
}

fn files(request: &Request) -> Option<impl Iterator<Item = DirEntry>> {
    let config = &request.config;
    if matches!(config.ipam.server, Server::Socket(_)) || config.network.contains('/') {
        return None;
    }
    let files = fs::read_dir(Path::new(DIRECTORY).join(&config.network))
        .into_iter()
        .flatten()
        .flatten();
    Some(files.filter(|file| file.file_name().to_string_lossy().parse::<IpAddr>().is_ok()))
}
