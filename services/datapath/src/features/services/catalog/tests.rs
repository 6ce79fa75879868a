use std::net::SocketAddr;

use berth_proto::v1::*;

use super::{Catalog, Changes, Frontend};

const HERE: &str = "node-1";
const CLUSTER_IP: &str = "172.16.0.1:80";

fn service(name: &str, cluster_ip: &str) -> ServiceFact {
    let port = |name: &str, protocol: IpProtocol| NamedServicePort {
        name: name.into(),
        protocol: protocol.into(),
        port: 80,
        node_port: 30_080,
    };
    let ports = [IpProtocol::Tcp, IpProtocol::Udp, IpProtocol::Sctp];
    ServiceFact {
        namespace: "shop".into(),
        name: name.into(),
        cluster_ips: vec![cluster_ip.into()],
        ports: ports.map(|one| port(one.as_str_name(), one)).into(),
        load_balancer: Some(Default::default()),
        ..ServiceFact::default()
    }
}

fn web() -> ServiceFact {
    service("web", "172.16.0.1")
}

/// Words like "ready node=node-1 zone=a near=node-1" describe the endpoints 10.0.0.1, 10.0.0.2 and so on.
fn slice(service: &ServiceFact, endpoints: &[&str]) -> EndpointSliceFact {
    let endpoint = |(at, words): (usize, &&str)| {
        let values = |key| {
            words
                .split(' ')
                .filter_map(move |word| word.strip_prefix(key))
        };
        ServiceEndpoint {
            address: format!("10.0.0.{}", at + 1),
            node: values("node=").collect(),
            ready: words.contains("ready"),
            serving: words.contains("ready") || words.contains("serving"),
            terminating: words.contains("terminating"),
            for_zones: values("zone=").map(str::to_owned).collect(),
            for_nodes: values("near=").map(str::to_owned).collect(),
        }
    };
    let port = |port: &NamedServicePort| NamedPort {
        name: port.name.clone(),
        protocol: port.protocol,
        number: 8080,
    };
    EndpointSliceFact {
        namespace: "shop".into(),
        name: format!("{}-1", service.name),
        gone: false,
        service: service.name.clone(),
        ports: service.ports.iter().map(port).collect(),
        endpoints: endpoints.iter().enumerate().map(endpoint).collect(),
    }
}

fn node(number: u8, zone: &str) -> ServiceNode {
    ServiceNode {
        name: format!("node-{number}"),
        gone: false,
        being_deleted: false,
        addresses: vec![format!("192.0.2.{number}")],
        zone: zone.into(),
    }
}

fn update(services: Vec<ServiceFact>, slices: Vec<EndpointSliceFact>) -> ServiceUpdate {
    ServiceUpdate {
        services,
        slices,
        ..ServiceUpdate::default()
    }
}

fn catalog(service: ServiceFact, endpoints: &[&str]) -> Catalog {
    let (mut catalog, slices) = (Catalog::new(HERE.into()), vec![slice(&service, endpoints)]);
    catalog.apply(vec![ServiceUpdate {
        nodes: vec![node(1, "a"), node(2, "b"), node(3, "b")],
        ..update(vec![service], slices)
    }]);
    catalog
}

fn frontend(text: &str, is_udp: bool) -> Frontend {
    let at: SocketAddr = text.parse().expect("an address and a port");
    Frontend {
        address: at.ip(),
        port: at.port(),
        transport: if is_udp {
            crate::Transport::Udp
        } else {
            crate::Transport::Tcp
        },
    }
}

/// The last digit of each backend; "none" if there is no such frontend.
fn backends(catalog: &Catalog, at: &str) -> String {
    let Some((_, target)) = catalog.target(frontend(at, false)) else {
        return "none".into();
    };
    let all = target.backends.iter();
    all.filter_map(|one| one.ip().to_string().pop()).collect()
}

fn change_slice(catalog: &mut Catalog, slice: EndpointSliceFact) -> Changes {
    catalog.apply(vec![update(Vec::new(), vec![slice])])
}

/// Promise: readiness, termination and hints choose the backends as they do for kube-proxy.
#[test]
fn backends_are_chosen_as_by_kube_proxy() {
    let cases: [(&[&str], &str); 10] = [
        (&[], ""),
        (&["ready", "", "ready"], "13"),
        (&["ready", "serving terminating"], "1"),
        (&["terminating", "serving terminating zone=b", ""], "2"),
        (&["ready zone=b", "ready zone=a", ""], "2"),
        (&["ready zone=a", "ready"], "12"),
        (&["ready zone=b", "ready zone=c", "zone=a"], "12"),
        (
            &["ready zone=a near=node-2", "ready zone=a near=node-1"],
            "2",
        ),
        (
            &["ready zone=a near=node-2", "ready zone=b near=node-3"],
            "1",
        ),
        (
            &["ready zone=a near=node-1", "ready zone=a", "ready zone=b"],
            "12",
        ),
    ];
    for (endpoints, chosen) in cases {
        let catalog = catalog(web(), endpoints);
        assert_eq!(backends(&catalog, CLUSTER_IP), chosen, "{endpoints:?}");
    }
}

