//! Clears an ENI as soon as a DHCP client configures it. Until the next upkeep, the node would open connections from the leased address.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_datapath::{Error, Mac, Node, Problem, Topic};

use super::{Feature, Parts};
use crate::runner::{Cause, Reconciler, Signal, Triggers};

/// Another plugin's veths come and go with its pods.
const UNKNOWN_LINKS_MAX: usize = 1_024;

pub(super) const FEATURE: Feature = Feature {
    reconcilers: |parts| {
        vec![Box::new(Leases {
            parts,
            unknown: BTreeSet::new(),
        })]
    },
    remove: || Ok(()),
};

/// Does nothing until the node is in a pool.
struct Leases {
    parts: &'static Parts,
    /// The links that the servers have not named as ENIs.
    unknown: BTreeSet<Mac>,
}

impl Reconciler for Leases {
    fn task(&self) -> &'static str {
        "remove other programs' addresses and routes from Berth's ENIs"
    }

    fn triggers(&self) -> Triggers {
        let enis = &self.parts.links.enis;
        Triggers::default()
            .after(async { drop(enis.subscribe().wait_for(Option::is_some).await) })
            .on(Signal::Other, enis.subscribe())
            .on_host(Topic::Links)
    }

    fn reconcile(&mut self, cause: &Cause) -> Result<Vec<Problem>, Error> {
        let Parts {
            host,
            links,
            session,
            ..
        } = self.parts;
        if let Cause::Host(changes) = cause {
            let changed = host.cards(&changes.addresses)?;
            let known = links.enis.borrow().clone().unwrap_or_default();
            if self.unknown.len() > UNKNOWN_LINKS_MAX {
                self.unknown.clear();
            }
            let unknown_before = self.unknown.len();
            self.unknown.extend(&changed - &known);
            if self.unknown.len() > unknown_before {
                // The answer says whether a new link is Berth's. Once it has a lease, its routes may cut the servers off.
                session.renew_soon();
            }
            if changed.is_disjoint(&known) {
                return Ok(Vec::new());
            }
        }
        links
            .read(|node| clear(self.parts, node))
            .map(|()| Vec::new())
    }

    /// The upkeep clears the ENIs too.
    fn interval(&self) -> Option<Duration> {
        None
    }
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
