//! Reads the node's name servers, including those behind a local stub such as systemd-resolved.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

/// The place where the Helm chart mounts the node's `/etc` in the agent's container. The
/// container's own `resolv.conf` is only a copy from the time when its pod started.
const MOUNTED_ETC: &str = "host/etc";
/// The files in which local DNS stub resolvers list their upstream name servers.
const UPSTREAM_FILES: [&str; 4] = [
    "run/systemd/resolve/resolv.conf",
    "run/NetworkManager/no-stub-resolv.conf",
    "run/dnsmasq/resolv.conf",
    "run/resolvconf/resolv.conf",
];
/// The folder in which systemd-resolved keeps a file for each interface. With split DNS, a VPN's
/// name servers handle only certain domains. Such servers are listed only in this folder.
const LINKS_FOLDER: &str = "run/systemd/resolve/netif";

/// Reads the DNS configuration files under the directory `root`, and returns the name servers in
/// them. Missing files are skipped.
pub fn read(root: &Path) -> BTreeSet<IpAddr> {
    let links = fs::read_dir(root.join(LINKS_FOLDER)).into_iter().flatten();
    let mut files = Vec::from_iter(links.flatten().map(|entry| entry.path()));
    files.extend(UPSTREAM_FILES.map(|file| root.join(file)));
    files.push(resolv_conf(root));
    let mut servers = BTreeSet::new();
    for text in files.iter().flat_map(fs::read_to_string) {
        servers.extend(text.lines().flat_map(servers_in));
    }
    servers.retain(|server| !server.is_loopback());
    servers
}

/// Returns the path of the node's `resolv.conf`.
fn resolv_conf(root: &Path) -> PathBuf {
    let etc = root.join(MOUNTED_ETC);
    if !etc.is_dir() {
        return root.join("etc/resolv.conf");
    }
    // The file is often a symlink, whose target must be resolved against the node's root.
    let file = etc.join("resolv.conf");
    let Ok(target) = fs::read_link(&file) else {
        return file;
    };
    match target.strip_prefix("/").or(target.strip_prefix("..")) {
        Ok(path) if path.starts_with("etc") => root.join("host").join(path),
        Ok(path) => root.join(path),
        Err(_) => file,
    }
}

/// Parses a line of a `resolv.conf`, or of a file in [`LINKS_FOLDER`].
fn servers_in(line: &str) -> impl Iterator<Item = IpAddr> {
    let list = line.strip_prefix("nameserver");
    let list = list.or(line.strip_prefix("SERVERS=")).unwrap_or_default();
    let words = list.split_whitespace();
    let before_comment = words.take_while(|word| !word.starts_with(['#', ';']));
    before_comment.filter_map(|word| {
        // An address may be followed by `:PORT`, `%INTERFACE` and `#NAME`.
        let word = word.split(['%', '#']).next()?;
        let with_port = word.parse::<SocketAddr>().map(|server| server.ip());
        word.parse().or(with_port).ok()
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use tempfile::TempDir;

    use super::*;

    /// Promise: the servers behind a stub and behind the node's symlink are found. The stub, comments
    /// and the container's old copy do not count (the controls).
    #[test]
    fn upstream_servers_are_found() {
        let root = TempDir::new().expect("a folder");
        let path = |file: &str| {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            path
        };
        for (file, text) in [
            ("etc/resolv.conf", "nameserver 10.9.9.9"),
            ("run/own", "nameserver 127.0.0.53\nnameserver\t10.0.0.1"),
            (
                UPSTREAM_FILES[0],
                "#nameserver 10.9.9.8\nnameserver 10.0.0.2 # was 10.9.9.7",
            ),
            (
                "run/systemd/resolve/netif/7",
                "DEFAULT_ROUTE=no\nSERVERS=10.0.0.3:853#dns.example [fd00::4]:53 fd00::5%7",
            ),
        ] {
            fs::write(path(file), text).expect("written");
        }
        symlink("../run/own", path("host/etc/resolv.conf")).expect("linked");
        let found = Vec::from_iter(read(root.path()).iter().map(IpAddr::to_string));
        assert_eq!(
            found.join(" "),
            "10.0.0.1 10.0.0.2 10.0.0.3 fd00::4 fd00::5"
        );
    }
}
