//! Attaches the fast path's eBPF programs with tcx. This needs Linux 6.6, and leaves an interface's
//! qdiscs free for other software.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use aya::programs::links::{FdLink, LinkOrder, PinnedLink};
use aya::programs::tc::TcAttachOptions;
use aya::programs::{SchedClassifier, TcAttachType};

use super::Role;
use crate::kernel::Link;
use crate::kernel::bpf::{Classifier, Object, to_io_error};
use crate::kernel::tc::Side;
use crate::model::error::{During, Error};

/// Manages the tcx attachments of the eBPF programs. An attachment exists only as long as its pin
/// in the BPF file system.
#[derive(Debug)]
pub struct Tcx {
    object: Object,
    /// The directory for the pinned attachments. It has one subdirectory for each interface.
    folder: PathBuf,
}

impl Tcx {
    pub fn new(object: Object, maps: &Path) -> Self {
        Self {
            object,
            folder: maps.join("links"),
        }
    }

    /// Returns the directory for an interface's pinned attachments.
    ///
    /// The names must not change, because the pins outlive an agent's upgrade and its rollback.
    fn pins(&self, link: u32, role: Role) -> PathBuf {
        let prefix = if role == Role::Pod { "" } else { "outside-" };
        self.folder.join(format!("{prefix}{link}"))
    }

    /// Returns true if the programs are attached to the interface with tcx, whether by this agent
    /// process or an earlier one.
    pub fn is_attached(&self, link: u32, role: Role) -> bool {
        self.pins(link, role).exists()
    }

    /// Attaches a program to one side of an interface, atomically replacing the program of an
    /// earlier agent process. If the kernel refuses, Berth's programs are detached from both sides
    /// of the interface.
    pub fn attach(
        &mut self,
        link: &Link,
        role: Role,
        side: Side,
        wanted: Classifier,
    ) -> Result<(), Error> {
        if programs(link, side)?.contains(&wanted.id) {
            return Ok(());
        }
        let folder = self.pins(link.index, role);
        fs::create_dir_all(&folder).during(format_args!("create {}", folder.display()))?;
        let program: Result<&mut SchedClassifier, _> = self.object.program(wanted.name)?.try_into();
        let pin = folder.join(wanted.name);
        let attached = program
            .map_err(to_io_error)
            .and_then(|program| replace(program, &pin).or_else(|_| add(program, link, side, &pin)));
        if attached.is_err() {
            drop(fs::remove_dir_all(&folder));
        }
        attached.during(format_args!("attach the eBPF program {}", wanted.name))
    }

    /// Removes the pinned attachments of all interfaces that are not in `used`. This is needed
    /// because deleting an interface does not remove its pins. If a removal fails, the next call
    /// tries again.
    pub fn retain(&self, used: &BTreeMap<u32, Role>) {
        let used = BTreeSet::from_iter(used.iter().map(|(link, role)| self.pins(*link, *role)));
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            if !used.contains(&entry.path()) {
                drop(fs::remove_dir_all(entry.path()));
            }
        }
    }
}

/// Returns the IDs of all tcx programs on one side of an interface, including those of other
/// software, in execution order.
pub fn programs(link: &Link, side: Side) -> Result<Vec<u32>, Error> {
    let listed = SchedClassifier::query_tcx(&link.name, attach_type(side));
    let (_, programs) = listed
        .map_err(to_io_error)
        .during("list an interface's tcx programs")?;
    Ok(programs.iter().map(|program| program.id()).collect())
}

fn attach_type(side: Side) -> TcAttachType {
    match side {
        Side::Ingress => TcAttachType::Ingress,
        Side::Egress => TcAttachType::Egress,
    }
}

fn replace(program: &mut SchedClassifier, pin: &Path) -> io::Result<()> {
    let link = FdLink::from(PinnedLink::from_pin(pin).map_err(to_io_error)?);
    let id = program
        .attach_to_link(link.try_into().map_err(to_io_error)?)
        .map_err(to_io_error)?;
    program.take_link(id).map(drop).map_err(to_io_error)
}

fn add(program: &mut SchedClassifier, device: &Link, side: Side, pin: &Path) -> io::Result<()> {
    // Remove any stale pin, which may be left from a deleted interface that had the same index.
    drop(fs::remove_file(pin));
    // Attach as close to the network stack as possible: last on ingress and first on egress. Other
    // programs then see packets just as the stack would receive and send them.
    let order = match side {
        Side::Ingress => LinkOrder::last(),
        Side::Egress => LinkOrder::first(),
    };
    let id = program
        .attach_with_options(
            &device.name,
            attach_type(side),
            TcAttachOptions::TcxOrder(order),
        )
        .map_err(to_io_error)?;
    let link =
        FdLink::try_from(program.take_link(id).map_err(to_io_error)?).map_err(to_io_error)?;
    link.pin(pin).map(drop).map_err(to_io_error)
}
