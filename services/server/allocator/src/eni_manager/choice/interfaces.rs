//! Parses the annotation in which a pod lists its interfaces, so that the pod's first ADD can
//! allocate addresses for all of them at once.

use super::Allocations;
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use berth_domain::apply::check_interfaces;
use berth_domain::id::*;
use berth_domain::outcome::Refusal;
use berth_domain::row::{Allocation, BOUND_AHEAD};
use berthd_facts::Lookup;
use berthd_facts::annotations::INTERFACES_ANNOTATION;
use berthd_replica::failure::Failure;
use berthd_replica::request::Allocate;
use std::sync::Arc;

/// Returns an ADD request for each of the other interfaces that the pod lists in its annotation.
pub(in crate::eni_manager) fn sibling_requests(
    add: &Add,
    world: &World<'_>,
) -> Result<Vec<Allocate>, Failure> {
    let pod = &add.request.pod;
    if pod.name.as_str().is_empty() {
        return Ok(Vec::new());
    }
    let from_runtime =
        { add.request.annotations.as_ref() }.and_then(|own| own.get(INTERFACES_ANNOTATION));
    let by_facts = || {
        let last = world.facts.last_known_pod(&add.key.cluster, pod);
        let fact = match world.facts.pod(&add.key.cluster, &pod.namespace, &pod.name) {
            Lookup::Known(fact, _) => Some(fact),
            _ => last,
        };
        fact?.annotations.get(INTERFACES_ANNOTATION).cloned()
    };
    let Some(text) = from_runtime.cloned().or_else(by_facts) else {
        return Ok(Vec::new());
    };
    let mut requests = parse_interface_list(&add.request, &text).map_err(refused)?;
    for name in requests
        .iter_mut()
        .filter_map(|request| request.vswitch.as_mut())
    {
        if let Ok(meant) = VSwitchName::new(world.view.vswitch_meant(name.as_str())) {
            *name = meant;
        }
    }
    Ok(requests)
}

fn parse_interface_list(first: &Allocate, text: &str) -> Result<Vec<Allocate>, String> {
    let entries = text
        .split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty());
    let requests: Result<Vec<Allocate>, String> =
        entries.map(|entry| parse_entry(first, entry)).collect();
    let mut requests = requests?;
    requests.retain(|request| !is_same_interface(&request.key, &first.key));
    let all: Vec<_> = std::iter::once(first)
        .chain(&requests)
        .map(|request| (&request.key, &request.pod, &request.boot))
        .collect();
    match check_interfaces(&all) {
        Ok(()) => Ok(requests),
        Err(Refusal::Invalid { reason, .. }) => Err(format!(
            "{reason} (the list also includes the interface being set up, {}@{})",
            first.key.network, first.key.interface
        )),
        Err(other) => Err(other.to_string()),
    }
}

/// Parses one entry of the annotation, such as "storage@net1=vsw-storage" (network, interface and
/// optional vSwitch). A Multus-style "namespace/" prefix on the network is ignored.
fn parse_entry(first: &Allocate, entry: &str) -> Result<Allocate, String> {
    let (place, vswitch) = match entry.split_once('=') {
        Some((place, vswitch)) => (place, Some(vswitch.trim())),
        None => (entry, None),
    };
    let (network, interface) = place.split_once('@').ok_or_else(|| {
        format!("{entry:?} names no interface: write network@interface, as in storage@net1")
    })?;
    let network = network.rsplit('/').next().unwrap_or(network);
    let wrong = |error: Error| format!("{entry:?}: {error}");
    Ok(Allocate {
        key: AttachmentKey {
            network: NetworkName::new(network.trim()).map_err(wrong)?,
            interface: InterfaceName::new(interface.trim()).map_err(wrong)?,
            ..first.key.clone()
        },
        vswitch: vswitch.map(VSwitchName::new).transpose().map_err(wrong)?,
        requested: Vec::new(),
        offered: Vec::new(),
        plugin: None,
        definition: None,
        ..first.clone()
    })
}

/// Returns true if both keys refer to the same interface of the same sandbox, even if their network
/// names differ.
pub(in crate::eni_manager) fn is_same_interface(
    key: &AttachmentKey,
    other: &AttachmentKey,
) -> bool {
    (&key.cluster, &key.container, &key.interface)
        == (&other.cluster, &other.container, &other.interface)
}

