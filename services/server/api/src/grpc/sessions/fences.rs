//! Decodes an agent's report about the sandboxes and addresses that it blocks (fencing), and
//! encodes the instructions to block them.

use crate::grpc::encode;
use berth_domain::address::parse;
use berth_domain::id::{Generation, NetworkName};
use berth_domain::row::TunnelledNetwork;
use berth_proto::v1;
use berthd_allocator::sessions::FenceReport;
use berthd_leader::sessions::BlockOrder;

/// The maximum number of tunnelled networks accepted from one node. They are stored in the ledger,
/// so their number must be limited. Addresses in any further networks move between pods as if their
/// fencing mode were `manual`.
const TUNNELLED_MAX: usize = 64;

/// Decodes an agent's report of the sandboxes and addresses that it blocks. A malformed entry is
/// dropped instead of making the session renewal fail. It then simply does not count as a
/// confirmation.
pub(super) fn report(report: Option<v1::FenceReport>) -> FenceReport {
    let report = report.unwrap_or_default();
    let tunnelled = report.tunnelled.iter().filter_map(|entry| {
        Some(TunnelledNetwork {
            network: NetworkName::new(&entry.network).ok()?,
            subnet: parse::network(&entry.subnet).ok()?.trunc(),
        })
    });
    FenceReport {
        tunnelled: tunnelled.take(TUNNELLED_MAX).collect(),
        blocked: report.blocked.into_iter().map(Generation).collect(),
        can_drop: report.can_drop,
        dropped: report.dropped.into_iter().map(Generation).collect(),
        probes: report.probes.into_iter().collect(),
    }
}

pub(super) fn order(order: &BlockOrder) -> v1::BlockOrder {
    let bind = &order.bind;
    v1::BlockOrder {
        attachment: Some(encode::attachment(&bind.key)),
        generation: bind.generation.0,
        addresses: encode::addresses(&bind.addresses),
        is_released: order.is_released,
    }
}
