//! Works out which egress claim provides the source address when a pod connects to a given host.
//! The input is the configuration that the pod's node has reported as applied, and the calculation
//! uses the same rule as that node.

use berth_domain::Ledger;
use berth_domain::address::egress::{EVERYWHERE, Scope, subtract};
use berth_domain::address::{AddressRange, merge, parse};
use berth_domain::row::Allocation;
use berth_proto::v1::{EgressAssignment, SyncEgressRequest};
use berthd_leader::egress::{EgressController, Verdict};
use ipnet::IpNet;
use std::net::IpAddr;

/// The egress claims that one node has applied, oldest first.
#[derive(Debug, Default)]
pub(crate) struct NodeClaims {
    claims: Vec<EgressAssignment>,
    connected: Vec<IpNet>,
    /// The addresses of all nodes. Connections to these addresses never get an egress claim's
    /// source address.
    nodes: Vec<IpNet>,
}

/// Shows which egress claim one pod uses for which destination hosts outside the cluster.
#[derive(Debug)]
pub(crate) struct Coverage<'a> {
    /// The claims that apply to at least one host, oldest first.
    pub shares: Vec<Share<'a>>,
    /// The hosts to which no claim applies.
    pub uncovered: Vec<IpNet>,
    /// The hosts that are uncovered only because they are directly connected to the node.
    pub connected: Vec<IpNet>,
}

/// The hosts to which one egress claim applies.
#[derive(Debug)]
pub(crate) struct Share<'a> {
    pub claim: &'a EgressAssignment,
    pub hosts: Vec<IpNet>,
}

impl NodeClaims {
    /// Reads the applied egress claims from a node's report. Returns `None` if the report does not
    /// tell which rules are in the node's kernel.
    pub fn from_report(ledger: &Ledger, report: &SyncEgressRequest) -> Option<Self> {
        let applied = report.applied.as_ref()?;
        // If an agent had to leave its earlier rules in place, it reports revision 0. We then
        // cannot tell which rules are active.
        if applied.revision == 0 && !applied.claims.is_empty() {
            return None;
        }
        let endpoints = ledger.nodes().flat_map(|node| &node.endpoint);
        let registered = endpoints.flat_map(|endpoint| endpoint.addresses.iter().copied());
        let listed = applied.node_addresses.iter();
        let further = listed.flat_map(|node| addresses(&node.addresses));
        Some(Self {
            claims: applied.claims.clone(),
            connected: networks(&report.connected_networks),
            nodes: registered.chain(further).map(IpNet::from).collect(),
        })
    }

    /// Returns the egress claims that are applied on the node of the allocation `row`. If the
    /// leader does not know what that node has applied, this returns `None`. But if no egress claim
    /// can select the allocation's pod, the result is an empty list instead.
    pub fn for_pod(ledger: &Ledger, egress: &EgressController, row: &Allocation) -> Option<Self> {
        let known = egress.read(|plan| match plan.node_networks.report(row.node) {
            Some(report) => Self::from_report(ledger, report),
            // The node has not reported yet. Without a report, a pod is allowed to start
            // (`Verdict::Start`) only if no egress claim selects it. So for such a pod, an empty
            // list of claims is correct.
            None => (plan.verdict(row.generation) == Verdict::Start).then(Self::default),
        });
        known.or_else(|| ledger.egress_claims().next().is_none().then(Self::default))
    }

    /// Returns true if the node applies the named claim to the pod with this container ID.
    pub fn applies(&self, claim: &str, container_id: &str) -> bool {
        let named = self.claims.iter().filter(|known| known.claim == claim);
        let mut pods = named.flat_map(|known| &known.pods);
        pods.any(|pod| pod.container_id == container_id)
    }

    /// Works out which egress claim the pod with this container ID uses for which destination
    /// hosts. `families` holds the address space to consider, such as `0.0.0.0/0` for IPv4.
    pub fn coverage(&self, container_id: &str, families: &[IpNet]) -> Coverage<'_> {
        let mut shares = Vec::new();
        let mut uncovered = families.to_vec();
        let mut connected = Vec::new();
        for claim in &self.claims {
            if claim
                .pods
                .iter()
                .all(|pod| pod.container_id != container_id)
            {
                continue;
            }
            // A claim does not apply to the networks that are directly connected to the node. The
            // one exception is the network that contains the claim's own address. The node reports
            // a single list of connected networks for all claims, so remove this claim's network
            // from that list here.
            let addresses = addresses(&claim.addresses);
            let mut others = self.connected.clone();
            others.retain(|network| !addresses.iter().any(|own| network.contains(own)));
            let allowed = Scope {
                destinations: &networks(&claim.destinations),
                except: &networks(&claim.except),
                connected: &[],
            };
            let scope = Scope {
                connected: &others,
                ..allowed
            };
            let covered = scope.hosts();
            connected.extend(subtract(&allowed.hosts(), &covered));
            let mut hosts = intersect(&uncovered, &covered);
            // Drop a network that consists only of node addresses, because claims do not apply to
            // nodes. Do not cut node addresses out of larger networks, because that would make
            // every description very long.
            hosts.retain(|network| !subtract(&[*network], &self.nodes).is_empty());
            uncovered = subtract(&uncovered, &hosts);
            shares.extend((!hosts.is_empty()).then_some(Share { claim, hosts }));
        }
        Coverage {
            shares,
            connected: intersect(&connected, &uncovered),
            uncovered,
        }
    }
}

