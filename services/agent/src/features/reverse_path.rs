//! Keeps `rp_filter` in loose mode on the interfaces of another network plugin that runs beside
//! Berth. The setting is applied again whenever that plugin recreates an interface.

use berth_datapath::{ReversePathFilters, Topic};

use super::Parts;
use crate::runner::Reconciler;

/// Runs the `rp_filter` check once at startup. This saves the uplink's original `rp_filter` value,
/// before the overlay sets it to loose mode. A failure is ignored here, because the periodic check
/// retries and reports it.
pub fn begin(parts: &Parts) {
    drop(open(parts).reconcile(parts.host, &parts.cluster.settings));
}

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let settings = &parts.cluster.settings;
    let is_alone = settings.beside_cidrs.is_empty();
    let mut filters = open(parts);
    let reconciler = Reconciler::new("set rp_filter on the other network's links", move |round| {
        filters.reconcile(parts.host, settings)?;
        if is_alone {
            round.interval = None;
        }
        Ok(())
    });
    if is_alone {
        return vec![reconciler];
    }
    vec![reconciler.on_host(Topic::Routing)]
}

fn open(parts: &Parts) -> ReversePathFilters {
    ReversePathFilters::open(&parts.state_dir, &parts.session.identity.boot_id)
}
