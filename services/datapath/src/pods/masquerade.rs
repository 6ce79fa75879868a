//! Decides which of the pods' connections are masqueraded to the node's address. This module does
//! no I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::kernel::nftables::{Chain, Field, Rule, Step};
use crate::pods::plan::is_same_family;
use crate::{Address, DEVICE, Mode, Outside, PodRanges, Request};

const CHAIN: &str = "to_outside";

#[derive(Clone, Debug, Default)]
pub struct Masquerading {
    /// Maps each masqueraded subnet of the local pods to the destinations that are exempt from
    /// masquerading.
    pub subnets: BTreeMap<IpNet, Vec<IpNet>>,
    /// The ranges that contain pods. Connections between pods are never masqueraded.
    peers: PodRanges,
}

/// Returns true if the pod's connections from `address` to outside hosts are masqueraded. `outside`
/// holds the subnets' settings, which override the pod's CNI configuration.
pub fn applies(request: &Request, address: &Address, outside: &BTreeMap<IpNet, Outside>) -> bool {
    match outside.get(&address.address.trunc()) {
        Some(settings) if matches!(request.mode, Mode::Routed | Mode::Overlay) => {
            settings.masquerades(request.masquerade)
        }
        _ => request.masquerade,
    }
}

impl Masquerading {
    pub fn new(
        requests: &[&Request],
        outside: &BTreeMap<IpNet, Outside>,
        mut peers: PodRanges,
    ) -> Self {
        let mut subnets = BTreeMap::new();
        for request in requests {
            for own in request
                .addresses
                .iter()
                .filter(|own| applies(request, own, outside))
            {
                let subnet = own.address.trunc();
                // If the subnet has no settings, masquerading comes only from `ipMasq` in the CNI
                // configuration. In that case, do not masquerade a routed pod's traffic to other
                // hosts in its own subnet. Those hosts reach the pod directly through proxy ARP.
                let is_spared = request.mode == Mode::Routed && peers.is_shared(subnet.addr());
                subnets
                    .entry(subnet)
                    .or_insert_with(|| match outside.get(&subnet) {
                        Some(settings) => settings.exempt.clone(),
                        None => Vec::from_iter(is_spared.then_some(subnet)),
                    });
                peers.add_pod(own.address);
            }
        }
        Self { subnets, peers }
    }

    /// Returns true if a new connection from `pod` to `to` is masqueraded, assuming that it does
    /// not go through the tunnel.
    pub fn is_masqueraded(&self, pod: IpAddr, to: IpAddr) -> bool {
        let mut subnets = self.subnets.iter();
        !self.peers.is_pod(to)
            && subnets.any(|(subnet, exempt)| {
                subnet.contains(&pod) && !exempt.iter().any(|cidr| cidr.contains(&to))
            })
    }

    /// Builds the rules that jump to [`Self::chain`] for packets from masqueraded pods. They belong
    /// in a NAT chain at the `postrouting` hook.
    pub fn jumps(&self, pod_links: &str) -> Vec<Rule> {
        let jump = |subnet: &IpNet| {
            let is_ipv6 = subnet.addr().is_ipv6();
            let mut steps = self.peers.matches_in(*subnet, Field::Source { is_ipv6 });
            steps.extend([
                // Also require a pod's veth as the input interface. Virtual machines, other
                // plugins' pods and the node itself may have addresses in the same subnet.
                Field::InputName.is_named(pod_links),
                !Field::OutputName.is_named(DEVICE),
                Step::Jump(CHAIN.into()),
            ]);
            Rule::from(steps)
        };
        self.subnets.keys().map(jump).collect()
    }

    /// Builds the chain that masquerades all connections except the exempt ones. Each exemption is
    /// a separate rule, because the kernel limits the length of a rule.
    pub fn chain(&self) -> Chain {
        let mut rules = Vec::new();
        if self.subnets.is_empty() {
            return Chain::regular(CHAIN, rules);
        }
        for is_ipv6 in [false, true] {
            for to_pod in self.peers.matches(is_ipv6, Field::Destination { is_ipv6 }) {
                rules.push(Rule::from([Step::family(is_ipv6), to_pod, Step::Return]));
            }
        }
        for (&subnet, exempt) in &self.subnets {
            for &to in exempt
                .iter()
                .filter(|to| is_same_family(to.addr(), subnet.addr()))
            {
                let family = Step::family(subnet.addr().is_ipv6());
                rules.push(Rule::from([
                    family,
                    Step::source(subnet),
                    Step::destination(to),
                    Step::Return,
                ]));
            }
        }
        rules.push(Rule::from([Step::Masquerade]));
        Chain::regular(CHAIN, rules)
    }
}
