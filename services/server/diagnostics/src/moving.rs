//! Supports running Berth beside another pod network, and migrating pods between the two. The Helm
//! value `network.beside` chooses a network for each pod. This module compares that choice with the
//! network that the pod is really on.

#[cfg(test)]
mod tests;

use crate::finding::{Finding, Subject};
use berth_conventions::beside::{Beside, Serve, opts_in};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::id::{ClusterName, NodeName};
use berth_domain::row::AddressState;
use berth_proto::v1::BesideStatus;
use berthd_allocator::request::{AddressRequest, Part, Pod, joined};
use berthd_facts::{ClusterNetwork, Facts, NamedPod, PodFact, is_outside};
use berthd_leader::Backend;
use ipnet::IpNet;
use std::collections::BTreeSet;

/// The migration's progress is only judged if the operator's report is at most this old. An older
/// report may miss a pod that still needs the plugin which the user is about to remove.
const CURRENT_MS: u64 = 30_000;
/// The maximum number of pods, and of namespaces, listed as still needing a restart.
const LISTED_MAX: usize = 1_000;

/// Returns the cluster's `network.beside` setting as the operator reports it, or `None` if Berth is
/// the cluster's only pod network.
pub(crate) fn setting(network: &ClusterNetwork) -> Option<Beside> {
    let fact = network.fact.beside.as_ref()?;
    Some(Beside {
        cidrs: fact.cidrs.clone(),
        serve: fact.serve.parse().unwrap_or_default(),
        namespaces: fact.namespaces.clone(),
        opt_in_namespaces: fact.opt_in_namespaces.clone(),
        conf_dir: None,
    })
}

pub(crate) fn is_chosen(beside: &Beside, pod: &NamedPod) -> bool {
    beside.chooses(pod.namespace.as_str(), &pod.fact.annotations)
}

pub(crate) fn has_allocation(ledger: &Ledger, pod: &NamedPod) -> bool {
    let rows = ledger.pod_allocations(&pod.cluster, &pod.namespace, &pod.name);
    rows.iter().any(|row| row.pod.uid.as_str() == pod.fact.uid)
}

/// Returns true if the pod's address comes from another network plugin.
///
/// That is normally an address outside Berth's subnets. But an earlier plugin may have used the
/// same subnet, so it can also be an address that Berth found in use and has blocked.
fn is_foreign(ledger: &Ledger, pod: &NamedPod) -> bool {
    let is_withheld = |address| ledger.address_state(address) == Some(AddressState::Foreign);
    pod.fact.addresses.first().is_some_and(|address| {
        is_outside(ledger, *address) || is_withheld(*address) && !has_allocation(ledger, pod)
    })
}

/// Returns a cheap filter that accepts every pod of another network plugin, and possibly some
/// others. The filter only has to look up allocations if some address in Berth's subnets is in use
/// by others, which is rare.
pub(crate) fn may_be_foreign(ledger: &Ledger) -> impl Fn(&PodFact) -> bool {
    let mut counts = ledger.vswitches().filter_map(|row| ledger.counts(row.id));
    let withholds = counts.any(|all| all.families().any(|(_, family)| family.foreign > 0));
    move |fact| {
        fact.addresses.first().is_some_and(|address| {
            is_outside(ledger, *address) || withholds && ledger.holder(*address).is_none()
        })
    }
}

/// Returns the nodes whose agents report that new pods there do not use Berth's network.
pub(crate) fn blocked_nodes(ledger: &Ledger, backend: &Backend) -> BTreeSet<String> {
    let blocked = ledger.nodes().filter(|node| {
        let problems = backend.sessions.network_problems(ledger, node.id);
        let mut reasons = problems
            .iter()
            .map(|problem| Reason::named(&problem.reason));
        reasons.any(|reason| matches!(reason, Reason::InstallBlocked | Reason::NetworkNotInUse))
    });
    blocked.map(|node| node.name.to_string()).collect()
}

