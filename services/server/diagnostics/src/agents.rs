//! Reports the problems that agents' sessions reveal: pods with unexpected addresses, two machines
//! with the same node name, and network problems.

use crate::finding::{Finding, Subject};
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::id::{BootId, NodeName};
use berth_domain::row::Node;
use berthd_allocator::holder::Judge;
use berthd_allocator::sessions::{Difference, NetworkProblem, Rival};
use berthd_leader::Backend;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The most addresses that one finding lists. Any further ones are only counted.
const ADDRESSES_NAMED_MAX: usize = 16;

pub(crate) fn findings(ledger: &Ledger, backend: &Backend) -> Vec<Finding> {
    let mut found = Vec::new();
    for node in ledger.nodes() {
        if let Some(session) = ledger.open_session(node.id) {
            let mut differences = backend.sessions.differences(session.epoch);
            differences
                .retain(|difference| ledger.allocation(&difference.allocation.key).is_some());
            found.extend(
                differences
                    .iter()
                    .map(|difference| of_difference(&node.name, difference)),
            );
        }
        if let Some(session) = ledger.last_session(node.id) {
            let rivals = backend.sessions.rivals(&session.boot);
            found.extend(
                rivals
                    .iter()
                    .map(|rival| of_rival(&node.name, &session.boot, rival)),
            );
        }
        if let Some(message) = backend.sessions.namesake(node.id) {
            let subject = Subject::node(&node.name);
            found.push(Finding::new(Reason::DuplicateNodeName, subject, message));
        }
        found.extend(of_displaced_boots(ledger, node));
        let problems = backend.sessions.network_problems(ledger, node.id);
        found.extend(
            problems
                .iter()
                .map(|problem| of_problem(&node.name, problem)),
        );
    }
    let judge = Judge::new(ledger, backend.reads.facts(), &backend.sessions.sessions);
    for (node, message) in judge.former_holders() {
        found.push(Finding::new(
            Reason::FormerHolderAnswers,
            Subject::node(node),
            message,
        ));
    }
    for (node, message) in judge.failover_blockers(ledger) {
        found.push(Finding::new(
            Reason::FailoverBlocked,
            Subject::node(node),
            message,
        ));
    }
    found
}

fn of_difference(node: &NodeName, difference: &Difference) -> Finding {
    let listed = |all: &[IpAddr]| Vec::from_iter(all.iter().map(IpAddr::to_string)).join(", ");
    let missing = listed(&difference.missing);
    let others = listed(&difference.others);
    let row = &difference.allocation;
    let interface = &row.key.interface;
    let reason = if missing.is_empty() {
        Reason::ExtraAddress
    } else {
        Reason::AddressMissing
    };
    let what = if missing.is_empty() {
        format!("also has {others} on {interface}, which Berth did not assign to it")
    } else if others.is_empty() {
        format!("was assigned {missing}, but does not have it on {interface}")
    } else {
        format!("was assigned {missing}, but has {others} on {interface} instead")
    };
    let message = format!(
        "node {node}: pod {}/{} (sandbox {}) {what}; unless you changed its addresses on purpose, re-create the pod",
        row.pod.namespace, row.pod.name, row.key.container
    );
    Finding::new(reason, Subject::holder(row), message).with_detail(interface)
}

/// Returns a finding for each old boot of the node whose addresses Berth still keeps. Berth keeps
/// them if the node has booted at another IP address, because the new machine may be a clone.
fn of_displaced_boots(ledger: &Ledger, node: &Node) -> Vec<Finding> {
    let mut kept = BTreeMap::<&BootId, Vec<IpAddr>>::new();
    for row in ledger.displaced_allocations(node.id) {
        kept.entry(&row.boot).or_default().extend(&row.addresses);
    }
    let finding = |(boot, mut addresses): (&BootId, Vec<IpAddr>)| {
        addresses.sort();
        let named = addresses.iter().take(ADDRESSES_NAMED_MAX);
        let mut named = Vec::from_iter(named.map(IpAddr::to_string)).join(", ");
        if addresses.len() > ADDRESSES_NAMED_MAX {
            named += &format!(" and {} more", addresses.len() - ADDRESSES_NAMED_MAX);
        }
        let message = format!(
            "Berth keeps {named}, because {}",
            node.describe_displaced(boot)
        );
        Finding::new(
            Reason::OldBootKeepsAddresses,
            Subject::node(&node.name),
            message,
        )
        .with_detail(boot)
    };
    kept.into_iter().map(finding).collect()
}

fn of_rival(node: &NodeName, boot: &BootId, rival: &Rival) -> Finding {
    let identity = rival
        .identity
        .as_ref()
        .map(|identity| format!(" ({identity})"));
    let message = format!(
        "node {node}: two machines use this name, with boot IDs {boot} and {}{}. The second was last refused {} s ago; rename it, or see \
         its agent's log for the command that replaces the node",
        rival.boot,
        identity.unwrap_or_default(),
        rival.heard_ms_ago / 1_000
    );
    Finding::new(Reason::DuplicateNodeName, Subject::node(node), message)
}

fn of_problem(node: &NodeName, problem: &NetworkProblem) -> Finding {
    Finding {
        detail: problem.peer.as_ref().map(NodeName::to_string),
        is_from_agent: true,
        ..Finding::new(
            Reason::named(&problem.reason),
            Subject::node(node),
            problem.message.clone(),
        )
    }
}
