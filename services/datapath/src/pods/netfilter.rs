//! Builds the nftables table `inet berth`, which implements masquerading and host ports. It also
//! marks packets that NAT gives the node's address, so that they leave through the node's own
//! interface. This module does no I/O.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net};

use crate::host::bridged::Bridges;
use crate::kernel::nftables::{Chain, Family, Field, Hook, Rule, Step, Table, TableId};
use crate::kernel::{FAST_MARK, MARK};
use crate::model::attachment::{HostPort, Mode, Request};
use crate::pods::masquerade::Masquerading;
use crate::pods::plan::is_same_family;

/// The name of the chain that holds the DNAT rules for host ports, with one rule for each port and
/// pod address.
pub const HOST_PORTS: &str = "host_ports";
pub const POD_LINKS: &str = "berth*";
pub const SIDE_LINKS: &str = "bside*";
pub const TERWAY_LINKS: &str = "cali*";
/// The priority of the NAT chains that preserve a pod's source address. They run very early,
/// because the first NAT chain that translates a connection wins.
///
/// The kernel allows only one lower priority, -199. Berth leaves it free, so that an administrator
/// can add exceptions.
pub const KEEP_SOURCE_PRIORITY: i32 = -198;
/// The conntrack status bits for source NAT and destination NAT.
pub const SNAT: u32 = 0x10;
pub const DNAT: u32 = 0x20;
/// The conntrack state bits, as used by `ct state`.
pub const INVALID: u32 = 1;
pub const ESTABLISHED: u32 = 2;
pub const NEW: u32 = 8;
pub const UNTRACKED: u32 = 64;
/// The conntrack direction value of a reply packet.
pub const REPLY: u8 = 1;
/// The mark bits with which kube-proxy (0x4000) and the `portmap` plugin (0x2000) request
/// masquerading. They set them on the first packet of a connection.
pub const TO_BE_MASQUERADED: u32 = 0x6000;
/// The kernel's address type `RTN_LOCAL`.
pub const LOCAL: u32 = 2;
const LOOPBACK: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8));

/// The subnets of routed pods, each paired with the name of the interface on which it is reached.
pub type OnLink = BTreeSet<(String, IpNet)>;

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth")
}

/// Builds the table `inet berth` for these pods. It has no chains if the pods need none.
/// `port_addresses` lists the node addresses on which host ports are open, in addition to the
/// loopback. `None` means all local addresses.
pub fn table(
    requests: &[&Request],
    masquerading: &Masquerading,
    on_link: &OnLink,
    bridges: &Bridges,
    port_addresses: Option<&BTreeSet<IpAddr>>,
) -> Table {
    let ports = host_ports(requests);
    let mut raw = if_routed(bridges, on_link.iter().map(transit).collect());
    let mut source = masquerading.jumps(POD_LINKS);
    let mut to_ports = Vec::new();
    let mut ipvs = Vec::new();
    if !ports.is_empty() {
        raw.extend(loopback_guards());
        source.extend(hairpins(requests));
        to_ports = to_host_ports(port_addresses);
    }
    if requests
        .iter()
        .any(|request| request.mode.direct_mac().is_some())
    {
        // Masquerade translated connections to and from pods that have a direct interface to the
        // VPC. Otherwise the replies would bypass the node, and would not be translated back.
        for is_translated in [
            Field::ConnectionStatus.has_any(DNAT),
            Field::Mark.has_any(MARK),
        ] {
            source.extend([Field::InputName, Field::OutputName].map(|side| {
                Rule::from([
                    side.is_named(SIDE_LINKS),
                    is_translated.clone(),
                    Step::Masquerade,
                ])
            }));
        }
        // Mark the connections that IPVS has translated, because IPVS does not set the DNAT status.
        // They can be recognised as packets that pass the output hook with a source that is not the
        // node's.
        ipvs.push(Rule::from([
            Field::ConnectionState.has_any(NEW),
            !Field::SourceType.is(&LOCAL.to_ne_bytes()),
            Step::AddMark(MARK),
        ]));
    }
    let mut chains = vec![
        Chain::filter("raw", Hook::Prerouting, -300, raw),
        Chain::filter("by_node", Hook::Prerouting, -90, marks(requests)),
        // Run after the NAT hook, which routes these packets again. If the mark were set earlier,
        // it would change their route.
        Chain::filter("ipvs", Hook::Output, -90, ipvs),
        // Priority -99 makes host ports apply after kube-proxy's Services.
        Chain::nat("arriving", Hook::Prerouting, -99, to_ports.clone()),
        Chain::nat("own", Hook::Output, -99, to_ports),
        Chain::nat("source", Hook::Postrouting, 110, source),
        masquerading.chain(),
        Chain::regular(HOST_PORTS, ports),
    ];
    chains.retain(|chain| !chain.rules.is_empty());
    let id = id();
    let sets = Vec::new();
    Table { id, sets, chains }
}

