//! Finds the machine's network namespaces, and reads their addresses. All functions here block the
//! thread.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::{fs, io};

use berth_datapath::{Fence, Namespace, Wiring};

use super::sandbox::{InterfaceAddresses, Sandbox, interface_addresses};

/// The folders in which container runtimes mount their sandboxes' network namespaces.
const FOLDERS: [&str; 2] = ["/run/netns", "/run/docker/netns"];

#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// Identifies the namespace across machines. It is a hash of the inode number and the
    /// interfaces' MACs, because other machines use the same inode numbers.
    pub id: u64,
    pub standing: InterfaceAddresses,
    pub wiring: Wiring,
    /// The interfaces whose traffic is filtered by Berth's fencing rules. Only the interfaces that
    /// the caller listed are checked.
    pub fenced: Vec<String>,
}

/// Returns true if the agent can read one of the folders in which runtimes mount network
/// namespaces.
pub fn has_runtime() -> bool {
    FOLDERS.iter().any(|folder| fs::read_dir(folder).is_ok())
}

/// Lists the network namespaces that runtimes have mounted. Yields an error for each entry that is
/// only a plain file, which happens if the host's mounts are not propagated to the agent.
pub fn of_runtimes() -> impl Iterator<Item = io::Result<Sandbox>> {
    let entries = FOLDERS.iter().flat_map(fs::read_dir).flatten().flatten();
    entries.filter_map(|entry| {
        let path = entry.path();
        Some(Sandbox::at(&path.to_string_lossy())).filter(|found| found.is_ok() || path.exists())
    })
}

/// Lists every network namespace that is mounted anywhere or used by a process.
pub fn all() -> io::Result<Vec<Sandbox>> {
    let processes = fs::read_dir("/proc")?
        .flatten()
        .map(|process| process.path().join("ns/net"));
    let mounts = fs::read_to_string("/proc/thread-self/mountinfo")?;
    let mut paths = BTreeMap::new();
    for path in mounts
        .lines()
        .filter_map(mounted_namespace)
        .chain(processes)
    {
        // Skip a process that has exited since it was listed.
        if let Ok(found) = fs::metadata(&path) {
            paths.entry(found.ino()).or_insert(path);
        }
    }
    let sandbox = |(inode, path): (u64, PathBuf)| Sandbox {
        path: path.to_string_lossy().into_owned(),
        inode,
    };
    Ok(paths.into_iter().map(sandbox).collect())
}

/// Reads the addresses and interfaces of a sandbox's namespace. Returns `None` if the namespace is
/// no longer at its path.
pub fn read(
    sandbox: &Sandbox,
    node: &Namespace,
    may_be_fenced: &[&String],
) -> io::Result<Option<Contents>> {
    let inside = || {
        let wiring = Wiring::read(node).map_err(io::Error::other)?;
        let mut id = DefaultHasher::new();
        (sandbox.inode, &wiring.macs).hash(&mut id);
        let fenced = may_be_fenced
            .iter()
            .copied()
            .filter(|interface| Fence::exists(interface).unwrap_or(false));
        Ok(Contents {
            id: id.finish(),
            standing: interface_addresses()?,
            wiring,
            fenced: fenced.cloned().collect(),
        })
    };
    let contents = Namespace::at(&sandbox.path).and_then(|namespace| namespace.run(inside)?);
    sandbox.is_at_its_path().then_some(contents).transpose()
}

/// Maps the index of each host interface that leads into a sandbox to that sandbox.
pub fn by_node_link() -> io::Result<BTreeMap<u32, Sandbox>> {
    let node = Namespace::current()?;
    let mut found = BTreeMap::new();
    for sandbox in of_runtimes().flatten() {
        if let Ok(Some(contents)) = read(&sandbox, &node, &[]) {
            let links = contents.wiring.node_links.into_iter();
            found.extend(links.map(|link| (link, sandbox.clone())));
        }
    }
    Ok(found)
}

/// Returns the addresses in all network namespaces on the machine. Fails if the agent cannot be
/// sure that it sees every namespace. An incomplete result would be dangerous, because an address
/// that is missing from it may be freed.
pub fn all_addresses() -> io::Result<BTreeSet<IpAddr>> {
    if !has_runtime() {
        return Err(io::Error::other(format!(
            "neither {} nor {} is a readable directory",
            FOLDERS[0], FOLDERS[1]
        )));
    }
    of_runtimes().try_for_each(|found| found.map(drop))?;
    let node = Namespace::current()?;
    let mut addresses = BTreeSet::new();
    for sandbox in all()? {
        let standing = read(&sandbox, &node, &[])?.unwrap_or_default().standing;
        addresses.extend(standing.into_iter().map(|(_, address)| address));
    }
    Ok(addresses)
}

/// Returns the mount point if this line of mountinfo (see proc(5)) is for a network namespace, as
/// in "… 0:4 net:[4026532412] /run/netns/a rw … - nsfs nsfs rw".
fn mounted_namespace(line: &str) -> Option<PathBuf> {
    let mut fields = line.split(' ').skip(3);
    let root = fields.next()?;
    let path = fields.next()?;
    // mountinfo escapes a space in a path as its octal code.
    root.starts_with("net:[")
        .then(|| PathBuf::from(path.replace("\\040", " ")))
}
