//! Attaches the programs by tcx, which needs Linux 6.6 and leaves the qdiscs to other programs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use aya::programs::links::{FdLink, LinkOrder, PinnedLink};
use aya::programs::tc::TcAttachOptions;
use aya::programs::{SchedClassifier, TcAttachType};

use super::Role;
use crate::kernel::Link;
use crate::kernel::bpf::{Classifier, Object, cause};
use crate::kernel::tc::Side;
use crate::model::error::{During, Error};

/// Only their pins hold the attachments.
#[derive(Debug)]
pub struct Tcx {
    object: Object,
    /// It has a folder for each link.
    folder: PathBuf,
}

impl Tcx {
    pub fn new(object: Object, maps: &Path) -> Self {
        Self {
            object,
            folder: maps.join("links"),
        }
    }

    /// Release 0.4.0 has tcx only on veths. After a rollback it removes the folders that are not named by a number.
    fn pins(&self, link: u32, role: Role) -> PathBuf {
        let prefix = if role == Role::Pod { "" } else { "outside-" };
        self.folder.join(format!("{prefix}{link}"))
    }

    /// Also by an earlier run.
    pub fn is_attached(&self, link: u32, role: Role) -> bool {
        self.pins(link, role).exists()
    }

    /// Replaces an earlier run's program between two packets. If the kernel refuses, the link has none on either side.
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
            .map_err(cause)
            .and_then(|program| replace(program, &pin).or_else(|_| add(program, link, side, &pin)));
        if attached.is_err() {
            drop(fs::remove_dir_all(&folder));
        }
        attached.during(format_args!("attach the eBPF program {}", wanted.name))
    }

    /// A pin outlives its link. What cannot be removed now is tried again by the next call.
    pub fn retain(&self, used: &BTreeMap<u32, Role>) {
        let used = BTreeSet::from_iter(used.iter().map(|(link, role)| self.pins(*link, *role)));
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            if !used.contains(&entry.path()) {
                drop(fs::remove_dir_all(entry.path()));
            }
        }
    }
}

/// The ids of everybody's programs, in the order in which they run.
pub fn programs(link: &Link, side: Side) -> Result<Vec<u32>, Error> {
    let listed = SchedClassifier::query_tcx(&link.name, attach_type(side));
    let (_, programs) = listed
        .map_err(cause)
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
    let link = FdLink::from(PinnedLink::from_pin(pin).map_err(cause)?);
    let id = program
        .attach_to_link(link.try_into().map_err(cause)?)
        .map_err(cause)?;
    program.take_link(id).map(drop).map_err(cause)
}

fn add(program: &mut SchedClassifier, device: &Link, side: Side, pin: &Path) -> io::Result<()> {
    // A deleted link may have had the same index.
    drop(fs::remove_file(pin));
    // Nearest to the stack, so that others see packets as the stack would get and send them.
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
        .map_err(cause)?;
    let link = FdLink::try_from(program.take_link(id).map_err(cause)?).map_err(cause)?;
    link.pin(pin).map(drop).map_err(cause)
}
