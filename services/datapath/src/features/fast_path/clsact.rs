//! Attaches the programs as tc filters, where the kernel has no tcx.

use crate::Error;
use crate::kernel::Kernel;
use crate::kernel::bpf::Classifier;
use crate::kernel::tc::{CLSACT, PRIORITY, Side};

/// The links that have the qdisc.
pub fn links(kernel: &mut Kernel) -> Result<Vec<u32>, Error> {
    let found = kernel
        .qdiscs()?
        .into_iter()
        .filter(|qdisc| qdisc.kind == CLSACT);
    Ok(found.map(|qdisc| qdisc.link).collect())
}

/// The ids of Berth's programs.
pub fn programs(kernel: &mut Kernel, link: u32, side: Side) -> Result<Vec<u32>, Error> {
    Ok(kernel
        .filters(link, side)?
        .iter()
        .filter_map(|filter| filter.own_program)
        .collect())
}

/// Adds or replaces Berth's filter without a gap. Earlier releases had it at another priority.
pub fn attach(
    kernel: &mut Kernel,
    link: u32,
    side: Side,
    program: Classifier,
) -> Result<(), Error> {
    if programs(kernel, link, side)? == [program.id] {
        return Ok(());
    }
    kernel.set_filter(link, side, program)?;
    for filter in kernel.filters(link, side)? {
        if filter.own_program.is_some() && filter.priority != PRIORITY {
            kernel.delete_filter(link, side, filter.priority)?;
        }
    }
    Ok(())
}

/// Leaves the qdisc, because a link drops packets while that is deleted. Whether there was a filter of Berth's.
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

/// The same with the qdisc, unless another program has a filter there.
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

/// Whether any link had a filter of Berth's.
pub fn remove_all(kernel: &mut Kernel) -> Result<bool, Error> {
    let mut had_any = false;
    for link in links(kernel)? {
        had_any |= remove(kernel, link)?;
    }
    Ok(had_any)
}
