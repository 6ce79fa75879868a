//! Plans the work on the nodes: the DaemonSet that removes Berth from them (the clean-up), and the
//! DaemonSet that deletes Berth's data. This module does no I/O. As in the module `plan`, `Err`
//! holds the next step.
//!
//! A clean-up pod becomes ready when no pod on its node uses Berth. When the clean-up pod
//! terminates, it removes the node's overlay tunnel. Pods on other nodes might still need that
//! tunnel, so the DaemonSet must stay until all clean-up pods are ready.

use k8s_openapi::api::core::v1::{ContainerState, Pod};

use super::facts::{Facts, Obstacle, Outcome, Step};
use super::inventory::Inventory;
use super::names::{CLEAN_UP, DAEMON_SET, PURGE, Part, SYSTEM};
use super::object::{Object, node_of};
use crate::kubernetes::pod::is_ready;

/// Cleans the nodes. It does not wait for a node that is down, or whose pods still use Berth.
pub fn clean(facts: &Facts) -> Result<Outcome, Step> {
    let inventory = &facts.inventory;
    if let Some(namespace) = &facts.progress.clean_up_namespace {
        return follow(inventory, namespace);
    }
    // Keep an earlier run's DaemonSet if it has a ready pod. Stopping that pod would remove its
    // node's overlay tunnel, which pods on other nodes may still need.
    let is_outdated = |object: &Object| {
        let namespace = object.id.namespace.as_deref();
        !namespace.is_some_and(|namespace| has_working_clean_up(inventory, namespace))
    };
    let outdated = inventory.deletion(|part, object| part == Part::CleanUp && is_outdated(object));
    if let Some(deletion) = outdated {
        return Err(Step::Delete(deletion));
    }
    Err(match working_clean_up(inventory) {
        Some(namespace) => Step::AdoptCleanUp(namespace.to_owned()),
        None => Step::StartCleanUp(choose_namespace(facts)?),
    })
}

/// Returns the namespace in which a clean-up has a ready pod.
pub fn working_clean_up(inventory: &Inventory) -> Option<&str> {
    let mut namespaces = [SYSTEM, inventory.home.as_str()].into_iter();
    namespaces.find(|namespace| has_working_clean_up(inventory, namespace))
}

fn has_working_clean_up(inventory: &Inventory, namespace: &str) -> bool {
    let set = inventory.find_in(namespace, DAEMON_SET, CLEAN_UP);
    let rollout = set
        .filter(|set| !set.is_terminating())
        .and_then(Object::rollout);
    rollout.is_some_and(|status| status.number_ready > 0)
}

/// Returns somebody else's object that the clean-up would overwrite if it ran in `namespace`.
pub fn name_taken<'a>(inventory: &'a Inventory, namespace: &str) -> Option<&'a Object> {
    let mut foreign = inventory.foreign(&[Part::CleanUp, Part::Purge]);
    foreign.find(|object| object.is_in(namespace))
}

/// Chooses the namespace for the pods that work on the nodes. Berth's own namespace is preferred,
/// because it has already admitted the agents' pods and holds the image pull secrets.
fn choose_namespace(facts: &Facts) -> Result<String, Step> {
    let inventory = &facts.inventory;
    let home = &inventory.home;
    let admits = |namespace: &str| match facts.progress.admissions.get(namespace) {
        Some(is_admitted) => Ok(*is_admitted),
        None => Err(Step::TryAdmission(namespace.to_owned())),
    };
    let is_active = inventory.is_namespace_active();
    if name_taken(inventory, home).is_some() {
        return Ok(SYSTEM.to_owned());
    }
    if is_active && admits(home)? {
        return Ok(home.clone());
    }
    if name_taken(inventory, SYSTEM).is_none() && admits(SYSTEM)? {
        return Ok(SYSTEM.to_owned());
    }
    match inventory.namespace() {
        // Use Berth's namespace even if the dry run was refused. The dry run creates the pod as
        // the current user. An admission policy might refuse that, but still let the DaemonSet
        // controller create the same pod.
        Some(_) if is_active => Ok(home.clone()),
        Some(_) => Err(Step::wait(format!(
            "the namespace {home} is still being deleted"
        ))),
        None => Err(Step::CreateNamespace),
    }
}

