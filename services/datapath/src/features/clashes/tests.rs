use super::*;
use crate::tests::parse;
use crate::{Announce, NodeNetworks, OverlaySettings, Peer};

const SUBNET: &str = "10.144.0.0/16";
const POD_LINK: u32 = 9;

/// Returns what a node in the LAN 192.168.0.0/24 compares if `subnet` is Berth's only subnet.
fn subnets(subnet: &str, has_overlay: bool, announce: Announce) -> Subnets {
    let subnet = parse(subnet);
    let mut state = ClusterState::default();
    let node = Peer {
        addresses: vec![parse("192.168.0.2")],
        networks: vec![parse("192.168.0.0/24")],
        ..Peer::default()
    };
    state.nodes.insert(1, node);
    state.subnets.insert(subnet, Vec::new());
    if announce != Announce::None {
        state.outside.entry(subnet).or_default().announce = announce;
    }
    let settings = Settings {
        pod_cidrs: vec![subnet],
        overlay: has_overlay.then_some(OverlaySettings {
            direct_routes: false,
            port: 4789,
            networks: Vec::new(),
        }),
        ..Settings::default()
    };
    let ranges = PodRanges::new(&state, &settings, &NodeNetworks::default());
    Subnets::new(&state, &settings, &ranges)
}

/// Promise: a route into a subnet is a clash in every mode, unless it leads to the subnet's own pods.
#[test]
fn only_routes_to_other_hosts_clash() {
    use Verdict::*;
    let modes = [
        subnets(SUBNET, true, Announce::None),
        subnets(SUBNET, true, Announce::Bgp),
        subnets(SUBNET, false, Announce::None),
    ];
    let hop = |link, gateway: Option<&str>| {
        let gateway = gateway.map(parse);
        Some(NextHop { link, gateway })
    };
    let router = hop(2, Some("192.168.0.1"));
    let node = hop(2, Some("192.168.0.2"));
    // The last two columns are the verdicts for a masqueraded subnet, and for a routable one.
    for (to, hop, is_learned, masqueraded, routable) in [
        ("10.144.0.0/20", router, false, Clash, Clash),
        ("10.144.0.0/20", hop(3, None), false, Clash, Clash),
        ("10.144.0.0/20", router, true, Clash, Harmless),
        (SUBNET, router, false, Clash, Harmless),
        ("10.0.0.0/8", router, false, Wider, Harmless),
        ("10.144.1.0/24", node, false, Harmless, Harmless),
        (
            "10.144.1.0/24",
            hop(POD_LINK, None),
            false,
            Harmless,
            Harmless,
        ),
        (SUBNET, None, true, Harmless, Harmless),
    ] {
        let route = Paths {
            table: 52,
            to: parse(to),
            hops: hop.into_iter().collect(),
        };
        let judge =
            |mode: &Subnets| mode.judge(parse(SUBNET), &route, is_learned, &[POD_LINK].into());
        let verdicts = modes.each_ref().map(judge);
        assert_eq!(verdicts, [masqueraded, routable, routable], "{route:?}");
    }
}

/// Promise: a subnet that is meant to be in the nodes' LAN is not compared. One that the overlay has
/// there by accident is (the control).
#[test]
fn a_subnet_in_the_lan_is_left_out() {
    let count = |has_overlay, announce| {
        let subnets = subnets("192.168.0.128/25", has_overlay, announce);
        subnets.compared.len()
    };
    assert_eq!(count(true, Announce::Link), 0);
    assert_eq!(count(false, Announce::None), 0);
    assert_eq!(count(true, Announce::None), 1);
}

/// Promise: a name server in a subnet is reported, even if its address was handed out. A static pod is
/// not, even while it is being replaced.
#[test]
fn a_static_pod_may_be_the_name_server() {
    let subnets = subnets(SUBNET, true, Announce::None);
    let servers = BTreeSet::from(["10.144.0.2", "10.96.0.10"].map(parse));
    let mut clashes = Clashes::default();
    let counts = [Use::Free, Use::Static, Use::Free, Use::Dynamic].map(|now| {
        let hidden = clashes.hidden_servers(servers.clone(), &subnets, |_| now);
        hidden.len()
    });
    assert_eq!(counts, [1, 0, 0, 1]);
}