/// Returns the finding for a pod that runs on another plugin's network although it should not.
/// Returns `None` for any other pod.
pub(crate) fn finding(
    ledger: &Ledger,
    facts: &Facts,
    beside: Option<&Beside>,
    pod: &NamedPod,
    blocked: &BTreeSet<String>,
) -> Option<Finding> {
    // Skip pods on Berth's network, and also Terway's pods. Those are in the same VPC as Berth's,
    // and are reported separately.
    if !is_foreign(ledger, pod) || pod.fact.is_from_terway {
        return None;
    }
    let (reason, rest) = match beside {
        Some(beside) => misplaced(ledger, facts, beside, pod, blocked)?,
        None => {
            // Report nothing if the pod's node is not registered with Berth, because re-creating
            // the pod there would not help.
            ledger.node_named(&NodeName::parse_lenient(&pod.fact.node).ok()?)?;
            let rest = format!(
                "so Berth's pods may not reach it; {}. To run both networks, name the other's range in the Helm value network.beside.cidrs",
                how_to_move(pod, blocked)
            );
            (Reason::PodOnOtherNetwork, rest)
        }
    };
    let message = format!(
        "pod {}/{} has {} from another network plugin, {rest}",
        pod.namespace,
        pod.name,
        pod.fact.addresses.first()?
    );
    Some(Finding::new(
        reason,
        Subject::pod(&pod.cluster, &pod.namespace, &pod.name),
        message,
    ))
}

/// Checks whether a pod on the other network is misplaced according to the `network.beside`
/// setting. If so, returns the finding's reason and the end of its message.
fn misplaced(
    ledger: &Ledger,
    facts: &Facts,
    beside: &Beside,
    pod: &NamedPod,
    blocked: &BTreeSet<String>,
) -> Option<(Reason, String)> {
    let ranges = || beside.cidrs.iter().flat_map(|text| text.parse::<IpNet>());
    // Look for an address of the pod that is missing from `network.beside.cidrs`. Ignore IP
    // families that Berth does not use, because its pods cannot talk to such addresses anyway.
    let subnets = || ledger.vswitches().flat_map(|row| row.subnets());
    let unnamed = pod.fact.addresses.iter().find(|address| {
        !ranges().any(|range| range.contains(*address))
            && subnets().any(|subnet| subnet.cidr.addr().is_ipv4() == address.is_ipv4())
    });
    if let Some(address) = unnamed {
        let rest = format!(
            "and Berth's pods may not reach it, because the Helm value network.beside.cidrs lacks {address}; add its range there, or {}",
            re_create_advice(pod)
        );
        return Some((Reason::PodOnOtherNetwork, rest));
    }
    let request = request(ledger, facts, pod);
    if is_chosen(beside, pod) {
        // When all pods are being migrated, don't report each ordinary pod that has not moved yet.
        // Those are only counted in the migration's status.
        return (beside.serve == Serve::Chosen || request.is_some()).then(|| {
            (
                Reason::PodNotMoved,
                format!(
                    "although it is chosen for Berth's network; {}",
                    how_to_move(pod, blocked)
                ),
            )
        });
    }
    let request = request?;
    let namespace = &pod.namespace;
    let remedy = if beside.serve == Serve::None {
        "set the Helm value network.beside.serve to chosen or all".to_owned()
    } else if opts_in(&pod.fact.annotations) {
        format!("add {namespace} to the Helm value network.beside.optInNamespaces")
    } else if beside.depends_on_annotations(namespace.as_str()) {
        format!(
            "give the pod the annotation berth.io/vswitch with its subnet's name, or add {namespace} to the Helm value network.beside.namespaces,"
        )
    } else {
        format!("add {namespace} to the Helm value network.beside.namespaces")
    };
    let rest = format!(
        "because it is not chosen for Berth's network, so {request} has no effect; {remedy} and then {}",
        re_create_advice(pod)
    );
    Some((Reason::PodNotChosen, rest))
}