/// Promise: internalTrafficPolicy binds only the cluster IP, and externalTrafficPolicy only the node ports of nodes with endpoints.
#[test]
fn traffic_policies_bind_their_own_frontends() {
    let service = ServiceFact {
        internal_local: true,
        external_local: true,
        external_ips: vec!["198.51.100.7".into()],
        ..web()
    };
    let endpoints = [
        "serving terminating node=node-1",
        "ready node=node-2",
        "ready",
    ];
    let mut catalog = catalog(service.clone(), &endpoints);
    for (at, chosen) in [
        (CLUSTER_IP, "1"),
        ("198.51.100.7:80", "23"),
        ("0.0.0.0:30080", "23"),
        ("192.0.2.2:30080", "2"),
        ("192.0.2.3:30080", "none"),
    ] {
        assert_eq!(backends(&catalog, at), chosen, "{at}");
    }
    change_slice(&mut catalog, slice(&service, &["ready node=node-2"]));
    assert_eq!(backends(&catalog, CLUSTER_IP), "");
}

/// Promise: a node's new zone or address changes the plans that depend on it.
#[test]
fn plans_follow_the_nodes() {
    let service = ServiceFact {
        external_local: true,
        ..web()
    };
    let endpoints = ["ready zone=a", "ready zone=b node=node-4"];
    let set_node = |catalog: &mut Catalog, node| {
        catalog.apply(vec![ServiceUpdate {
            nodes: vec![node],
            ..ServiceUpdate::default()
        }])
    };
    let (mut plain, mut local) = (catalog(web(), &endpoints), catalog(service, &endpoints));
    assert!(set_node(&mut plain, node(4, "b")).frontends.is_empty());
    set_node(&mut plain, node(1, "b"));
    assert_eq!(backends(&plain, CLUSTER_IP), "2");
    set_node(&mut local, node(4, "b"));
    assert_eq!(backends(&local, "192.0.2.4:30080"), "2");
}

/// Promise: backends have their frontend's family and their slice's port. An invalid address or port gets no entry.
#[test]
fn only_usable_facts_make_entries() {
    let mut service = web();
    service
        .cluster_ips
        .extend(["fd00::1", "None"].map(String::from));
    service.external_ips = ["0.0.0.0", "lb.example"].map(String::from).into();
    (service.ports.iter_mut()).for_each(|port| port.node_port = 70_000);
    let [mut ipv4, mut ipv6] = [(); 2].map(|()| slice(&service, &["ready", "ready"]));
    ipv4.endpoints[1].address = "10.0.0.1".into();
    (ipv6.name, ipv6.ports[0].number) = ("web-6".into(), 9090);
    ipv6.endpoints[0].address = "fd00:1::5".into();
    ipv6.endpoints[1].address = "junk".into();
    let mut catalog = Catalog::new(HERE.into());
    let changes = catalog.apply(vec![update(vec![service], vec![ipv4, ipv6])]);
    let line = |one: &Frontend| {
        let (_, target) = catalog.target(*one).expect("it was planned");
        format!("{one} {:?}", target.backends)
    };
    assert_eq!(
        Vec::from_iter(changes.frontends.iter().map(line)),
        [
            "TCP 172.16.0.1:80 [10.0.0.1:8080]",
            "UDP 172.16.0.1:80 [10.0.0.1:8080]",
            "SCTP 172.16.0.1:80 [10.0.0.1:8080]",
            "TCP [fd00::1]:80 [[fd00:1::5]:9090]",
            "UDP [fd00::1]:80 [[fd00:1::5]:8080]",
            "SCTP [fd00::1]:80 [[fd00:1::5]:8080]",
        ]
    );
}

/// Promise: an external address never takes another Service's cluster IP, and gets it when that Service has gone.
#[test]
fn a_cluster_ip_beats_an_external_address() {
    let mut catalog = catalog(web(), &["ready"]);
    let rival = ServiceFact {
        external_ips: web().cluster_ips,
        ..service("a-rival", "172.16.0.2")
    };
    let slices = vec![slice(&rival, &["", "ready"])];
    catalog.apply(vec![update(vec![rival], slices)]);
    assert_eq!(backends(&catalog, CLUSTER_IP), "1");
    let gone = ServiceFact {
        gone: true,
        ..web()
    };
    let changes = catalog.apply(vec![update(vec![gone], Vec::new())]);
    assert!(changes.frontends.contains(&frontend(CLUSTER_IP, false)));
    assert_eq!(backends(&catalog, CLUSTER_IP), "2");
}

