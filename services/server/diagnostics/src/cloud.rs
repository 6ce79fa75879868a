//! Reports problems with the cloud: jobs that do not finish, lists that keep failing, addresses
//! that have an Elastic IP (EIP), and ENI changes that are blocked after a recovery.

use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::ledger::CloudGate;
use berth_domain::row::Node;
use berthd_allocator::cloud::state::{Observation, SlowJob};
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of instances that one message names.
const INSTANCES_NAMED: usize = 5;

pub(crate) fn findings(ledger: &Ledger, observed: &Observation) -> Vec<Finding> {
    let jobs = observed.slow_jobs.iter().map(|slow| of_job(ledger, slow));
    let eips = observed
        .eips
        .iter()
        .map(|(address, eip)| of_eip(ledger, *address, eip));
    let gate = observed.gate_blockers.iter().map(|instances| {
        let names = Vec::from_iter(instances.iter().take(INSTANCES_NAMED).map(|id| id.as_str()));
        let cause = match instances.len() {
            0 => "no agent has reported".to_owned(),
            count => format!(
                "{count} unreported instance(s) carry its ENIs ({})",
                names.join(", ")
            ),
        };
        Finding::new(
            Reason::CloudChangesHeld,
            Subject::cluster(ledger),
            format!("{cause}: {}", CloudGate::CLOSED),
        )
    });
    let lists = observed.failing_lists.iter().map(|list| {
        let message = format!("Berth may miss changes in the cloud, because it {list}");
        Finding::new(Reason::CloudListFails, Subject::cluster(ledger), message)
            .with_detail(&list.subject)
    });
    jobs.chain(eips).chain(gate).chain(lists).collect()
}

fn subject(ledger: &Ledger, node: Option<&Arc<Node>>) -> Subject {
    node.map_or_else(
        || Subject::cluster(ledger),
        |node| Subject::node(&node.name),
    )
}

fn of_job(ledger: &Ledger, slow: &SlowJob) -> Finding {
    let (reason, node) = match &slow.stuck_on {
        Some(instance) => (
            Reason::DetachStuck,
            ledger
                .nodes()
                .find(|node| node.identity.as_str() == instance.as_str()),
        ),
        None => (Reason::CloudJobSlow, ledger.node(slow.job.node)),
    };
    let why = slow
        .why
        .as_deref()
        .unwrap_or("see `berthctl job list` and `berthctl cloud status`");
    let message = format!("cloud job {} does not end: {why}", slow.job.id);
    Finding::new(reason, subject(ledger, node), message).with_detail(slow.job.id)
}

fn of_eip(ledger: &Ledger, address: IpAddr, eip: &str) -> Finding {
    let (subject, effect) = match (ledger.holder(address), ledger.claim_with(address)) {
        (Some(row), _) => (
            Subject::holder(row),
            "so this pod gets its traffic. Berth moves no EIP; unbind it in the cloud console if it is not meant for the pod",
        ),
        (None, Some(claim)) => (
            Subject::named(Kind::Claim, &claim.name),
            "but Berth moves no EIP; check its binding when the claim's pod has started",
        ),
        (None, None) => (
            Subject::cluster(ledger),
            "so Berth gives it to no pod; unbind the EIP in the cloud console",
        ),
    };
    let message = format!("{address} has the EIP {eip}, {effect}");
    Finding::new(Reason::AddressHasEip, subject, message).with_detail(address)
}
