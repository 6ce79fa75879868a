//! Checks whether pods can start on Berth's network, and reports pods that run on another plugin's
//! network.

use crate::finding::{Finding, Subject};
use crate::moving::{self, has_allocation};
use crate::overlaps::Surroundings;
use berth_conventions::beside::Beside;
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::id::{ClaimName, ClusterName};
use berth_domain::row::{Node, VSwitch};
use berth_proto::v1::DeclaredState;
use berthd_facts::{Facts, NamedPod, ZONE_LABEL};
use std::collections::{BTreeMap, BTreeSet};

/// How long a pod's sandbox must keep failing before that is reported. The kubelet has retried at
/// least once by then.
const FAILS_FOR_MS: u64 = 20_000;
/// If the servers refused a pod's ADD at most this long ago, that refusal explains why its sandbox
/// fails. The failure is then not reported a second time.
const EXPLAINS_FOR_MS: u64 = 120_000;

/// Returns the findings about each cluster's pod network. `blocked` must be the result of
/// [`moving::blocked_nodes`].
pub(crate) fn findings(ledger: &Ledger, facts: &Facts, blocked: &BTreeSet<String>) -> Vec<Finding> {
    let mut found = Vec::new();
    // Report nothing during a recovery. The ledger then lacks pods and sessions, and the recovery
    // has its own finding.
    if ledger.is_recovering() {
        return found;
    }
    for network in facts.pod_networks() {
        let surroundings = Surroundings::new(ledger, &network);
        let mut usable = Vec::new();
        let mut causes = Vec::new();
        for row in ledger.vswitches().filter(|row| !row.zone.is_load_test()) {
            let counts = ledger.counts(row.id).unwrap_or_default();
            let overlap = surroundings.overlaps(ledger, row, true).into_iter().next();
            // Don't report overlaps if the vSwitch is announced to the outside network. Other hosts
            // in its range are then detected by the audit.
            if let Some(overlap) = overlap.filter(|_| !row.outside.is_announced()) {
                let message = format!("vSwitch {}: {}", row.name, overlap.message);
                found.push(Finding::new(
                    Reason::SubnetOverlaps,
                    Subject::named(Kind::VSwitch, &row.name),
                    message.clone(),
                ));
                if surroundings.is_lan(overlap.with)
                    && counts.families().all(|(_, family)| family.bound == 0)
                {
                    causes.push(message);
                    continue;
                }
            }
            if counts.families().all(|(_, family)| {
                family.free + family.idle + family.cooling + family.reserved + family.releasing > 0
            }) {
                usable.push(&**row);
            } else {
                causes.push(format!(
                    "vSwitch {} is full; widen it, or add another",
                    row.name
                ));
            }
        }
        let may_be_foreign = moving::may_be_foreign(ledger);
        let pods = facts.current_pods(&network.cluster, |fact| {
            !fact.has_address || may_be_foreign(fact)
        });
        let Some(pods) = pods else {
            continue;
        };
        let beside = moving::setting(&network);
        if let Some(cause) = obstacle(ledger, facts, &network.cluster, &usable, causes) {
            let scope = if beside.is_some() {
                " on Berth's network"
            } else {
                ""
            };
            let finding = Finding::new(
                Reason::NoPodCanStart,
                Subject::cluster(ledger),
                format!("no pod can start{scope}: {cause}"),
            );
            found.push(finding.with_detail(&network.cluster));
        }
        let mut failing = BTreeMap::new();
        for pod in pods.iter().filter(|pod| !pod.fact.is_terminating) {
            if pod.fact.has_address {
                found.extend(moving::finding(
                    ledger,
                    facts,
                    beside.as_ref(),
                    pod,
                    blocked,
                ));
            } else if let Some(finding) = setup_failed(ledger, facts, beside.as_ref(), pod) {
                failing.insert(&pod.fact.node, finding);
            }
        }
        found.extend(failing.into_values());
    }
    found
}