/// Promise: a slice touches only its own Service, also when it is deleted, and a snapshot replaces everything.
#[test]
fn an_update_touches_what_it_names() {
    let mut catalog = catalog(web(), &["ready"]);
    let mut other = service("other", "172.16.0.2");
    other.ports.truncate(1);
    other.ports[0].node_port = 0;
    let slices = vec![slice(&other, &["ready"])];
    catalog.apply(vec![update(vec![other.clone()], slices)]);
    let gone = EndpointSliceFact {
        gone: true,
        service: String::new(),
        ..slice(&other, &[])
    };
    let touched = change_slice(&mut catalog, gone).frontends;
    assert_eq!(touched, [frontend("172.16.0.2:80", false)].into());
    assert_eq!(backends(&catalog, "172.16.0.2:80"), "");
    assert_eq!(backends(&catalog, CLUSTER_IP), "1");
    let snapshot = ServiceUpdate {
        begins_snapshot: true,
        ..update(vec![other], Vec::new())
    };
    assert!(catalog.apply(vec![snapshot]).is_snapshot);
    assert_eq!(backends(&catalog, CLUSTER_IP), "none");
}

/// Promise: a connected UDP socket may keep a terminating backend for as long as that serves.
#[test]
fn udp_keeps_a_backend_while_it_serves() {
    let mut catalog = catalog(web(), &["ready", "ready"]);
    let (udp, first) = (frontend(CLUSTER_IP, true), ([10, 0, 0, 1], 8080).into());
    for (state, is_serving) in [("serving terminating", true), ("terminating", false)] {
        let changes = change_slice(&mut catalog, slice(&web(), &[state, "ready"]));
        assert_eq!(catalog.is_serving(udp, first), is_serving);
        assert_eq!(changes.strands_udp, !is_serving);
    }
}

/// Promise: a snapshot keeps the slices that it repeats, moves those with another Service, and drops the rest.
#[test]
fn a_snapshot_decides_about_every_slice() {
    let same = slice(&web(), &["ready"]);
    let moved = EndpointSliceFact {
        service: "other".into(),
        ..same.clone()
    };
    for (slices, chosen) in [
        (vec![same], ["1", ""]),
        (vec![moved], ["", "1"]),
        (vec![], ["", ""]),
    ] {
        let mut catalog = catalog(web(), &["ready"]);
        catalog.apply([ServiceUpdate {
            begins_snapshot: true,
            ..update(vec![web(), service("other", "172.16.0.2")], slices)
        }]);
        assert_eq!(
            [CLUSTER_IP, "172.16.0.2:80"].map(|at| backends(&catalog, at)),
            chosen
        );
    }
}

/// Promise: the API server's Service is left to kube-proxy while it has no endpoint. Any other is refused (control).
#[test]
fn the_api_server_can_come_back() {
    let api = ServiceFact {
        namespace: "default".into(),
        ..service("kubernetes", "172.16.0.1")
    };
    let frontends = |service: &ServiceFact, endpoints| {
        let slice = slice(service, endpoints);
        crate::features::services::plan::plan(service, &[&slice], &Default::default()).len()
    };
    assert_eq!(frontends(&api, &[]), 0);
    assert_ne!(frontends(&api, &["ready"]), 0);
    assert_ne!(frontends(&web(), &[]), 0);
}

/// Promise: the API server's Service keeps its last endpoints when the only API server stops. Any
/// other Service loses them (control).
#[test]
fn the_api_server_keeps_its_last_endpoints() {
    for (namespace, expected) in [("default", "1"), ("shop", "")] {
        let api = ServiceFact {
            namespace: namespace.into(),
            ..service("kubernetes", "172.16.0.1")
        };
        let slice = |endpoints| EndpointSliceFact {
            namespace: namespace.into(),
            ..slice(&api, endpoints)
        };
        let mut catalog = Catalog::new("node-1".into());
        catalog.apply([update(vec![api.clone()], vec![slice(&["ready"])])]);
        change_slice(&mut catalog, slice(&[]));
        assert_eq!(backends(&catalog, CLUSTER_IP), expected);
    }
}

/// Promise: an external address is not translated unless its source ranges are known. With them,
/// only the load balancer's address is guarded.
#[test]
fn unknown_source_ranges_open_nothing() {
    let ranges = |load_balancer, at| {
        let service = ServiceFact {
            external_ips: vec!["192.0.2.10".into(), "192.0.2.20".into()],
            load_balancer,
            ..web()
        };
        let mut catalog = Catalog::new("node-1".into());
        catalog.apply([update(vec![service], Vec::new())]);
        let (_, target) = catalog.nat_target(frontend(at, false))?;
        Some(Vec::from_iter(
            target.source_ranges.iter().map(ToString::to_string),
        ))
    };
    let balancer = berth_proto::v1::LoadBalancerFact {
        addresses: vec!["192.0.2.20".into()],
        source_ranges: vec![" 203.0.113.9/24 ".into(), "2001:db8::/32".into()],
        health_check_port: 0,
    };
    assert_eq!(ranges(None, "192.0.2.20:80"), None);
    let guarded = vec!["203.0.113.0/24".to_owned()];
    assert_eq!(
        ranges(Some(balancer.clone()), "192.0.2.20:80"),
        Some(guarded)
    );
    assert_eq!(ranges(Some(balancer), "192.0.2.10:80"), Some(Vec::new()));
}
