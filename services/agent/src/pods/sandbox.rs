//! Helpers for a pod's network namespace: entering it, listing its addresses, and checking whether
//! it still exists.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use berth_datapath::Namespace;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::sys::socket::SockaddrStorage;

/// The magic number of nsfs, the file system of namespace files (linux/magic.h).
const NSFS_MAGIC: rustix::fs::FsWord = 0x6e73_6673;

/// The addresses configured in a network namespace, each paired with its interface's name.
pub type InterfaceAddresses = BTreeSet<(String, IpAddr)>;

/// Identifies a pod's network namespace by its path and its inode, because paths are reused. This
/// message is stored on disk.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Sandbox {
    /// The namespace's path, from `CNI_NETNS`.
    #[prost(string, tag = "1")]
    pub path: String,
    /// The namespace's inode number.
    #[prost(uint64, tag = "2")]
    pub inode: u64,
}

/// Runs `work` on a separate thread inside the network namespace at `path`, and waits for the
/// result.
pub fn inside<T: Send>(path: &str, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    Namespace::at(path)?.run(work)
}

/// Returns the addresses configured in the calling thread's network namespace.
pub fn interface_addresses() -> io::Result<InterfaceAddresses> {
    let to_pair = |found: InterfaceAddress| Some((found.interface_name, ip(found.address?)?));
    Ok(getifaddrs()?.filter_map(to_pair).collect())
}

pub fn ip(storage: SockaddrStorage) -> Option<IpAddr> {
    let ipv4 = storage.as_sockaddr_in().map(|socket| socket.ip().into());
    ipv4.or_else(|| storage.as_sockaddr_in6().map(|socket| socket.ip().into()))
}

impl Sandbox {
    /// Identifies the network namespace at this path.
    ///
    /// Fails if the path is not a namespace. For example, it is a plain file if the agent cannot
    /// see the runtime's mounts. If we accepted such a file, we would later mistake its removal for
    /// the end of the sandbox.
    pub fn at(path: &str) -> io::Result<Self> {
        if rustix::fs::statfs(path)?.f_type != NSFS_MAGIC {
            return Err(io::Error::other(format!(
                "{path} is not a network namespace"
            )));
        }
        let inode = fs::metadata(path)?.ino();
        let path = path.to_owned();
        Ok(Self { path, inode })
    }

    pub fn is_at_its_path(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|found| found.ino() == self.inode)
    }

    /// Returns true if the namespace is gone: it is not at its path, and no process uses it. A
    /// missing path alone does not prove that the pod has ended.
    ///
    /// The kernel reuses inode numbers. So if a process uses a namespace with the same number, we
    /// also check that it has one of the pod's addresses.
    pub fn is_gone(&self, addresses: &[IpAddr]) -> io::Result<bool> {
        if self.is_at_its_path() {
            return Ok(false);
        }
        match path_through_process(self.inode)? {
            Some(path) => Ok(!has_any_address(&path, addresses)?),
            None => Ok(true),
        }
    }

    /// Returns true if none of these addresses is configured in the namespace any more.
    pub fn has_lost(&self, addresses: &[IpAddr]) -> io::Result<bool> {
        if self.is_at_its_path() {
            Ok(!has_any_address(&self.path, addresses)?)
        } else {
            self.is_gone(addresses)
        }
    }
}

/// Returns true if the namespace at `path` has any of these addresses. With an empty list, nothing
/// can be ruled out, so it also returns true.
fn has_any_address(path: &str, addresses: &[IpAddr]) -> io::Result<bool> {
    let found = inside(path, interface_addresses)??;
    let is_there = |address: &IpAddr| found.iter().any(|(_, found)| found == address);
    Ok(addresses.is_empty() || addresses.iter().any(is_there))
}

/// Returns a /proc path to the network namespace with this inode number, or `None` if no process
/// uses that namespace.
fn path_through_process(inode: u64) -> io::Result<Option<String>> {
    let name = format!("net:[{inode}]");
    for process in fs::read_dir("/proc")? {
        // Skip a process that has exited since it was listed.
        let Ok(process) = process else { continue };
        let path = process.path().join("ns/net");
        if fs::read_link(&path).is_ok_and(|link| link == Path::new(&name)) {
            return Ok(Some(path.to_string_lossy().into_owned()));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::{Sandbox, interface_addresses};

    /// Promise: a namespace that lost its path is not gone while a process lives in it with the pod's address, and one that nobody is in
    /// is, also when another pod has got its number. A path that now leads to another namespace is not it.
    #[test]
    fn a_lost_path_is_not_a_lost_pod() {
        let own = Sandbox::at("/proc/self/ns/net").expect("a kernel with namespaces");
        let path = "/run/netns/nobody".to_owned();
        let moved = Sandbox {
            path,
            ..own.clone()
        };
        let other = Sandbox {
            inode: 1, // none has this number
            ..own.clone()
        };
        let ours = [IpAddr::from(Ipv4Addr::LOCALHOST)];
        let anothers = [IpAddr::from([192, 0, 2, 1])];
        for (sandbox, addresses, is_gone) in [
            (&own, ours, false),
            (&own, anothers, false),
            (&moved, ours, false),
            (&moved, anothers, true),
            (&other, ours, true),
        ] {
            let seen = sandbox.is_gone(&addresses).expect("a look");
            assert_eq!(seen, is_gone, "{sandbox:?} {addresses:?}");
        }
    }

    /// Promise: what is no namespace is never taken for a sandbox.
    #[test]
    fn a_file_is_no_sandbox() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let said = Sandbox::at(&file.path().to_string_lossy()).expect_err("a file");
        assert!(
            said.to_string().contains("not a network namespace"),
            "{said}"
        );
    }

    /// Promise: the addresses of a namespace are seen, with their interfaces.
    #[test]
    fn the_loopback_is_seen() {
        let loopback = ("lo".to_owned(), IpAddr::from(Ipv4Addr::LOCALHOST));
        assert!(interface_addresses().expect("a look").contains(&loopback));
    }
}
