//! Queries that scan a snapshot of the whole ledger: the console's search, and the list of the
//! largest consumers of addresses.

use berth_domain::Ledger;
use berth_domain::address::parse;
use berth_domain::id::{ClaimName, VSwitchId};
use berth_domain::row::{Allocation, Node, Phase};
use berth_proto::v1;
use berth_proto::v1::MatchKind;
use berthd_facts::Facts;
use berthd_replica::history::Words;
use ipnet::IpNet;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The maximum number of search results of each kind.
const MATCHES_MAX: usize = 25;

struct Search<'a> {
    ledger: &'a Ledger,
    answer: v1::ListMatchesResponse,
}

/// Searches the ledger for `text`. It is matched as an address, a network or a MAC address if it is
/// one, and always as a part of a name.
pub fn matches(
    ledger: &Ledger,
    facts: &Facts,
    text: &str,
    words: &Words,
) -> v1::ListMatchesResponse {
    let mut search = Search {
        ledger,
        answer: Default::default(),
    };
    match (parse::address(text), parse::network(text)) {
        (Ok(address), _) => search.address(address, facts),
        (_, Ok(network)) => search.network(network.trunc()),
        _ => search.mac(text),
    }
    search.subnets(words);
    search.names(words);
    let has_none = |pod: &ClaimName| {
        pod.pod().is_some_and(|name| {
            ledger
                .pod_allocations(&pod.cluster, &pod.namespace, name)
                .is_empty()
        })
    };
    let waiting = facts
        .waiting()
        .into_iter()
        .filter(|entry| has_none(&entry.pod))
        .map(|entry| (entry.pod.to_string(), entry.wait.why));
    search.add(
        MatchKind::Pod,
        &mut waiting.filter(|(name, _)| words.are_in(&[name])),
    );
    v1::ListMatchesResponse {
        revision: ledger.revision().0,
        ..search.answer
    }
}

impl Search<'_> {
    fn add(&mut self, kind: MatchKind, found: &mut dyn Iterator<Item = (String, String)>) {
        let shown = found.take(MATCHES_MAX).map(|(name, detail)| v1::Match {
            kind: kind.into(),
            name,
            detail,
        });
        self.answer.matches.extend(shown);
        self.answer.more |= found.next().is_some();
    }

    fn address(&mut self, address: IpAddr, facts: &Facts) {
        let ledger = self.ledger;
        let node = ledger.nodes().find(|node| {
            let endpoint = node.endpoint.as_ref();
            endpoint.is_some_and(|endpoint| endpoint.addresses.contains(&address))
                || facts.node_addresses(&node.name).contains(&address)
        });
        let detail = match (node, ledger.locate(address)) {
            (Some(node), _) => format!("the address of node {}", node.name),
            (None, Some(at)) => format!(
                "{} in {}",
                Phase::of(at.state.as_ref()).name(),
                at.vswitch.name
            ),
            (None, None) => "outside every subnet".into(),
        };
        self.add(
            MatchKind::Address,
            &mut [(address.to_string(), detail)].into_iter(),
        );
    }

    fn network(&mut self, network: IpNet) {
        let subnets = self
            .ledger
            .vswitches()
            .flat_map(|row| row.subnets().map(move |subnet| (row, subnet.cidr)));
        let mut common = subnets.filter_map(|(row, cidr)| {
            let part = [network, cidr]
                .into_iter()
                .find(|part| network.contains(part) && cidr.contains(part))?;
            Some((part.to_string(), format!("in {}", row.name)))
        });
        self.add(MatchKind::Cidr, &mut common);
    }

    /// Adds the ENIs and outside hosts that have this MAC address. Its digits may be separated by
    /// colons, dashes, dots or nothing.
    fn mac(&mut self, text: &str) {
        let digits = |text: &str| text.replace([':', '-', '.', ' '], "").to_ascii_lowercase();
        let ledger = self.ledger;
        let wanted = digits(text);
        if wanted.len() != 12 {
            return;
        }
        let enis = ledger
            .enis()
            .filter_map(|row| Some((row.id.as_ref()?.to_string(), row.mac.as_ref()?.to_string())));
        self.add(
            MatchKind::Eni,
            &mut enis.filter(|(_, mac)| digits(mac) == wanted),
        );
        let hosts = ledger
            .vswitches()
            .flat_map(|row| ledger.answered_addresses(row.id))
            .filter(|(_, mac)| digits(&mac.to_string()) == wanted);
        self.add(
            MatchKind::Address,
            &mut hosts.map(|(at, mac)| {
                (
                    at.to_string(),
                    format!("in use by a host outside Berth, with MAC {mac}"),
                )
            }),
        );
    }

    fn subnets(&mut self, words: &Words) {
        let has_words = |(name, detail): &(String, String)| words.are_in(&[name, detail]);
        let vswitches = self.ledger.vswitches().map(|row| {
            let cidrs = row.subnets().map(|subnet| subnet.cidr.to_string());
            let tags = row
                .tags()
                .iter()
                .map(|tag| format!("{}={}", tag.key, tag.value));
            (row.name.to_string(), joined(cidrs.chain(tags)))
        });
        self.add(MatchKind::VSwitch, &mut vswitches.filter(has_words));
        let reservations = self
            .ledger
            .vswitches()
            .flat_map(|row| row.reservations())
            .map(|reservation| {
                (
                    reservation.range.first.to_string(),
                    format!(
                        "reserved for {}: {}",
                        reservation.owner, reservation.comment
                    ),
                )
            });
        self.add(MatchKind::Address, &mut reservations.filter(has_words));
    }

    fn names(&mut self, words: &Words) {
        let ledger = self.ledger;
        let nodes = ledger
            .nodes()
            .filter(|row| words.are_in(&[row.name.as_str(), row.identity.as_str()]));
        self.add(
            MatchKind::Node,
            &mut nodes.map(|row| (row.name.to_string(), format!("zone {}", row.zone))),
        );
        let enis = ledger
            .enis()
            .filter_map(|row| Some((row.id.as_ref()?.to_string(), row.primary.to_string())));
        self.add(
            MatchKind::Eni,
            &mut enis.filter(|(id, _)| words.are_in(&[id])),
        );
        let claims = ledger
            .claims()
            .filter(|row| words.are_in(&[&row.name.to_string()]));
        self.add(
            MatchKind::Claim,
            &mut claims.map(|row| (row.name.to_string(), joined(&row.addresses))),
        );
        let mut pods = allocations(ledger)
            .filter(|(_, row)| words.are_in(&[row.pod.namespace.as_str(), row.pod.name.as_str()]))
            .map(|(node, row)| {
                let name = format!("{}/{}/{}", row.key.cluster, row.pod.namespace, row.pod.name);
                (name, format!("{} on {}", joined(&row.addresses), node.name))
            });
        self.add(MatchKind::Pod, &mut pods);
    }
}

