//! Finds the names of nodes and vSwitches, which the history refers to by their IDs.

use super::{AdminService, event, view};
use berth_domain::Ledger;
use berth_domain::id::{NodeId, VSwitchId};
use berthd_replica::failure::Failure;
use std::collections::BTreeSet;

/// Looks up the names of these nodes and vSwitches in the ledger. The names of deleted ones come
/// from the history.
pub(super) async fn look_up(
    service: &AdminService,
    nodes: BTreeSet<NodeId>,
    vswitches: BTreeSet<VSwitchId>,
) -> Result<event::Names, Failure> {
    let read = move |ledger: &Ledger| (view::names(ledger, &nodes), nodes, ledger.revision());
    let (mut names, mut gone, revision) = service.read_ledger(true, read).await?;
    let history = service.backend.reads.history();
    gone.retain(|id| !names.nodes.contains_key(id));
    for (id, name) in history.node_names(gone).await? {
        names.nodes.insert(id, name.to_string());
    }
    if vswitches.iter().any(|id| !names.vswitches.contains_key(id)) {
        for (id, name) in history.deleted_vswitches(revision).await? {
            names.vswitches.insert(id, name.to_string());
        }
    }
    Ok(names)
}
