//! Warns about the side effects of running Berth beside another pod network. Pods that move to
//! Berth lose the other network's policies and encryption. Berth's tunnel can also conflict with
//! Calico.

use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_proto::v1::BesideFact;
use berthd_facts::Facts;
use ipnet::IpNet;
use std::collections::BTreeSet;

const CALICO_VXLAN_PORT: u16 = 4789;

pub(crate) fn findings(ledger: &Ledger, facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    for network in facts.pod_networks() {
        if let Some(beside) = &network.fact.beside {
            let endpoints = ledger.nodes().filter_map(|node| node.endpoint.as_ref());
            let lans = endpoints.flat_map(|endpoint| &endpoint.networks);
            let subject = Subject::named(Kind::Cluster, &network.cluster);
            found.extend(of_network(&subject, beside, &lans.copied().collect()));
            let mut endpoints = ledger.nodes().filter_map(|node| node.endpoint.as_ref());
            found.extend(
                endpoints.find_map(|endpoint| of_port(&subject, beside, endpoint.vxlan_port)),
            );
        }
    }
    found
}

fn of_network(subject: &Subject, beside: &BesideFact, lans: &BTreeSet<IpNet>) -> Vec<Finding> {
    let finding = |reason, message| Finding::new(reason, subject.clone(), message);
    let mut found = Vec::new();
    for kind in &beside.policy_kinds {
        let message = format!(
            "the cluster has {kind}, which are not enforced for pods on Berth's network; list them with \
             `kubectl get {kind} --all-namespaces`, write NetworkPolicies for those pods, and acknowledge this finding"
        );
        found.push(finding(Reason::OtherPoliciesNotEnforced, message).with_detail(kind));
    }
    if !beside.encryption.is_empty() {
        let message = format!(
            "the other pod network encrypts with {}, but traffic to and from pods on Berth's network crosses the nodes' \
             network unencrypted; use TLS for those pods or leave them on the other network, and acknowledge this finding",
            beside.encryption
        );
        found.push(finding(Reason::TrafficNotEncrypted, message));
    }
    let addresses = beside.calico_addresses.iter();
    if let Some((address, node)) = addresses
        .filter(|(address, _)| is_on_tunnel(address, lans))
        .min()
    {
        let message = format!(
            "Calico has detected {address} on the device vxlan.berth of node {node}, so its CrossSubnet pools lose their direct \
             routes; set calico-node's IP_AUTODETECTION_METHOD and IP6_AUTODETECTION_METHOD to skip-interface=berth, or to interface=NAME"
        );
        found.push(finding(Reason::CalicoDetectsTunnel, message));
    }
    found
}

fn of_port(subject: &Subject, beside: &BesideFact, port: u16) -> Option<Finding> {
    (port == CALICO_VXLAN_PORT && !beside.calico_addresses.is_empty()).then(|| {
        let message = format!(
            "Calico with VXLAN drops UDP port {port} from hosts that it does not know, so nodes that join after its removal cannot reach \
             Berth's pods; set the Helm value network.vxlanPort to another open port, or reboot each node after the removal. If Calico \
             uses no VXLAN, acknowledge this finding"
        );
        Finding::new(Reason::CalicoFiltersTunnel, subject.clone(), message)
    })
}

/// Returns true if the node address that Calico has auto-detected is the one on Berth's tunnel
/// device.
///
/// That device has the node's address with a host prefix (/32 or /128). On some clouds the uplink
/// has such a prefix too, but then the address is not inside any of the `lans`.
fn is_on_tunnel(address: &str, lans: &BTreeSet<IpNet>) -> bool {
    address.parse::<IpNet>().is_ok_and(|host| {
        host.prefix_len() == host.max_prefix_len()
            && lans.iter().any(|lan| *lan != host && lan.contains(&host))
    })
}

#[cfg(test)]
mod tests {
    use super::{BesideFact, Subject, of_network};
    use berth_conventions::kind::Kind;
    use berth_conventions::reason::Severity;

    /// Promise: each side effect is a warning, which passes `check`. Calico on the uplink is no finding (the control).
    #[test]
    fn side_effects_are_warnings() {
        let lans = ["198.51.100.0/24", "192.0.2.7/32"].map(|lan| lan.parse().expect("a CIDR"));
        let severities = |fact: &BesideFact| {
            let found = of_network(
                &Subject::named(Kind::Cluster, "default"),
                fact,
                &lans.into(),
            );
            Vec::from_iter(found.iter().map(|one| one.severity()))
        };
        let mut fact = BesideFact::default();
        fact.calico_addresses
            .insert("198.51.100.10/24".into(), "a".into());
        fact.calico_addresses
            .insert("192.0.2.7/32".into(), "b".into());
        assert!(severities(&fact).is_empty());
        fact.calico_addresses
            .insert("198.51.100.11/32".into(), "c".into());
        fact.policy_kinds
            .push("ciliumnetworkpolicies.cilium.io".into());
        fact.encryption = "Calico's WireGuard".into();
        assert_eq!(severities(&fact), [Severity::Warning; 3]);
    }

    /// Promise: only Calico together with its own port is warned of.
    #[test]
    fn calicos_port_is_a_finding() {
        let subject = Subject::named(Kind::Cluster, "default");
        let mut fact = BesideFact::default();
        assert!(super::of_port(&subject, &fact, 4789).is_none());
        fact.calico_addresses
            .insert("192.0.2.7/24".into(), "a".into());
        assert!(super::of_port(&subject, &fact, 4789).is_some());
        assert!(super::of_port(&subject, &fact, 4790).is_none());
    }
}
