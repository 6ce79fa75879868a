//! Clears an ENI as soon as a DHCP client configures it. Until the next upkeep, the node would open connections from the leased address.

use std::collections::BTreeSet;

use berth_datapath::{Error, Mac, Node, Topic};

use super::Parts;
use crate::runner::{Cause, Reconciler};

/// Another plugin's veths come and go with its pods.
const UNKNOWN_LINKS_MAX: usize = 1_024;

/// The reconciler does nothing until the node is in a pool. The upkeep clears the ENIs too, so this needs no regular rounds.
pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let enis = &parts.links.enis;
    let mut unknown = BTreeSet::new();
    let task = "remove other programs' addresses and routes from Berth's ENIs";
    let leases = Reconciler::new(task, move |round| {
        if let Cause::Host(changes) = &round.cause
            && !has_eni(parts, &parts.host.cards(&changes.addresses)?, &mut unknown)
        {
            return Ok(());
        }
        parts.links.read(|node| clear(parts, node))
    });
    let leases = leases.after(async { drop(enis.subscribe().wait_for(Option::is_some).await) });
    vec![
        leases
            .every(None)
            .on(Cause::Signal, enis.subscribe())
            .on_host(Topic::Links),
    ]
}

/// Whether one of these links is an ENI. `unknown` has those that the servers have not named as such.
fn has_eni(parts: &Parts, changed: &BTreeSet<Mac>, unknown: &mut BTreeSet<Mac>) -> bool {
    let known = parts.links.enis.borrow().clone().unwrap_or_default();
    if unknown.len() > UNKNOWN_LINKS_MAX {
        unknown.clear();
    }
    let unknown_before = unknown.len();
    unknown.extend(changed - &known);
    if unknown.len() > unknown_before {
        // The answer says whether a new link is Berth's. Once it has a lease, its routes may cut the servers off.
        parts.session.renew_soon();
    }
    !changed.is_disjoint(&known)
}

pub(super) fn clear(parts: &Parts, node: &Node) -> Result<(), Error> {
    // Under another main plugin, the ENIs' addresses and routes are the administrator's.
    let has_other_plugin = parts.session.identity.secondary_only
        || node.requests().all(|one| one.vlan_only)
            && parts.pods.attachments().iter().next().is_some();
    let enis = parts
        .links
        .enis
        .borrow()
        .clone()
        .filter(|_| !has_other_plugin);
    node.clear_enis(enis.unwrap_or_default())
}