fn joined(parts: impl IntoIterator<Item = impl ToString>) -> String {
    parts
        .into_iter()
        .map(|part| part.to_string())
        .collect::<Vec<_>>()
        .join(", ")
}

fn allocations(ledger: &Ledger) -> impl Iterator<Item = (&Node, &Allocation)> {
    ledger.nodes().flat_map(|node| {
        ledger
            .node_allocations(node.id)
            .map(move |row| (&**node, &**row))
    })
}

/// A function that returns the name under which an allocation is counted, such as its namespace or
/// node.
pub type Grouping = for<'a> fn(&'a Ledger, &'a Node, &'a Allocation) -> &'a str;

/// Returns the grouping that a request names, such as "namespace", "node" or "vswitch", or `None`
/// if the name is unknown.
pub fn grouping(word: &str) -> Option<Grouping> {
    Some(match word.trim().to_lowercase().as_str() {
        "" | "namespace" | "namespaces" | "ns" => |_, _, row| row.pod.namespace.as_str(),
        "node" | "nodes" => |_, node, _| node.name.as_str(),
        "vswitch" | "vswitches" | "subnet" | "subnets" => |ledger, _, row| {
            ledger
                .vswitch(row.vswitch)
                .map_or("", |row| row.name.as_str())
        },
        _ => return None,
    })
}

/// Counts the addresses in use for each group, optionally in only one vSwitch. Returns the largest
/// consumers first.
pub fn consumers(ledger: &Ledger, by: Grouping, vswitch: Option<VSwitchId>) -> Vec<v1::Consumer> {
    let mut counted: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for (node, row) in
        allocations(ledger).filter(|(_, row)| vswitch.is_none_or(|id| id == row.vswitch))
    {
        let (all, fixed) = counted.entry(by(ledger, node, row)).or_default();
        *all += row.addresses.len() as u64;
        *fixed += row.claim.map_or(0, |_| row.addresses.len() as u64);
    }
    let sum: u64 = counted.values().map(|(all, _)| all).sum();
    let mut counted = Vec::from_iter(counted);
    counted.sort_by_key(|(_, (all, _))| std::cmp::Reverse(*all));
    let consumer = |(name, (addresses, static_addresses)): (&str, (u64, u64))| v1::Consumer {
        name: name.into(),
        addresses,
        static_addresses,
        percent: 100.0 * addresses as f64 / sum as f64,
    };
    counted.into_iter().map(consumer).collect()
}