/// Waits for the clean-up that runs in `namespace`, and deletes it when it has finished.
fn follow(inventory: &Inventory, namespace: &str) -> Result<Outcome, Step> {
    let mut pods = inventory.pods(namespace, "cleanup");
    let deletion =
        inventory.deletion(|part, object| part == Part::CleanUp && object.is_in(namespace));
    let Some(set) = inventory.find_in(namespace, DAEMON_SET, CLEAN_UP) else {
        // The DaemonSet is gone, but its pods do the last stage of the clean-up while they
        // terminate. Wait for them, except on nodes that are down.
        pods.retain(|pod| !inventory.is_node_down(pod));
        await_end_of(pods)?;
        return deletion.map_or(Ok(Outcome::Clean), |rest| Err(Step::Delete(rest)));
    };
    pods.retain(|pod| is_owned_by(pod, set));
    let desired = set.rollout().map(|status| status.desired_number_scheduled);
    let has_all_pods = desired.is_some_and(|count| pods.len() >= count as usize);
    pods.retain(|pod| !is_ready(pod));
    if has_all_pods && pods.is_empty() {
        // Normally the DaemonSet deletes itself, but one that was an Argo CD hook does not.
        let finishing = || Step::wait("the clean-up is finishing".to_owned());
        return Err(deletion.map_or_else(finishing, Step::Delete));
    }
    let (down, up): (Vec<&Pod>, Vec<&Pod>) =
        pods.iter().partition(|pod| inventory.is_node_down(pod));
    let busy = up.iter().copied().find(|pod| !waits_for_pods(pod));
    if busy.is_some() || !has_all_pods {
        return Err(wait_for(set, busy));
    }
    let nodes = |pods: Vec<&Pod>| pods.iter().map(|pod| node_of(pod).to_owned()).collect();
    Ok(Outcome::Waiting {
        namespace: namespace.to_owned(),
        in_use: nodes(up),
        down: nodes(down),
    })
}

/// Deletes Berth's data on every node.
pub fn purge(facts: &Facts) -> Result<(), Step> {
    let inventory = &facts.inventory;
    let Some(namespace) = &facts.progress.purge_namespace else {
        return Err(Step::StartPurge(choose_namespace(facts)?));
    };
    let pods = inventory.pods(namespace, "purge");
    if facts.progress.has_purged_nodes {
        return await_end_of(pods);
    }
    let set = inventory.find_in(namespace, DAEMON_SET, PURGE);
    let deletion = inventory.deletion(|part, _| part == Part::Purge);
    let Some((set, deletion)) = set.zip(deletion) else {
        return Err(Step::refuse(
            format!("the DaemonSet {namespace}/{PURGE} was deleted before it had finished"),
            "make sure that nothing installs Berth again, and run this command again",
        ));
    };
    let rollout = set.rollout();
    if rollout.is_some_and(|status| status.number_ready == status.desired_number_scheduled) {
        return Err(Step::FinishPurge(deletion));
    }
    Err(wait_for(set, pods.into_iter().find(|pod| !is_ready(pod))))
}

/// Waits until `pods` are gone.
pub fn await_end_of(pods: Vec<&Pod>) -> Result<(), Step> {
    pods.first().map_or(Ok(()), |pod| {
        Err(Step::wait(format!(
            "the pod {} is still stopping",
            full_name(pod)
        )))
    })
}

fn is_owned_by(pod: &Pod, set: &Object) -> bool {
    let mut owners = pod.metadata.owner_references.iter().flatten();
    owners.any(|owner| Some(&owner.uid) == set.metadata.uid.as_ref())
}

/// Returns the names and states of the pod's init containers.
fn init_states(pod: &Pod) -> impl Iterator<Item = (&str, &ContainerState)> {
    let statuses = pod
        .status
        .iter()
        .flat_map(|status| &status.init_container_statuses);
    statuses
        .flatten()
        .filter_map(|status| Some((status.name.as_str(), status.state.as_ref()?)))
}

/// Returns true if this clean-up pod is waiting for other pods on its node that still use Berth.
/// The init container `start` reports the number of such pods in its termination message.
fn waits_for_pods(pod: &Pod) -> bool {
    let state =
        |wanted| init_states(pod).find_map(|(name, state)| (name == wanted).then_some(state));
    let message = state("start").and_then(|state| state.terminated.as_ref()?.message.as_ref());
    let count = message.and_then(|message| message.parse::<usize>().ok());
    count > Some(0) && state("wait").is_some_and(|state| state.running.is_some())
}

/// Waits for a DaemonSet that has not finished. `pod` is one of its pods that is not ready, if any.
fn wait_for(set: &Object, pod: Option<&Pod>) -> Step {
    let Some(pod) = pod else {
        return Step::Wait(Obstacle::MissingPods {
            set: set.id.clone(),
            uid: set.metadata.uid.clone().unwrap_or_default(),
        });
    };
    let message =
        init_states(pod).find_map(|(_, state)| state.waiting.as_ref()?.message.as_deref());
    let reason = message.unwrap_or("see its events and logs");
    Step::wait(format!("the pod {} is not ready: {reason}", full_name(pod)))
}

fn full_name(pod: &Pod) -> String {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    format!("{namespace}/{name}")
}
