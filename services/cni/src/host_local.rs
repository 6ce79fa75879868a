//! Without an agent, `host-local`'s files are the only sign of the pods that it has served. Each is named by its address, and has the
//! container's id and the interface in it.

use std::fs::{self, DirEntry};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use berth_conventions::output::note;
use berth_proto::v1::HostLocalLeases;

use crate::config::Server;
use crate::request::Request;

const DIRECTORY: &str = "/var/lib/cni/networks";
/// An ADD has room for so many.
const LEASES_MAX: usize = 1_000;

/// The addresses that were leased in this boot; none = the node's agent looks at the pods themselves.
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

/// Ends the attachment's leases, as `host-local` would if it still got the DELs.
pub fn release(request: &Request) {
    let (container, interface) = (
        &request.environment.container_id,
        &request.environment.interface,
    );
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
