//! `berth-operator prepare-node`: makes the mounts that systemd would have made, in the node's own mount namespace.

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

/// The volumes through which the agent sees new pods' namespaces.
const PROPAGATED: [&str; 2] = ["/run", "/var/run/netns"];
const BPF: &str = "/sys/fs/bpf";
const PINS: &str = "/sys/fs/bpf/berth";
/// A link that names the network namespace whose pins these are. A bpffs has no plain files.
const OWNER: &str = "/sys/fs/bpf/berth/owner";

/// The process must have only one thread. No failure stops the pod, because most nodes need none of this.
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

/// A container's parent is the runtime's shim, which sees the mounts that volumes come from. Process 1 may see others.
fn enter_node() -> io::Result<()> {
    let namespace = File::open(format!("/proc/{}/ns/mnt", parent_id()))?;
    Ok(move_into_link_name_space(
        namespace.as_fd(),
        Some(LinkNameSpaceType::Mount),
    )?)
}

/// Only the mount that holds the path. One that is shared already stays as it is.
fn share(path: &str) -> io::Result<()> {
    for folder in fs::canonicalize(path)?.ancestors() {
        match mount_change(folder, MountPropagationFlags::SHARED) {
            // It is no mount point.
            Err(Errno::INVAL) => {}
            changed => return Ok(changed?),
        }
    }
    Err(Errno::INVAL.into())
}

/// Nodes that are containers may have been given one bpffs. The first keeps it, and each other one covers it with its own.
/// That holds with V1 too, whose agent removes the pins that it finds.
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
        // The new mount must not reach the other nodes.
        mount_change(BPF, MountPropagationFlags::PRIVATE)?;
        mount_bpf(BPF)?;
        mount_change(BPF, MountPropagationFlags::SHARED)?;
    }
    Ok(())
}
