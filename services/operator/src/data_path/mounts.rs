//! `berth-operator run-agent` and `mount-bpf`: give the agent's container what no volume can, and then become the agent.

use std::ffi::OsString;
use std::os::unix::process::{CommandExt, parent_id};
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use rustix::mount::{MountFlags, mount, mount_bind};
use tracing::warn;

use super::DataPath;
use crate::Error;

const HOST_MACHINE_ID: &str = "/host/etc/machine-id";
/// The host's /sys/fs/bpf. The chart of 0.4.0 mounts its parent with bidirectional propagation, so a mount here is the host's.
const HOST_BPF: &str = "/host/sys/fs/bpf";
/// Where hosts have cgroup v2: alone, or beside version 1.
const HOST_CGROUPS: [&str; 2] = ["/host/sys/fs/cgroup", "/host/sys/fs/cgroup/unified"];
/// Only in this container.
const CGROUP_ROOT: &str = "/host/cgroup";

/// linux/magic.h
const BPF_FS_MAGIC: u32 = 0xcafe_4a11;
const CGROUP2_SUPER_MAGIC: u32 = 0x6367_7270;

/// Becomes the agent; returns only if that fails. A failed mount does not stop it: the agent falls back, and reports that.
pub fn run_agent(data_path: &DataPath) -> Error {
    if let Err(error) = copy_machine_id() {
        warn!(%error, "cannot pass the node's /etc/machine-id on to the agent; check that the container's /etc is writable");
    }
    if data_path.uses_v2() {
        mount_cgroup_or_warn();
    }
    run(Command::new("berth-agent").env("BERTH_AGENT_DATA_PATH", data_path.name()))
}

/// The same for the chart of 0.4.0, which has no `prepare-node`.
pub fn mount_and_run(program: &OsString, arguments: &[OsString]) -> Error {
    if !is_bpf(HOST_BPF)
        && let Err(error) = mount_bpf(HOST_BPF)
    {
        warn!(%error, "cannot mount a bpffs; run `mount -t bpf bpf /sys/fs/bpf` on the node, and delete this pod");
    }
    mount_cgroup_or_warn();
    run(Command::new(program).args(arguments))
}

fn run(command: &mut Command) -> Error {
    Error::Program {
        program: command.get_program().into(),
        source: command.exec(),
    }
}

/// A node without one leaves the file empty: an id that came with the image would be the same on all nodes.
fn copy_machine_id() -> io::Result<()> {
    let path = match fs::read_link(HOST_MACHINE_ID) {
        // It may lead out of the volume, as to /var/lib/dbus.
        Ok(target) => format!(
            "/proc/{}/root{}",
            parent_id(),
            Path::new("/etc").join(target).display()
        ),
        Err(_) => HOST_MACHINE_ID.to_owned(),
    };
    fs::write("/etc/machine-id", fs::read(path).unwrap_or_default())
}

pub(super) fn is_bpf(path: &str) -> bool {
    is_file_system(path, BPF_FS_MAGIC)
}

/// Each mount of a bpffs is a new, empty one, and hides the pins of the one below it.
pub(super) fn mount_bpf(path: &str) -> io::Result<()> {
    Ok(mount("bpf", path, "bpf", flags(), c"mode=700")?)
}

fn mount_cgroup_or_warn() {
    if let Err(error) = mount_cgroup() {
        warn!(%error, "cannot mount cgroup v2; mount it on the node at /sys/fs/cgroup/unified, and delete this pod");
    }
}

/// The host's own mount comes first, because a new one resets options of the whole tree, such as `nsdelegate`.
fn mount_cgroup() -> io::Result<()> {
    fs::create_dir_all(CGROUP_ROOT)?;
    let mut hosts = HOST_CGROUPS.into_iter();
    Ok(
        match hosts.find(|path| is_file_system(path, CGROUP2_SUPER_MAGIC)) {
            Some(path) => mount_bind(path, CGROUP_ROOT),
            None => mount("cgroup2", CGROUP_ROOT, "cgroup2", flags(), None),
        }?,
    )
}

fn flags() -> MountFlags {
    MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC
}

fn is_file_system(path: &str, magic: u32) -> bool {
    rustix::fs::statfs(Path::new(path)).is_ok_and(|found| found.f_type as u32 == magic)
}