/// Describes the annotation, claim, template or rule through which this pod requests an address
/// from Berth, if there is one.
fn request(ledger: &Ledger, facts: &Facts, pod: &NamedPod) -> Option<String> {
    // If the pod has an allocation from Berth, it may have got what it requests on a secondary
    // interface.
    if has_allocation(ledger, pod) {
        return None;
    }
    if opts_in(&pod.fact.annotations) {
        return Some("its berth.io annotation".into());
    }
    let request = AddressRequest::of_pod(&Pod::reported(pod.clone(), facts), ledger);
    if let Part::Set(_, source) = &request.claim {
        return Some(format!("its request for a static address ({source})"));
    }
    // Ignore a rule that matches all pods, because it only sets defaults for the pods that Berth
    // serves.
    let rule = request.rule.filter(|rule| !rule.spec.selector.match_all)?;
    Some(format!("PodNetworking {}", rule.name))
}

/// Returns advice on how to move the pod to Berth's network.
///
/// `blocked` lists the nodes on which new pods still get the other network. If the pod's node is
/// among them, re-creating the pod would not help, so the advice is to fix the node first.
fn how_to_move(pod: &NamedPod, blocked: &BTreeSet<String>) -> String {
    let node = pod.fact.node.as_str();
    if blocked.contains(node) {
        format!(
            "first mend node {node} as `berthctl check` says, because no new pod there reaches Berth"
        )
    } else {
        re_create_advice(pod)
    }
}

fn re_create_advice(pod: &NamedPod) -> String {
    let object = format!("pod {} --namespace {}", pod.name, pod.namespace);
    match Kind::of(&pod.fact.owner) {
        _ if pod.fact.owner.is_empty() => format!(
            "re-create it with `kubectl get {object} --output yaml | kubectl replace --force --filename -`"
        ),
        Kind::Node => "re-create it with a change to its manifest on the node".into(),
        _ => format!("re-create it with `kubectl delete {object}`"),
    }
}

/// Returns the sentences that `berthctl explain` shows for a pod on another plugin's network, or
/// `None` if the pod is not on one.
pub fn explain(ledger: &Ledger, backend: &Backend, pod: &NamedPod) -> Option<Vec<String>> {
    let facts = backend.reads.facts();
    if !pod.fact.is_on_other_network(ledger) {
        return None;
    }
    let mut sentences = vec![format!(
        "The pod has {} from another network plugin.",
        joined(&pod.fact.addresses, " and ")
    )];
    let network = facts
        .pod_networks()
        .into_iter()
        .find(|candidate| candidate.cluster == pod.cluster);
    if let Some(beside) = network.as_ref().and_then(setting) {
        let blocked = blocked_nodes(ledger, backend);
        sentences.push(match finding(ledger, facts, Some(&beside), pod, &blocked) {
            Some(found) => format!("At present {}.", found.message),
            None if is_chosen(&beside, pod) => {
                format!(
                    "To move the pod to Berth's network, {}.",
                    how_to_move(pod, &blocked)
                )
            }
            None => {
                "The Helm value network.beside does not choose the pod for Berth's network.".into()
            }
        });
    }
    Some(sentences)
}

/// Returns the migration's progress for each cluster in which Berth runs beside another pod
/// network.
pub fn statuses(ledger: &Ledger, facts: &Facts) -> Vec<BesideStatus> {
    let mut networks = facts.pod_networks();
    networks.sort_by(|first, second| first.cluster.cmp(&second.cluster));
    let status_of = |network: &ClusterNetwork| {
        Some(status(ledger, facts, &network.cluster, &setting(network)?))
    };
    networks.iter().filter_map(status_of).collect()
}

