//! Removes the addresses and routes that a DHCP client puts on one of Berth's cloud network
//! interfaces (ENIs), as soon as they appear. Waiting for the next periodic repair would be too
//! slow: in the meantime, the node would open connections from the DHCP address.

use std::collections::BTreeSet;

use berth_datapath::{Error, Mac, Node, Topic};

use super::Parts;
use crate::runner::{Cause, Reconciler};

/// The maximum number of remembered interfaces that are not Berth's ENIs. The set needs a limit,
/// because another plugin creates new veths for all its pods.
const UNKNOWN_LINKS_MAX: usize = 1_024;

/// Creates the reconciler that removes other programs' addresses and routes from Berth's cloud
/// network interfaces (ENIs). It starts only once the node is in a node pool that uses ENIs.
///
/// It runs only when something changes. It needs no timer, because the periodic repair of the pods'
/// interfaces does the same work.
pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let enis = &parts.links.enis;
    let mut unknown = BTreeSet::new();
    let task = "remove other programs' addresses and routes from Berth's ENIs";
    let leases = Reconciler::new(task, move |round| {
        if let Cause::Host(changes) = &round.cause
            && !has_eni(
                parts,
                &parts.host.card_macs(&changes.addresses)?,
                &mut unknown,
            )
        {
            return Ok(());
        }
        parts.links.read(|node| clear(parts, node))
    })
    .after(async { drop(enis.subscribe().wait_for(Option::is_some).await) });
    vec![
        leases
            .every(None)
            .on(Cause::Signal, enis.subscribe())
            .on_host(Topic::Links),
    ]
}

/// Returns true if any of the changed interfaces is one of Berth's ENIs. The MACs of the other
/// interfaces are added to `unknown`. If such a MAC is new, this triggers a session renewal.
fn has_eni(parts: &Parts, changed: &BTreeSet<Mac>, unknown: &mut BTreeSet<Mac>) -> bool {
    let known = parts.links.enis.borrow().clone().unwrap_or_default();
    if unknown.len() > UNKNOWN_LINKS_MAX {
        unknown.clear();
    }
    let unknown_before = unknown.len();
    unknown.extend(changed - &known);
    if unknown.len() > unknown_before {
        // Renew the session now, because the response tells us whether the new interface is one of
        // Berth's ENIs. We must know that before DHCP configures the interface, because its routes
        // could cut the node off from the servers.
        parts.session.renew_soon();
    }
    !changed.is_disjoint(&known)
}

pub(super) fn clear(parts: &Parts, node: &Node) -> Result<(), Error> {
    // If another plugin is the main one, leave the ENIs alone. The administrator then manages their
    // addresses and routes.
    let has_other_plugin = parts.session.identity.secondary_only
        || node.requests().all(|request| request.vlan_only)
            && parts.pods.attachments().iter().next().is_some();
    let enis = parts
        .links
        .enis
        .borrow()
        .clone()
        .filter(|_| !has_other_plugin);
    node.clear_enis(enis.unwrap_or_default())
}
