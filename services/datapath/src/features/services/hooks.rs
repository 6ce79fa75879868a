//! Attaches the Service eBPF programs to a cgroup. All attachments except one are held by their
//! pins, so deleting the pin directory detaches them.

use std::fs::{self, File};
use std::path::Path;

use aya::programs::links::FdLink;
use aya::programs::{CgroupAttachMode, CgroupSockAddr, Program, ProgramError};
use rustix::time::{ClockId, clock_gettime};
use tracing::info;

use super::layout::{EXPIRY, Expiry};
use crate::kernel::bpf::{Object, to_io_error};
use crate::model::error::{During, Error};

/// The file system type of a cgroup v2 mount (`CGROUP2_SUPER_MAGIC` in the kernel).
const CGROUP_FILE_SYSTEM: u32 = 0x6367_7270;
/// The names of the pinned programs, in the order in which they are attached. The programs that
/// translate a backend's address back to the Service's come first, so that an application never
/// sees a backend's address.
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
/// The only program whose attachment is not pinned, so the kernel detaches it when the agent exits.
///
/// On a node with kube-proxy, a socket is translated only if this program ran when the socket was
/// created. So once the agent has exited, all new sockets fall back to kube-proxy.
const UNPINNED_HOOK: &str = "sock_create";
const LRU_MAPS: [&str; 4] = ["affinities", "udp_flows", "udp_replies", "udp_connections"];

/// Returns the capacity of each LRU map. An LRU map allocates all its memory up front, so the
/// capacity should not be larger than needed.
///
/// It is smaller on a node with kube-proxy, where only the pods that cannot reach kube-proxy use
/// these maps. The result includes 128 extra entries per CPU, which the kernel may keep in reserve.
fn lru_entries(has_proxy: bool) -> u32 {
    let processors = aya::util::nr_cpus().unwrap_or(256) as u32;
    let usable = if has_proxy { 4_096 } else { 32_768 };
    usable + 128 * processors
}

/// Loads the Service programs and attaches them to `cgroup`. Returns the one attachment that is not
/// pinned, which the caller must keep alive.
///
/// Translation is not interrupted. Each new program is attached before the old one is detached, and
/// both use the same maps.
pub fn attach(folder: &Path, cgroup: &Path, has_proxy: bool) -> Result<FdLink, Error> {
    let cgroup = open_cgroup(cgroup)?;
    let mut object = load(folder, has_proxy)?;
    // Start with an expired deadline, because the map entries from an earlier agent process may be
    // out of date.
    let expired = Expiry {
        at_seconds: 0,
        has_kube_proxy: has_proxy.into(),
    };
    EXPIRY.write(folder, expired)?;
    let mut attach = |name| {
        link(object.program(name)?, &cgroup).map_err(|error| {
            Error::Config(format!(
                "the cgroup does not take the eBPF program {name} ({}); `bpftool cgroup tree` shows whether another program holds \
                 that hook exclusively",
                to_io_error(error)
            ))
        })
    };
    for name in HOOKS {
        let pin = folder.join(name);
        let next = folder.join("next_link");
        // Remove a temporary pin that a crash may have left behind.
        drop(fs::remove_file(&next));
        let pinned = attach(name)?.pin(&next).map_err(to_io_error);
        let renamed = pinned.and_then(|_| fs::rename(&next, &pin));
        renamed.during(format_args!("pin {}", pin.display()))?;
    }
    attach(UNPINNED_HOOK)
}

/// Loads the Service programs. It first tries the variant that uses the eBPF helper
/// `bpf_set_retval`, and falls back to the variant without it. The kernel version would not show
/// whether the helper exists, because vendors backport helpers.
fn load(folder: &Path, has_proxy: bool) -> Result<Object, Error> {
    let now = clock_gettime(ClockId::Boottime);
    let load_id = (now.tv_sec * 1_000 + now.tv_nsec / 1_000_000) as u32;
    let bytes = aya::include_bytes_aligned!("../../../bpf/services.o");
    let sizes = LRU_MAPS.map(|name| (name, lru_entries(has_proxy)));
    let mut reason = String::new();
    for has_set_retval in [1, 0] {
        let constants = [("load_id", load_id), ("has_set_retval", has_set_retval)];
        let mut object = Object::load(bytes, folder, &constants, &sizes)?;
        let mut names = HOOKS.into_iter().chain([UNPINNED_HOOK]);
        let verified = names.try_for_each(|name| {
            let loaded = verify(object.program(name)?).map_err(to_io_error);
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
    // Despite its name, `Single` does not exclude other tools' programs. It only means that no
    // attach flag is passed, which BPF links require. A link always coexists with other programs.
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