/// Builds the chain that disables conntrack for packets of fast-path flows that have to pass
/// through the network stack.
///
/// Conntrack has not seen the earlier packets of a new fast-path flow. So it would classify these
/// packets as INVALID, and kube-proxy would drop them.
pub fn fast_flows() -> Chain {
    let rule = Rule::from([Field::Mark.has_any(FAST_MARK), Step::NoTrack]);
    Chain::filter("fast_flows", Hook::Prerouting, -300, vec![rule])
}

/// Returns true if the pod's network cannot work without the table `inet berth`.
pub fn is_needed_by(request: &Request) -> bool {
    request.masquerade
        || !table(
            &[request],
            &Masquerading::default(),
            &OnLink::new(),
            &Bridges::default(),
            None,
        )
        .chains
        .is_empty()
}

/// Puts rules in front of `rules`, so that frames that only cross a bridge skip them. `rules`
/// disable conntrack, but a firewall for the virtual machines on a bridge needs their connections
/// to stay tracked.
fn if_routed(bridges: &Bridges, rules: Vec<Rule>) -> Vec<Rule> {
    if rules.is_empty() {
        return rules;
    }
    bridges.skip_rules().chain(rules).collect()
}

/// Builds the rule that disables conntrack for packets that this node only forwards to pods on
/// other nodes.
///
/// A router may send all pod traffic to one node, and that node never sees the replies. Conntrack
/// would therefore classify the later packets as INVALID, and kube-proxy would drop them.
fn transit((uplink, subnet): &(String, IpNet)) -> Rule {
    Rule::from([
        Field::InputName.is_named(uplink),
        Step::family(subnet.addr().is_ipv6()),
        Step::destination(*subnet),
        Field::RouteOutputName.is_named(uplink),
        Step::NoTrack,
    ])
}

/// Builds the chain that keeps kube-proxy from dropping packets that this node forwards to pods on
/// other nodes. This chain is for pod subnets that lie inside the node's own network.
///
/// Such a subnet may also contain a load balancer's address, whose connections must stay tracked.
/// So the chain runs after conntrack, where `notrack` affects only the packets that were classified
/// as INVALID.
pub fn lan_transit(subnets: &OnLink, bridges: &Bridges) -> Option<Chain> {
    let rule = |(link, subnet): &(String, IpNet)| {
        Rule::from([
            Field::InputName.is_named(link),
            Field::OutputName.is_named(link),
            Step::family(subnet.addr().is_ipv6()),
            Step::destination(*subnet),
            Step::NoTrack,
        ])
    };
    let rules = if_routed(bridges, subnets.iter().map(rule).collect());
    (!rules.is_empty()).then(|| Chain::filter("lan_transit", Hook::Forward, -200, rules))
}

/// Builds the rules that mark the packets whose source NAT will change to the node's address. The
/// rules run after DNAT.
///
/// Only the node's own ENI may send packets with that address. The mark makes them skip the pods'
/// routing rules, which would send them through a pod's ENI.
fn marks(requests: &[&Request]) -> Vec<Rule> {
    if !requests
        .iter()
        .any(|request| matches!(request.mode, Mode::Shared(_)))
    {
        return Vec::new();
    }
    let mark = |condition| Rule::from([condition, Step::AddMark(MARK)]);
    let links = veth_names(requests.iter().copied());
    let from_pod = links.iter().map(|links| Field::InputName.is_named(links));
    // Check for kube-proxy's masquerade mark first. With IPVS the packet has not been translated
    // yet, so the status checks below would miss it.
    let early = from_pod.clone().map(|from_pod| {
        Rule::from([
            Field::Mark.has_any(TO_BE_MASQUERADED),
            from_pod,
            Step::AddMark(MARK),
        ])
    });
    let from_others = Vec::from_iter(from_pod.map(|step| !step).chain([Step::Accept]));
    let translated = [
        Rule::from([!Field::ConnectionStatus.has_any(SNAT | DNAT), Step::Accept]),
        mark(Field::InputName.is_named(SIDE_LINKS)),
        Rule::from(from_others),
        mark(Field::ConnectionDirection.is(&[REPLY])),
        mark(Field::ConnectionStatus.has_any(SNAT)),
    ];
    early.chain(translated).collect()
}

