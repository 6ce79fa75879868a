//! Which of the pods' connections get the node's address. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::kernel::nftables::{Chain, Field, Rule, Step};
use crate::pods::plan::is_like;
use crate::{Address, DEVICE, Mode, Outside, PodRanges, Request};

const CHAIN: &str = "to_outside";

#[derive(Clone, Debug, Default)]
pub struct Masquerading {
    /// The masqueraded subnets of the node's pods, each with its exempt destinations.
    pub subnets: BTreeMap<IpNet, Vec<IpNet>>,
    /// Pods see each other's own addresses.
    peers: PodRanges,
}

/// `outside`: the subnets' settings.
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
                // `ipMasq` alone spares all of a routed pod's subnet, whose hosts reach the pod by proxy ARP.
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

    /// Whether a new connection from this pod is masqueraded, unless it takes the tunnel.
    pub fn hides(&self, pod: IpAddr, to: IpAddr) -> bool {
        let mut subnets = self.subnets.iter();
        !self.peers.is_pod(to)
            && subnets.any(|(subnet, exempt)| {
                subnet.contains(&pod) && !exempt.iter().any(|cidr| cidr.contains(&to))
            })
    }

    /// For a NAT chain at the hook `postrouting`. They lead to [`Self::chain`].
    pub fn jumps(&self, pod_links: &str) -> Vec<Rule> {
        let jump = |subnet: &IpNet| {
            let is_ipv6 = subnet.addr().is_ipv6();
            let mut steps = self.peers.matches_in(*subnet, Field::Source { is_ipv6 });
            steps.extend([
                // Guests, other plugins' pods and the node itself may have addresses in the subnet too.
                Field::InputName.is_named(pod_links),
                !Field::OutputName.is_named(DEVICE),
                Step::Jump(CHAIN.into()),
            ]);
            Rule::from(steps)
        };
        self.subnets.keys().map(jump).collect()
    }

    /// One rule for each exception, because the kernel limits a rule's length.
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
            for &to in exempt.iter().filter(|to| is_like(to.addr(), subnet.addr())) {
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
