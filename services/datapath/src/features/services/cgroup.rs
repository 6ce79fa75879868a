//! Chooses the cgroup to which the Service programs are attached. This needs care when nodes are
//! containers, because they share a kernel and may see each other's cgroups.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::Error;

/// The inode number of the machine's initial PID namespace (`PROC_PID_INIT_INO` in the kernel).
const MACHINE_PID_NAMESPACE: u64 = 0xefff_fffc;
/// The PID that `cgroup.procs` shows for a process outside the reader's PID namespace.
const FOREIGN_PID: &str = "0";

/// Specifies the cgroup to which the eBPF programs are attached.
#[derive(Clone, Copy, Debug)]
pub enum Cgroup<'a> {
    /// The cgroup at exactly this path.
    At(&'a Path),
    /// The part of this cgroup tree that belongs to the node. The agent must run as a pod in the
    /// node's PID namespace.
    Within(&'a Path),
}

impl Cgroup<'_> {
    pub(super) fn resolve(self) -> Result<PathBuf, Error> {
        match self {
            Self::Within(tree) if !is_whole_machine() => find(tree, std::process::id()).ok_or_else(|| {
                Error::Config(
                    "the node shares its kernel, and its pods have no cgroup v2 of their own; run it on a host with cgroup v2 and \
                     private cgroup namespaces, or set the Helm value network.cgroup".into(),
                )
            }),
            Self::At(folder) | Self::Within(folder) => Ok(folder.to_owned()),
        }
    }
}

fn is_whole_machine() -> bool {
    let inode = |path| fs::metadata(path).ok().map(|found| found.ino());
    inode("/proc/self/ns/pid") == Some(MACHINE_PID_NAMESPACE)
        && inode("/proc/thread-self/ns/net") == inode("/proc/1/ns/net")
}

/// Finds the kubelet's root cgroup by searching `tree` for the process `pid`. Reading
/// `/proc/self/cgroup` would not work, because its path is relative to a cgroup namespace that may
/// differ from the mount's.
fn find(tree: &Path, pid: u32) -> Option<PathBuf> {
    let pid = pid.to_string();
    let own = search(tree, &|pids| pids.lines().any(|line| line == pid))?;
    let mut above = own.ancestors().take_while(|ancestor| *ancestor != tree);
    let pods = above.find(|ancestor| is_kubepods(ancestor))?;
    let node = pods.parent()?;
    // Only the machine's root cgroup has no `cgroup.events` file.
    let is_machine = !node.join("cgroup.events").exists();
    let is_foreign = |pids: &str| !pids.is_empty() && pids.lines().all(|line| line == FOREIGN_PID);
    (!is_machine && search(pods, &is_foreign).is_none()).then(|| node.to_owned())
}

/// Returns true if `cgroup` is the kubelet's `kubepods` cgroup. With systemd only the suffix is
/// compared, because a slice's name starts with the names of its parents.
fn is_kubepods(cgroup: &Path) -> bool {
    let name = cgroup.file_name().unwrap_or_default().to_string_lossy();
    name == "kubepods" || name.ends_with("kubepods.slice")
}

/// Returns the first cgroup at or below `cgroup` whose `cgroup.procs` content satisfies `fits`.
fn search(cgroup: &Path, fits: &dyn Fn(&str) -> bool) -> Option<PathBuf> {
    if fs::read_to_string(cgroup.join("cgroup.procs")).is_ok_and(|pids| fits(&pids)) {
        return Some(cgroup.to_owned());
    }
    let entries = fs::read_dir(cgroup).ok()?.flatten();
    let mut children = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    children.find_map(|child| search(&child.path(), fits))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: the cgroup that is found is never the machine's root, and holds no other node's pod.
    #[test]
    fn a_node_takes_only_its_own_cgroup() {
        let kind = "n1/kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-burstable.slice/a";
        // What is mounted, the agent's cgroup, that of another node's pod, and the result.
        for (mount, own, foreign, expected) in [
            ("", "n1/kubepods/a", "n2/kubepods/b", Some("n1")),
            ("n1", "n1/kubepods/a", "n2/kubepods/b", Some("n1")),
            ("n1", kind, "n2", Some("n1/kubelet.slice")),
            (
                "",
                "kubepods/n1/kubepods/a",
                "kubepods/b",
                Some("kubepods/n1"),
            ),
            ("", "kubepods/a", "n2", None),
            ("", "kubelet/kubepods/a", "kubelet/kubepods/b", None),
            ("", "docker.service", "n2", None),
        ] {
            let root = tempfile::tempdir().expect("a folder");
            let root = root.path();
            for (cgroup, pids) in [(own, "0\n7\n"), (foreign, "0\n")] {
                let cgroup = root.join(cgroup);
                fs::create_dir_all(&cgroup).expect("made");
                fs::write(cgroup.join("cgroup.procs"), pids).expect("written");
                for one in cgroup.ancestors().take_while(|one| *one != root) {
                    fs::write(one.join("cgroup.events"), "").expect("written");
                }
            }
            let expected = expected.map(|node| root.join(node));
            assert_eq!(find(&root.join(mount), 7), expected, "{own}");
        }
    }
}