/// Returns name patterns that match the main veths of these pods.
///
/// Veths that were taken over from Terway have names starting with `cali`, like Calico's. To avoid
/// matching Calico's veths, that pattern is included only if there is such a pod.
pub fn veth_names<'a>(mut requests: impl Iterator<Item = &'a Request>) -> &'static [&'static str] {
    if requests.any(|request| request.adopted_veth.is_some()) {
        &[POD_LINKS, TERWAY_LINKS]
    } else {
        &[POD_LINKS]
    }
}

fn to_host_ports(addresses: Option<&BTreeSet<IpAddr>>) -> Vec<Rule> {
    let jump = || Step::Jump(HOST_PORTS.into());
    let Some(addresses) = addresses else {
        let is_local = Field::DestinationType.is(&LOCAL.to_ne_bytes());
        return vec![Rule::from([is_local, jump()])];
    };
    let all = addresses.iter().copied().map(IpNet::from).chain([LOOPBACK]);
    all.map(|to| {
        Rule::from([
            Step::family(to.addr().is_ipv6()),
            Step::destination(to),
            jump(),
        ])
    })
    .collect()
}

/// Builds the DNAT rules for host ports. The newest sandbox comes first, because an older one with
/// the same port is being shut down.
fn host_ports(requests: &[&Request]) -> Vec<Rule> {
    let mut requests = requests.to_vec();
    requests.sort_by_key(|request| std::cmp::Reverse(request.invoked_at_ms));
    let mut rules = Vec::new();
    for request in requests {
        for port in &request.host_ports {
            let fits = |pod: &_| {
                port.host_address
                    .is_none_or(|host| is_same_family(host, *pod))
            };
            let targets = request.ips().filter(fits);
            rules.extend(targets.map(|pod| host_port(port, (pod, port.pod_port).into())));
        }
    }
    rules
}

fn host_port(port: &HostPort, pod: SocketAddr) -> Rule {
    let mut steps = vec![Step::family(pod.is_ipv6())];
    match port.host_address.filter(|host| !host.is_unspecified()) {
        Some(host) => steps.push(Step::destination(host.into())),
        // Exclude `::1`, because IPv6 cannot route a packet from that address to another interface.
        None if pod.is_ipv6() => {
            steps.push(!Step::destination(IpNet::V6(Ipv6Addr::LOCALHOST.into())))
        }
        None => {}
    }
    steps.extend([
        Field::Protocol.is(&[port.transport as u8]),
        Field::DestinationPort.is(&port.host_port.to_be_bytes()),
        Step::Dnat(pod),
    ]);
    steps.into()
}

/// Builds the rules that masquerade host port connections from the pod itself or from 127.0.0.1.
/// The pod could not send its replies to those addresses back through the node.
fn hairpins(requests: &[&Request]) -> Vec<Rule> {
    let pods = requests
        .iter()
        .filter(|request| !request.host_ports.is_empty());
    let rules = pods.flat_map(|request| request.ips()).flat_map(|pod| {
        let sources = [Some(pod.into()), pod.is_ipv4().then_some(LOOPBACK)];
        sources.into_iter().flatten().map(move |source| {
            let to_pod = Step::destination(pod.into());
            Rule::from([
                Step::family(pod.is_ipv6()),
                Step::source(source),
                to_pod,
                Step::Masquerade,
            ])
        })
    });
    rules.collect()
}

/// Builds the rules that drop packets from pods if the source or destination is a loopback address.
///
/// A host port on 127.0.0.1 needs `route_localnet` on the pod's veth. Without these rules, that
/// setting would let the pod reach the node's loopback addresses.
fn loopback_guards() -> impl Iterator<Item = Rule> {
    [POD_LINKS, SIDE_LINKS].into_iter().flat_map(|links| {
        [Step::source, Step::destination].map(|side| {
            Rule::from([
                Field::InputName.is_named(links),
                Step::family(false),
                side(LOOPBACK),
                Step::Drop,
            ])
        })
    })
}
