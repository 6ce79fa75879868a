//! Attaches the programs to the cgroup. Pins hold all but one, so removing the folder detaches them.

use std::fs::{self, File};
use std::path::Path;

use aya::programs::links::FdLink;
use aya::programs::{CgroupAttachMode, CgroupSockAddr, Program, ProgramError};
use rustix::time::{ClockId, clock_gettime};
use tracing::info;

use super::backends::Backends;
use super::layout::{EXPIRY, Expiry};
use crate::kernel::bpf::{Object, cause};
use crate::model::error::{During, Error};

/// CGROUP2_SUPER_MAGIC
const CGROUP_FILE_SYSTEM: u32 = 0x6367_7270;
/// First those that translate back, so that no caller ever sees a backend's address.
const HOOKS: [&str; 10] = [
    "established",
    "sock_release",
    "getpeername4",
    "getpeername6",
    "recvmsg4",
    "recvmsg6",
    "sendmsg4",
    "sendmsg6",
    "connect4",
    "connect6",
];
/// Beside kube-proxy only the sockets that it has seen are translated. It has no pin, so the kernel detaches it when the agent dies.
const UNPINNED_HOOK: &str = "sock_create";
const LRU_MAPS: [&str; 4] = ["affinities", "udp_flows", "udp_replies", "udp_connections"];

/// LRU maps take all their memory at once, and beside kube-proxy only pods that cannot reach it use them. Each processor holds back
/// up to 128 free entries.
fn lru_entries(has_kube_proxy: bool) -> u32 {
    let processors = aya::util::nr_cpus().unwrap_or(256) as u32;
    let usable = if has_kube_proxy { 4_096 } else { 32_768 };
    usable + 128 * processors
}

/// Each program is attached before its predecessor goes, and uses the same maps. Returns the link that has no pin.
pub fn attach(folder: &Path, cgroup: &Path, has_kube_proxy: bool) -> Result<FdLink, Error> {
    let cgroup = open_cgroup(cgroup)?;
    let mut object = load(folder, has_kube_proxy)?;
    Backends::take_over(folder)?;
    // What an earlier run has left is not current.
    let expired = Expiry {
        at_seconds: 0,
        has_kube_proxy: has_kube_proxy.into(),
    };
    EXPIRY.write(folder, expired)?;
    let mut attach = |name| {
        link(object.program(name)?, &cgroup).map_err(|error| {
            Error::Config(format!(
                "the cgroup does not take the eBPF program {name} ({}); `bpftool cgroup tree` shows whether another program holds \
                 that hook exclusively",
                cause(error)
            ))
        })
    };
    for name in HOOKS {
        let pin = folder.join(name);
        let next = folder.join("next_link");
        // A crash may have left it.
        drop(fs::remove_file(&next));
        let pinned = attach(name)?.pin(&next).map_err(cause);
        let renamed = pinned.and_then(|_| fs::rename(&next, &pin));
        renamed.during(format_args!("pin {}", pin.display()))?;
    }
    // Older releases pinned it.
    drop(fs::remove_file(folder.join(UNPINNED_HOOK)));
    attach(UNPINNED_HOOK)
}

/// Asks the verifier and not the kernel's version, because vendors backport helpers.
fn load(folder: &Path, has_kube_proxy: bool) -> Result<Object, Error> {
    let now = clock_gettime(ClockId::Boottime);
    let load_id = (now.tv_sec * 1_000 + now.tv_nsec / 1_000_000) as u32;
    let bytes = aya::include_bytes_aligned!("../../../bpf/services.o");
    let sizes = LRU_MAPS.map(|name| (name, lru_entries(has_kube_proxy)));
    let mut reason = String::new();
    for has_set_retval in [1, 0] {
        let constants = [("load_id", load_id), ("has_set_retval", has_set_retval)];
        let mut object = Object::load(bytes, folder, &constants, &sizes)?;
        let mut names = HOOKS.into_iter().chain([UNPINNED_HOOK]);
        let verified = names.try_for_each(|name| {
            let loaded = verify(object.program(name)?).map_err(cause);
            loaded.during(format_args!("load the eBPF program {name}"))
        });
        match verified {
            Ok(()) => return Ok(object),
            Err(error) => reason = error.to_string(),
        }
    }
    info!(reason, "the kernel refused the programs for Services");
    Err(Error::Config(
        "the kernel refuses the eBPF programs for sockets; use Linux 5.10 or later with CONFIG_CGROUP_BPF".into(),
    ))
}

fn verify(program: &mut Program) -> Result<(), ProgramError> {
    match program {
        Program::CgroupSock(program) => program.load(),
        Program::SockOps(program) => program.load(),
        other => <&mut CgroupSockAddr>::try_from(other)?.load(),
    }
}

fn open_cgroup(path: &Path) -> Result<File, Error> {
    let is_cgroup = |file: &File| {
        rustix::fs::fstatfs(file).is_ok_and(|system| system.f_type as u32 == CGROUP_FILE_SYSTEM)
    };
    File::open(path).ok().filter(is_cgroup).ok_or_else(|| {
        Error::Config(format!(
            "{} is not a cgroup v2 directory; set the agent's --cgroup to the mount point that `findmnt -t cgroup2` shows on the node",
            path.display()
        ))
    })
}

fn link(program: &mut Program, cgroup: &File) -> Result<FdLink, ProgramError> {
    // A link takes no flag, and always runs beside other tools' programs.
    let link = if let Program::CgroupSock(program) = program {
        let id = program.attach(cgroup, CgroupAttachMode::Single)?;
        FdLink::try_from(program.take_link(id)?)
    } else if let Program::SockOps(program) = program {
        let id = program.attach(cgroup, CgroupAttachMode::Single)?;
        FdLink::try_from(program.take_link(id)?)
    } else {
        let program: &mut CgroupSockAddr = program.try_into()?;
        let id = program.attach(cgroup, CgroupAttachMode::Single)?;
        FdLink::try_from(program.take_link(id)?)
    };
    link.map_err(|error| std::io::Error::other(error).into())
}
