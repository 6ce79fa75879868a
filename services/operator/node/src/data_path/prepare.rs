//! Implements `berth-operator prepare-node`. It enters the node's mount namespace, and sets up the
//! mounts that systemd provides on most nodes.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::symlink;
use std::os::unix::process::parent_id;

use berth_conventions::output::note;
use rustix::io::Errno;
use rustix::mount::{MountPropagationFlags, mount_change};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::DataPath;
use super::mounts::{is_bpf, mount_bpf};

/// The host paths through which the agent sees the network namespaces of new pods. Mounts below
/// them must propagate to the agent's container.
const PROPAGATED: [&str; 2] = ["/run", "/var/run/netns"];
const BPF: &str = "/sys/fs/bpf";
const PINS: &str = "/sys/fs/bpf/berth";
/// A symlink that records which node owns the pinned eBPF objects, for nodes that run as containers
/// and share a bpffs. Its target is the id of that node's network namespace. It is a symlink
/// because a bpffs cannot hold regular files.
const OWNER: &str = "/sys/fs/bpf/berth/owner";

/// Makes the node's mounts shared, and prepares the bpffs. The process must be single-threaded to
/// enter the mount namespace. Failures are only printed, because most nodes work without these
/// steps.
pub fn prepare_node(data_path: &DataPath) {
    if let Err(error) = enter_node() {
        return note(&format!(
            "cannot enter the node's mount namespace: {error}; if the agent does not start, run `mount --make-rshared /` on the node"
        ));
    }
    for path in PROPAGATED {
        if let Err(error) = share(path) {
            note(&format!(
                "cannot make {path} a shared mount: {error}; if the agent does not start, run `mount --make-rshared /` on the node"
            ));
        }
    }
    if let Err(error) = prepare_pins(data_path.uses_v2()) {
        note(&format!(
            "cannot prepare {PINS}: {error}; for DataPath V2, run `mount -t bpf bpf {BPF}` on the node, and delete this pod"
        ));
    }
}

/// Enters the node's mount namespace, by way of the parent process. The parent is the container
/// runtime's shim, so its namespace is the one from which volumes are mounted. Process 1 is not
/// used, because it may be in a different namespace.
fn enter_node() -> io::Result<()> {
    let namespace = File::open(format!("/proc/{}/ns/mnt", parent_id()))?;
    Ok(move_into_link_name_space(
        namespace.as_fd(),
        Some(LinkNameSpaceType::Mount),
    )?)
}

/// Sets shared propagation on the mount that contains `path`, and on no other mount. A mount that
/// is already shared is unaffected.
fn share(path: &str) -> io::Result<()> {
    for folder in fs::canonicalize(path)?.ancestors() {
        match mount_change(folder, MountPropagationFlags::SHARED) {
            // This folder is not a mount point, so try its parent.
            Err(Errno::INVAL) => {}
            changed => return Ok(changed?),
        }
    }
    Err(Errno::INVAL.into())
}

/// Ensures that this node has its own bpffs for pinned eBPF objects.
///
/// Nodes that run as containers may share one bpffs. The first node keeps it, and each other node
/// mounts a new one on top. This is needed even if `uses_v2` is false. An agent with data path V1
/// removes any pinned objects that it finds, which could be another node's.
fn prepare_pins(uses_v2: bool) -> io::Result<()> {
    let node = fs::read_link("/proc/self/ns/net")?;
    if uses_v2 {
        if !is_bpf(BPF) {
            mount_bpf(BPF)?;
        }
        fs::create_dir_all(PINS)?;
        if let Err(error) = symlink(&node, OWNER)
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(error);
        }
    }
    if fs::read_link(OWNER).is_ok_and(|owner| owner != node) {
        // Make the old mount private first, so that the new mount does not propagate to the other
        // nodes.
        mount_change(BPF, MountPropagationFlags::PRIVATE)?;
        mount_bpf(BPF)?;
        mount_change(BPF, MountPropagationFlags::SHARED)?;
    }
    Ok(())
}
