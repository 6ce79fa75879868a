//! Finds the machine's network namespaces, and reads their addresses. Everything here blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::{fs, io};

use berth_datapath::{Fence, Namespace, Wiring};

use super::sandbox::{Sandbox, Standing, standing};

/// Where runtimes keep the network namespaces of their sandboxes.
const FOLDERS: [&str; 2] = ["/run/netns", "/run/docker/netns"];

#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// Other machines have the same inode numbers, so the links' MACs are part of it.
    pub id: u64,
    pub standing: Standing,
    pub wiring: Wiring,
    /// Of the interfaces that were asked about, those with a fence.
    pub fenced: Vec<String>,
}

/// Whether the agent sees a folder in which runtimes mount their namespaces.
pub fn has_runtime() -> bool {
    FOLDERS.iter().any(|folder| fs::read_dir(folder).is_ok())
}

/// The runtimes' sandboxes. An error stands for one that is hidden: where mounts do not reach the agent, their places are plain files.
pub fn of_runtimes() -> impl Iterator<Item = io::Result<Sandbox>> {
    let entries = FOLDERS.iter().flat_map(fs::read_dir).flatten().flatten();
    entries.filter_map(|entry| {
        let path = entry.path();
        Some(Sandbox::at(&path.to_string_lossy())).filter(|found| found.is_ok() || path.exists())
    })
}

/// Those that are mounted anywhere, and those that processes live in.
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
        // Processes end while they are looked at: those are in none.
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

/// None = it is no longer at its path.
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
            standing: standing()?,
            wiring,
            fenced: fenced.cloned().collect(),
        })
    };
    let contents = Namespace::at(&sandbox.path).and_then(|namespace| namespace.run(inside)?);
    sandbox.is_at_its_path().then_some(contents).transpose()
}

/// The runtimes' sandboxes, by the indexes of the node's links that lead into them.
pub fn by_node_link() -> io::Result<BTreeMap<u32, Sandbox>> {
    let (node, mut found) = (Namespace::current()?, BTreeMap::new());
    for sandbox in of_runtimes().flatten() {
        if let Ok(Some(contents)) = read(&sandbox, &node, &[]) {
            let links = contents.wiring.node_links.into_iter();
            found.extend(links.map(|link| (link, sandbox.clone())));
        }
    }
    Ok(found)
}

/// The addresses in all namespaces, read now. An error unless the agent is sure to see them all: their absence frees addresses.
pub fn all_addresses() -> io::Result<BTreeSet<IpAddr>> {
    if !has_runtime() {
        return Err(io::Error::other(format!(
            "neither {} nor {} is a readable directory",
            FOLDERS[0], FOLDERS[1]
        )));
    }
    of_runtimes().try_for_each(|found| found.map(drop))?;
    let (node, mut addresses) = (Namespace::current()?, BTreeSet::new());
    for sandbox in all()? {
        let standing = read(&sandbox, &node, &[])?.unwrap_or_default().standing;
        addresses.extend(standing.into_iter().map(|(_, address)| address));
    }
    Ok(addresses)
}

/// Where a line of mountinfo (proc(5)) has a network namespace: "… 0:4 net:[4026532412] /run/netns/a rw … - nsfs nsfs rw".
fn mounted_namespace(line: &str) -> Option<PathBuf> {
    let mut fields = line.split(' ').skip(3);
    let (root, path) = (fields.next()?, fields.next()?);
    // A space in a path is written so.
    root.starts_with("net:[")
        .then(|| PathBuf::from(path.replace("\\040", " ")))
}