/// Returns the reason why no node can give a pod an address, or `None` if some node can. `causes`
/// explains why the vSwitches that are not in `usable` cannot be used.
fn obstacle(
    ledger: &Ledger,
    facts: &Facts,
    cluster: &ClusterName,
    usable: &[&VSwitch],
    mut causes: Vec<String>,
) -> Option<String> {
    let zones = BTreeSet::from_iter(usable.iter().map(|row| row.zone.as_str()));
    let has_subnet = |row: &Node| {
        zones.contains(row.zone.as_str()) || row.zone.as_str().is_empty() && !zones.is_empty()
    };
    let mut is_served = zones.contains("default");
    let nodes = facts.scheduling_nodes(cluster);
    for node in &nodes {
        if let Some(row) = ledger.node_named(&node.name).filter(|row| has_subnet(row))
            && node.is_ready
            && (ledger.open_session(row.id).is_some() || ledger.last_session(row.id).is_none())
        {
            return None;
        }
        let zone = facts
            .node_registration_details(&node.name)
            .and_then(|place| place.zone);
        is_served |= zone.is_some_and(|zone| zones.contains(zone.as_str()));
    }
    let mut refused = facts.unsettled(cluster);
    refused.retain(|object| {
        object.kind == Kind::VSwitch && object.fact.state() == DeclaredState::Refused
    });
    causes.extend(
        refused
            .iter()
            .map(|object| format!("{object} is refused: {}", object.fact.problem)),
    );
    Some(if is_served {
        "no node is both Ready and served by a berth-agent; see `kubectl describe nodes`, and the logs of the agents' pods".into()
    } else if let Some(cause) = causes.first() {
        format!(
            "{cause}. Correct the Helm value subnets or defaultSubnet and run `helm upgrade`, or edit your own VSwitch object"
        )
    } else if zones.is_empty() {
        "there is no subnet; follow the operator's finding InstallUndecided or ValuesRefused if there is one, or else set the Helm value subnets".into()
    } else {
        format!(
            "no node is in a zone that has a subnet ({}); remove the zone from the Helm value subnets or defaultSubnet, or run `kubectl label node NODE \
             {ZONE_LABEL}=ZONE`",
            Vec::from_iter(zones).join(", ")
        )
    })
}

fn setup_failed(
    ledger: &Ledger,
    facts: &Facts,
    beside: Option<&Beside>,
    pod: &NamedPod,
) -> Option<Finding> {
    // For a pod of the other network plugin, only report a failure that repeats. Such a pod gets no
    // allocation in the ledger, so we cannot see whether a later attempt has succeeded.
    let must_repeat = beside.is_some_and(|beside| !moving::is_chosen(beside, pod));
    let failure = facts.sandbox_failure(pod, FAILS_FOR_MS, must_repeat)?;
    let place = ClaimName::of_pod(pod.cluster.clone(), pod.namespace.clone(), pod.name.clone());
    let is_refused = facts
        .wait_reason(&place)
        .is_some_and(|(_, ago_ms)| ago_ms < EXPLAINS_FOR_MS);
    // If the pod has an allocation, a later attempt has succeeded, even if its status shows no
    // address while it pulls its image. The exception is when a later plugin in the CNI chain is
    // missing, because the failed sandbox then keeps its allocation.
    let has_recovered = has_allocation(ledger, pod) && !failure.contains("failed to find plugin");
    let node = pod.fact.node.as_str();
    if is_refused || has_recovered || facts.departure(ledger, node).is_some() {
        return None;
    }
    // Cut off the start of the error. It contains the sandbox's ID, which differs with every
    // attempt.
    let cause = &failure[failure.find("plugin type=").unwrap_or(0)..];
    let message = format!(
        "node {node} cannot set up the network of pod {}/{}: {cause:.700}. The kubelet tries again once you have removed that cause",
        pod.namespace, pod.name
    );
    Some(Finding::new(
        Reason::PodSetupFailed,
        Subject::node(node),
        message,
    ))
}
