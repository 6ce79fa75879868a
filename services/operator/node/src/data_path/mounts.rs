//! Implements `berth-operator run-agent`, which runs in the agent's container. It sets up files and
//! mounts that a Kubernetes volume cannot provide, and then execs the agent.

use std::os::unix::process::{CommandExt, parent_id};
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use rustix::mount::{MountFlags, mount, mount_bind};
use tracing::warn;

use super::DataPath;

const HOST_MACHINE_ID: &str = "/host/etc/machine-id";
/// The paths at which a host may have mounted cgroup v2. A host with only cgroup v2 uses the first
/// path, and a host that also has cgroup v1 uses the second.
const HOST_CGROUPS: [&str; 2] = ["/host/sys/fs/cgroup", "/host/sys/fs/cgroup/unified"];
/// The path at which cgroup v2 is mounted for the agent. The mount exists only in this container.
const CGROUP_ROOT: &str = "/host/cgroup";

/// The magic numbers that identify these file systems, from linux/magic.h.
const BPF_FS_MAGIC: u32 = 0xcafe_4a11;
const CGROUP2_SUPER_MAGIC: u32 = 0x6367_7270;

/// The agent could not be started in place of this process.
#[derive(Debug, thiserror::Error)]
#[error("cannot run berth-agent (check that it is on the PATH)")]
pub struct ExecError(#[source] io::Error);

/// Prepares the container and execs the agent. Returns only if the exec fails. A failed mount is
/// just logged, because the agent then falls back to kernel routing and reports the problem.
pub fn run_agent(data_path: &DataPath) -> ExecError {
    if let Err(error) = copy_machine_id() {
        warn!(%error, "cannot pass the node's /etc/machine-id on to the agent; check that the container's /etc is writable");
    }
    if data_path.uses_v2()
        && let Err(error) = mount_cgroup()
    {
        warn!(%error, "cannot mount cgroup v2; mount it on the node at /sys/fs/cgroup/unified, and delete this pod");
    }
    let mut agent = Command::new("berth-agent");
    ExecError(agent.env("BERTH_AGENT_DATA_PATH", data_path.name()).exec())
}

/// Copies the node's machine id into the container. If the node has none, the container's file is
/// emptied. Any id that came with the image must not be used, because it would be the same on all
/// nodes.
fn copy_machine_id() -> io::Result<()> {
    let path = match fs::read_link(HOST_MACHINE_ID) {
        // The file is a symlink whose target may be outside the mounted volume, for example in
        // /var/lib/dbus. So read the target through the root of the parent process, which runs on
        // the node.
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

/// Mounts a bpffs at `path`. Each mount creates a new, empty file system, which hides the objects
/// pinned in any earlier mount there.
pub(super) fn mount_bpf(path: &str) -> io::Result<()> {
    Ok(mount("bpf", path, "bpf", flags(), c"mode=700")?)
}

/// Mounts cgroup v2 in the container. If the host has already mounted it, this creates a bind mount
/// of the host's mount. A new mount would reset options that apply to the whole hierarchy, such as
/// `nsdelegate`.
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
