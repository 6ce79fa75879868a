//! Attaches the fast path's eBPF programs as tc filters on a `clsact` qdisc. This is used when the
//! kernel does not support tcx.

use crate::Error;
use crate::kernel::Kernel;
use crate::kernel::bpf::Classifier;
use crate::kernel::tc::{QdiscKind, Side};

/// Returns the indexes of the interfaces that have a `clsact` qdisc.
pub fn links(kernel: &mut Kernel) -> Result<Vec<u32>, Error> {
    let found = kernel
        .qdiscs()?
        .into_iter()
        .filter(|qdisc| qdisc.kind == QdiscKind::Clsact);
    Ok(found.map(|qdisc| qdisc.link).collect())
}

/// Returns the IDs of Berth's eBPF programs that are attached as tc filters to one side of an
/// interface.
pub fn programs(kernel: &mut Kernel, link: u32, side: Side) -> Result<Vec<u32>, Error> {
    Ok(kernel
        .filters(link, side)?
        .iter()
        .filter_map(|filter| filter.own_program)
        .collect())
}

/// Adds Berth's tc filter to one side of an interface, or replaces it without interrupting traffic.
pub fn attach(
    kernel: &mut Kernel,
    link: u32,
    side: Side,
    program: Classifier,
) -> Result<(), Error> {
    if programs(kernel, link, side)? == [program.id] {
        return Ok(());
    }
    kernel.set_filter(link, side, program)
}

/// Removes Berth's tc filters from an interface, and returns true if there were any. The `clsact`
/// qdisc is kept, because an interface drops packets while its qdisc is being deleted.
pub fn detach(kernel: &mut Kernel, link: u32) -> Result<bool, Error> {
    let mut had_own = false;
    for side in Side::BOTH {
        for filter in kernel.filters(link, side)? {
            if filter.own_program.is_some() {
                kernel.delete_filter(link, side, filter.priority)?;
                had_own = true;
            }
        }
    }
    Ok(had_own)
}

/// Removes Berth's tc filters from an interface, and returns true if there were any. In that case
/// it also deletes the `clsact` qdisc, unless another program still has a filter on it.
pub fn remove(kernel: &mut Kernel, link: u32) -> Result<bool, Error> {
    let had_own = detach(kernel, link)?;
    if had_own
        && kernel.filters(link, Side::Ingress)?.is_empty()
        && kernel.filters(link, Side::Egress)?.is_empty()
    {
        kernel.delete_clsact(link)?;
    }
    Ok(had_own)
}

/// Removes Berth's tc filters from all interfaces. Returns true if there were any.
pub fn remove_all(kernel: &mut Kernel) -> Result<bool, Error> {
    let mut had_any = false;
    for link in links(kernel)? {
        had_any |= remove(kernel, link)?;
    }
    Ok(had_any)
}