fn status(ledger: &Ledger, facts: &Facts, cluster: &ClusterName, beside: &Beside) -> BesideStatus {
    let with_step = |step: &str| BesideStatus {
        cluster: cluster.to_string(),
        cidrs: beside.cidrs.clone(),
        serve: beside.serve.as_str().into(),
        next_step: step.into(),
        ..BesideStatus::default()
    };
    if ledger.is_recovering() {
        return with_step("finish the recovery; the pods cannot be counted until then");
    }
    let is_current = facts
        .live_age_ms(cluster)
        .is_some_and(|age_ms| age_ms <= CURRENT_MS);
    let Some(pods) = facts.current_pods(cluster, |_| true).filter(|_| is_current) else {
        return with_step(
            "check that berth-operator runs; the pods cannot be counted without its reports",
        );
    };
    let mut berth_pods = 0;
    let mut other_pods = 0;
    let mut starting = BTreeSet::new();
    let mut to_restart = BTreeSet::new();
    for pod in pods.iter().filter(|pod| !pod.fact.node.is_empty()) {
        let is_other = is_foreign(ledger, pod);
        // A pod on the other network with a secondary interface from Berth counts for both
        // networks, because it needs both plugins.
        let is_berths = pod.fact.has_address && !is_other || has_allocation(ledger, pod);
        berth_pods += u32::from(is_berths);
        other_pods += u32::from(is_other);
        if !is_berths && !is_other {
            starting.insert((&pod.namespace, &pod.name));
        } else if is_other == is_chosen(beside, pod) && !pod.fact.is_terminating {
            to_restart.insert((&pod.namespace, &pod.name));
        }
    }
    let obstacle = match beside.serve {
        _ if !to_restart.is_empty() => Some(format!("restart the pods that have yet to move ({} left)", to_restart.len())),
        Serve::Chosen => Some("keep both networks, or set the Helm value network.beside.serve=all to move every pod".into()),
        Serve::None => (berth_pods > 0).then(|| "wait until the last pods with an address from Berth have ended".into()),
        Serve::All if other_pods > 0 => Some("wait until the other network's last pods have ended".into()),
        // Also wait for pods that show no address yet, since they may be on the other network.
        // While a large image is pulled, a pod has its address long before its status shows it.
        Serve::All => starting.first().map(|(namespace, name)| {
            format!("wait until pod {namespace}/{name} shows its address, or delete it; it may be on the other network")
        }).or_else(|| unserved_node(ledger, facts, cluster)),
    };
    let done = if beside.serve == Serve::All {
        "no pod is left on the other network, so its plugin can be removed once `berthctl check` passes; after that, set the Helm values \
         network.beside.cidrs=none,network.beside.serve=all"
    } else {
        "no pod is on Berth's network, so Berth can be uninstalled; to use it instead, set the Helm value network.beside.serve=chosen"
    };
    let namespaces = BTreeSet::from_iter(
        to_restart
            .iter()
            .map(|(namespace, _)| namespace.to_string()),
    );
    let names = to_restart
        .iter()
        .map(|(namespace, name)| format!("{namespace}/{name}"));
    BesideStatus {
        berth_pods: Some(berth_pods),
        other_pods: Some(other_pods),
        pods_to_restart: names.take(LISTED_MAX).collect(),
        namespaces_to_restart: namespaces.into_iter().take(LISTED_MAX).collect(),
        can_remove_other_plugin: obstacle.is_none() && beside.serve == Serve::All,
        can_uninstall_berth: obstacle.is_none() && beside.serve == Serve::None,
        ..with_step(obstacle.as_deref().unwrap_or(done))
    }
}

/// Returns advice about a node that Berth does not serve yet, and that would have no pod network
/// without the other plugin.
fn unserved_node(ledger: &Ledger, facts: &Facts, cluster: &ClusterName) -> Option<String> {
    let nodes = facts.scheduling_nodes(cluster);
    let node = nodes
        .iter()
        .find(|node| node.is_supported && ledger.node_named(&node.name).is_none())?;
    Some(format!(
        "run berth-agent on node {}, which still needs the other plugin",
        node.name
    ))
}
