//! What a node announces in each state of the ledger, its sandboxes and its leases.

use berth_datapath::{Location, Peer};

use super::*;

const SUBNET: &str = "10.9.0.0/24";
const STATIC: &str = "10.9.0.7/32";
const DYNAMIC: &str = "10.9.0.8/32";
const NOTHING: [&str; 0] = [];

fn net(text: &str) -> IpNet {
    text.parse().expect("a CIDR")
}

/// Node 1, with a static and a dynamic pod that were bound at revision 10.
struct Node {
    mirror: Mirror,
    allocations: [Allocation; 2],
    observed: Observed,
}

impl Node {
    fn new(announce: Announce) -> Self {
        let mut mirror = Mirror::default();
        (mirror.revision, mirror.is_current) = (10, true);
        let other = Peer {
            name: "other".into(),
            ..Peer::default()
        };
        mirror.state.nodes = [(1, Peer::default()), (2, other)].into();
        mirror.state.outside = [(
            net(SUBNET),
            Outside {
                announce,
                ..Outside::default()
            },
        )]
        .into();
        let allocations = [(STATIC, "shop/db"), (DYNAMIC, "")].map(|(at, claim)| Allocation {
            generation: 10,
            addresses: vec![net(at).addr()],
            claim: claim.into(),
            ..Allocation::default()
        });
        let observed = Observed {
            routed: [STATIC, DYNAMIC].map(|at| net(at).addr()).into(),
            is_connected: true,
            is_stream_current: true,
            ..Observed::default()
        };
        let mut node = Self {
            mirror,
            allocations,
            observed,
        };
        node.locate(Some(1));
        node
    }

    fn locate(&mut self, node: Option<u64>) {
        let location = node.map(|node| Location {
            node,
            is_static: true,
            handover: 3,
        });
        self.mirror.state.set_location(net(STATIC).addr(), location);
    }

    fn plan(&self) -> Plan {
        let assigned = Assigned::new(&self.mirror, self.allocations.iter(), vec![net(SUBNET)]);
        Plan::new(&assigned, &self.observed)
    }

    fn announced(&self) -> Vec<String> {
        let plan = self.plan();
        let all = plan
            .on_link
            .into_keys()
            .map(IpNet::from)
            .chain(plan.bgp.into_keys());
        all.map(|prefix| prefix.to_string()).collect()
    }
}

/// Promise: BGP gets the subnet and the static addresses, but of a range in the node's network only host routes.
#[test]
fn bgp_gets_the_subnet_and_static_addresses() {
    assert_eq!(Node::new(Announce::None).announced(), NOTHING);
    let mut node = Node::new(Announce::Bgp);
    assert_eq!(
        node.plan().bgp,
        [(net(SUBNET), 100), (net(STATIC), u32::MAX - 4)].into()
    );
    node.observed.is_stream_current = false;
    assert_eq!(node.plan().bgp[&net(SUBNET)], 200);
    node.observed.networks = vec![net("10.9.1.1/16")];
    assert_eq!(node.announced(), [STATIC, DYNAMIC]);
}

/// Promise: a live sandbox is not announced once the ledger has its address elsewhere or nowhere. An older state does not count.
#[test]
fn the_ledger_withdraws_a_live_sandbox() {
    for holder in [Some(2), None] {
        let mut node = Node::new(Announce::Link);
        node.locate(holder);
        assert_eq!(node.announced(), [DYNAMIC]);
        node.mirror.revision = 9;
        assert_eq!(node.announced(), [STATIC, DYNAMIC]);
    }
}

/// Promise: a new holder whose stream still shows the old one, or none, sends the better MED.
#[test]
fn a_lagging_stream_does_not_favour_the_old_node() {
    let mut node = Node::new(Announce::Bgp);
    let old_med = node.plan().bgp[&net(STATIC)];
    node.locate(Some(2));
    node.mirror.revision = 9;
    assert_eq!(node.plan().bgp[&net(STATIC)], old_med - 1);
    node.locate(None);
    assert!(node.plan().bgp[&net(STATIC)] > old_med, "control");
    node.allocations[0].handover = 5;
    assert_eq!(node.plan().bgp[&net(STATIC)], old_med - 2);
}

/// Promise: saved state without a live sandbox announces nothing, not even a subnet.
#[test]
fn saved_state_is_not_enough() {
    for announce in [Announce::Link, Announce::Bgp] {
        let mut node = Node::new(announce);
        (node.mirror.is_current, node.observed.is_connected) = (false, false);
        assert_eq!(node.announced().len(), 2, "control");
        node.observed.routed.clear();
        assert_eq!(node.announced(), NOTHING);
    }
}

/// Promise: a fenced address is announced while its lease runs. Without servers, only the kernel can say that it does.
#[test]
fn an_announcement_ends_with_its_lease() {
    for (lease, is_connected, is_announced) in [
        (Some(true), false, true),
        (Some(false), true, false),
        (None, true, true),
        (None, false, false),
    ] {
        let mut node = Node::new(Announce::Bgp);
        node.allocations[0].lease = true;
        node.observed.is_connected = is_connected;
        node.observed
            .leases
            .extend(lease.map(|runs| (net(STATIC).addr(), runs)));
        assert_eq!(
            node.plan().bgp.contains_key(&net(STATIC)),
            is_announced,
            "{lease:?}"
        );
    }
}

/// Promise: a cut-off node does not take a static address back from a new holder by gratuitous ARP.
#[test]
fn a_cut_off_node_only_answers() {
    let mut node = Node::new(Announce::Link);
    assert!(node.plan().passive.is_empty());
    node.observed.is_connected = false;
    assert_eq!(node.plan().passive, [net(STATIC).addr()].into());
}

/// Promise: an address that was claimed while its pod ran gets a host route, and a dynamic one does not (the control).
#[test]
fn a_later_claim_brings_a_host_route() {
    let mut node = Node::new(Announce::Bgp);
    node.allocations[0].claim.clear();
    assert_eq!(node.announced(), [SUBNET, STATIC]);
}