impl Share<'_> {
    /// Returns the claim's address in the same IP family as `like`.
    pub fn address(&self, like: IpAddr) -> Option<IpAddr> {
        let mut all = addresses(&self.claim.addresses).into_iter();
        all.find(|address| address.is_ipv6() == like.is_ipv6())
    }
}

pub(super) fn addresses(texts: &[String]) -> Vec<IpAddr> {
    texts.iter().flat_map(|text| parse::address(text)).collect()
}

fn networks(texts: &[String]) -> Vec<IpNet> {
    texts.iter().flat_map(|text| parse::network(text)).collect()
}

/// Returns the network that contains all addresses of the same IP family as `address`.
pub(crate) fn family_of(address: IpAddr) -> IpNet {
    EVERYWHERE[usize::from(address.is_ipv6())]
}

/// Returns the addresses that are in both lists.
pub(crate) fn intersect(first: &[IpNet], second: &[IpNet]) -> Vec<IpNet> {
    subtract(first, &subtract(first, second))
}

/// Describes `hosts`, which is a subset of the address space `families`. The text lists either the
/// included hosts ("the hosts in 10.20.0.0/24") or the excluded ones ("outside hosts except
/// 10.20.0.0/24"), whichever is shorter.
pub(crate) fn describe(hosts: &[IpNet], families: &[IpNet]) -> String {
    let included = list(hosts);
    let excluded = list(&subtract(families, hosts));
    if excluded.is_empty() {
        "outside hosts".into()
    } else if excluded.len() < included.len() {
        format!("outside hosts except {excluded}")
    } else {
        format!("the hosts in {included}")
    }
}

/// Formats a sorted list of networks as text. Three or more adjacent networks are written as one
/// range of addresses.
pub(crate) fn list(networks: &[IpNet]) -> String {
    let ranges = networks.iter().map(|network| AddressRange {
        first: network.network(),
        last: network.broadcast(),
    });
    let mut texts = Vec::new();
    for range in merge(ranges.collect()) {
        let is_inside = |network: &&IpNet| (range.first..=range.last).contains(&network.addr());
        let run = Vec::from_iter(networks.iter().filter(is_inside));
        if run.len() > 2 {
            texts.push(range.to_string());
        } else {
            texts.extend(run.iter().map(ToString::to_string));
        }
    }
    texts.join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_proto::v1::EgressPod;

    fn texts(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn claim(name: &str, destinations: &str, except: &str) -> EgressAssignment {
        EgressAssignment {
            claim: name.into(),
            addresses: texts("192.168.50.130"),
            destinations: texts(destinations),
            except: texts(except),
            pods: vec![EgressPod {
                container_id: "billing".into(),
                ..EgressPod::default()
            }],
            ..EgressAssignment::default()
        }
    }

    /// Describes each claim's hosts for the pod, and then the uncovered ones.
    fn described(claims: Vec<EgressAssignment>, pod: &str) -> Vec<String> {
        let connected = networks(&texts("10.20.0.0/24"));
        let node = NodeClaims {
            claims,
            connected,
            nodes: networks(&texts("192.168.50.100/32")),
        };
        let ipv4 = &EVERYWHERE[..1];
        let coverage = node.coverage(pod, ipv4);
        let shares = coverage.shares.iter();
        let named =
            shares.map(|own| format!("{}: {}", own.claim.claim, describe(&own.hosts, ipv4)));
        named.chain([describe(&coverage.uncovered, ipv4)]).collect()
    }

    /// Promise: each host belongs to the oldest claim that covers it, and a claim without any host
    /// is not named. No claim applies to a pod that is not selected (control).
    #[test]
    fn the_oldest_claim_gets_each_host() {
        let all = claim("all", "", "");
        let one = claim("one", "203.0.113.0/24", "");
        let storage = "the hosts in 10.20.0.0/24";
        assert_eq!(
            described(vec![all.clone(), one.clone()], "billing"),
            ["all: outside hosts except 10.20.0.0/24", storage]
        );
        let most = "all: outside hosts except 10.20.0.0/24 and 203.0.113.0/24";
        let partner = "one: the hosts in 203.0.113.0/24";
        assert_eq!(
            described(vec![one.clone(), all.clone()], "billing"),
            [partner, most, storage]
        );
        assert_eq!(
            described(vec![claim("all", "", "203.0.113.0/24"), one], "billing"),
            [most, partner, storage]
        );
        assert_eq!(
            described(vec![claim("wide", "11.0.0.0/8", "11.0.0.1/32")], "billing")[0],
            "wide: the hosts in 11.0.0.0/32 and 11.0.0.2-11.255.255.255"
        );
        assert_eq!(described(vec![all], "other"), ["outside hosts"]);
    }

    /// Promise: a claim does not cover a node's address, even if its destinations name it. It
    /// covers another host in the same network (control).
    #[test]
    fn no_claim_covers_a_nodes_address() {
        let named = claim("named", "192.168.50.100/32 192.168.50.50/32", "");
        assert_eq!(
            described(vec![named], "billing")[0],
            "named: the hosts in 192.168.50.50/32"
        );
    }
}