/// Returns the allocation that was made in advance for the ADD's interface, if any. The network
/// name is not compared, because the pod's annotation may use a different name than the CNI
/// configuration.
pub(super) fn allocation_made_ahead<'a>(
    add: &Add,
    allocations: &'a Allocations,
) -> Option<&'a Arc<Allocation>> {
    // The runtime sets up the cluster network first, so that interface is never allocated in
    // advance.
    if add.key.is_of_cluster_network() {
        return None;
    }
    let is_it = |row: &&Arc<Allocation>| {
        row.parameters == BOUND_AHEAD
            && is_same_interface(&row.key, &add.key)
            && row.pod == add.request.pod
    };
    allocations.values().find(is_it)
}

/// Checks an allocation that was made in advance against the ADD that has now arrived for that
/// interface. The allocation was based on the pod's annotation only. The network's configuration
/// may have further restrictions.
pub(super) fn check_allocation_made_ahead(
    add: &Add,
    bound: &Allocation,
    world: &World<'_>,
) -> Result<(), Failure> {
    let request = &add.request;
    if bound.parameters != BOUND_AHEAD {
        return Ok(());
    }
    let vswitch = world.view.vswitch_by_id(bound.vswitch);
    let from = vswitch.map_or("", |row| row.name.as_str());
    let network = &add.key.network;
    let interface = &add.key.interface;
    match &request.vswitch {
        Some(asked) if asked.as_str() != from => {
            return Err(refused(format!(
                "{interface} got its address from vSwitch {from}, but network {network} uses vSwitch {asked}; write \
                 {network}@{interface}={asked} in this annotation"
            )));
        }
        _ => {}
    }
    if let Some(address) = bound.addresses.iter().find(|at| !add.may_have(**at)) {
        return Err(refused(format!(
            "{interface} got {address} together with the pod's other interfaces, but that is outside the ranges of network {network}; \
             remove {interface} from this annotation"
        )));
    }
    let mut requested = request.requested.iter();
    match requested.find(|address| !bound.addresses.contains(address)) {
        None => Ok(()),
        Some(address) => Err(refused(format!(
            "{interface} already got an address together with the pod's other interfaces, so it cannot request {address}; remove \
             {interface} from this annotation"
        ))),
    }
}

fn refused(reason: String) -> Failure {
    let field = INTERFACES_ANNOTATION;
    Failure::Refused(Refusal::Invalid { field, reason })
}

#[cfg(test)]
mod tests {
    use super::*;
    use berthd_replica::samples::add;

    fn places(text: &str) -> Result<Vec<String>, String> {
        let place = |request: &Allocate| {
            let vswitch = request.vswitch.as_ref().map_or("", VSwitchName::as_str);
            format!(
                "{}@{} {vswitch}",
                request.key.network, request.key.interface
            )
        };
        Ok(parse_interface_list(&add("c1", "n1"), text)?
            .iter()
            .map(place)
            .collect())
    }

    /// Promise: a list is read as Multus writes it, with a vSwitch where one is named, and without the interface that asks.
    #[test]
    fn a_list_is_read() {
        let text = "by-definition@eth0, storage@net1, kube-system/backup@net2=vsw-b,";
        assert_eq!(
            places(text),
            Ok(vec!["storage@net1 ".into(), "backup@net2 vsw-b".into()])
        );
        assert_eq!(places(""), Ok(Vec::new()));
    }

    /// Promise: what makes no sense is refused with what is wrong and where.
    #[test]
    fn nonsense_is_told() {
        let many: Vec<String> = (1..=16).map(|number| format!("n@net{number}")).collect();
        for (text, reason) in [
            ("storage", "\"storage\" names no interface"),
            ("storage@a:b", "interface has the invalid character ':'"),
            ("storage@averyverylongname", "interface has 17 bytes"),
            ("a@net1, b@net1", "net1 is listed twice"),
            ("a@net1=", "vswitch name is empty"),
            (&many.join(","), "must have 1 to 16 entries, but has 17"),
        ] {
            let said = places(text).expect_err("refused");
            assert!(said.contains(reason), "{text}: {said}");
        }
    }
}
