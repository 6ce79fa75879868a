//! Reports the addresses that a pod template names, but that Berth cannot hold for it. A pod that
//! cannot get its address is reported elsewhere, when it tries to start.

use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berthd_allocator::claims::named::{Obstacle, Unheld, unheld};
use berthd_leader::Backend;
use berthd_leader::named_addresses::clusters_honouring_peers;
use std::collections::BTreeMap;

/// Returns one finding for each workload that names addresses which Berth cannot hold. The finding
/// explains the first such address, and counts the others.
pub(crate) fn findings(ledger: &Ledger, backend: &Backend) -> Vec<Finding> {
    let facts = backend.reads.facts();
    let honouring = clusters_honouring_peers(backend);
    let mut found = Vec::new();
    for namespace in facts.namers() {
        let honours_peers = honouring.contains(&namespace.cluster);
        let mut by_workload = BTreeMap::<_, (Finding, usize)>::new();
        for unheld in unheld(ledger, facts, &namespace, honours_peers) {
            if let Some(finding) = finding(ledger, &unheld) {
                by_workload
                    .entry(unheld.namer.object.clone())
                    .and_modify(|(_, more)| *more += 1)
                    .or_insert((finding, 0));
            }
        }
        for (mut finding, more) in by_workload.into_values() {
            if more > 0 {
                finding.message += &format!(" (and {more} more of its addresses)");
            }
            found.push(finding);
        }
    }
    found
}

fn finding(ledger: &Ledger, unheld: &Unheld) -> Option<Finding> {
    let object = &*unheld.namer.object;
    let why = match unheld
        .obstacle
        .as_ref()
        .filter(|_| !unheld.namer.is_pod())?
    {
        Obstacle::Other(message) => message.clone(),
        Obstacle::DynamicPod(address) => {
            let owners = ledger.holder(*address)?.owners.as_ref();
            if owners.is_some_and(|owners| owners.workload() == object) {
                return None;
            }
            format!(
                "another pod has it until that pod ends (`berthctl whohas {address}` names it); delete that pod, or name another address"
            )
        }
    };
    let (kind, name) = Kind::split(object);
    let namespace = &unheld.name.namespace;
    let message = format!(
        "{kind} {namespace}/{name} names {}, which Berth cannot hold for it: {why}",
        unheld.addresses[0]
    );
    let subject = Subject {
        kind,
        ..Subject::pod(&unheld.name.cluster, namespace, name)
    };
    Some(Finding::new(Reason::AddressNotHeld, subject, message))
}
