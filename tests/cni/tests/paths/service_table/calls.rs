//! Calls from pods, nodes and outside hosts to every kind of address.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::kubernetes::{Kubernetes, endpoint, opted_out, pod};
use berth_cni_tests::paths::node::{Node, Running};
use berth_cni_tests::paths::packets::talk;
use berth_cni_tests::paths::services::*;
use berth_cni_tests::paths::{World, addresses};
use berth_proto::v1::ServiceFact;
use berth_proto::v1::facts_report::Report;
use berth_testkit::namespace::Namespace;
use berth_testkit::shell::run;
use serde_json::Value;

use super::{
    Exposed, TABLE, all_addresses, apply, ask_by_both, assert_dropped, overlay, sctp,
    until_answered,
};
use crate::services::{answerers, connected};

/// These two have one backend each.
const NEAR: Exposed = Exposed(1);
const FAR: Exposed = Exposed(2);

/// Two nodes. All callers use the first one, which also has the backend `near`.
struct Site {
    client: Running,
    /// A pod whose sockets eBPF leaves alone.
    meshed: Running,
    near: Backend,
    far: Backend,
    kubernetes: Kubernetes,
    world: World,
}

/// Promise: pods, pods with a sidecar, nodes and outside hosts reach every address of a Service,
/// in both families and by TCP, UDP and SCTP. Backends see the sources that kube-proxy would show.
/// Source ranges and the policies `Local` drop calls, and a Service without endpoints refuses them.
#[test]
pub fn every_call_goes_where_kube_proxy_sends_it() {
    let site = Site::start();
    site.the_policy_cluster_masquerades();
    site.a_backend_reaches_itself();
    site.a_node_is_a_backend();
    site.the_external_policy_local_keeps_the_source();
    site.the_internal_policy_local_stays_on_the_node();
    site.source_ranges_guard_the_load_balancer();
    site.calls_without_a_backend_are_refused();
    sctp::is_translated(&site.world, &site.kubernetes, &site.client, &site.far);
    assert_nft_lists_the_table(site.node());
}

impl Site {
    fn start() -> Self {
        let world = overlay(2, &[]);
        // The node's installer writes this file in a real cluster.
        let file = world.nodes[0].agent.socket().with_file_name("node-cidrs");
        std::fs::write(file, "172.16.0.0/16\nfd00:16::/112").expect("written");
        let pods = vec![pod(0, "client", &[]), opted_out(pod(0, "meshed", &[]))];
        let site = Self {
            kubernetes: Kubernetes::start(&world, pods),
            client: world.nodes[0].run("client"),
            meshed: world.nodes[0].run("meshed"),
            near: Backend::start(&world, 0, "near"),
            far: Backend::start(&world, 1, "far"),
            world,
        };
        site.apply([NEAR.plain(&[&site.near]), FAR.plain(&[&site.far])].concat());
        for from in site.callers() {
            for at in FAR.cluster_ips() {
                until_answered(from, at);
            }
        }
        site
    }

    fn apply(&self, facts: impl IntoIterator<Item = Report>) {
        apply(&self.world, &self.kubernetes, facts);
    }

    fn node(&self) -> &Node {
        &self.world.nodes[0]
    }

    fn pods(&self) -> [&Running; 2] {
        [&self.client, &self.meshed]
    }

    fn hosts(&self) -> [&Namespace; 2] {
        [&self.node().namespace, &self.world.outside]
    }

    fn callers(&self) -> [&Namespace; 4] {
        let [node, outside] = self.hosts();
        [&self.client, &self.meshed, node, outside]
    }

    fn the_policy_cluster_masquerades(&self) {
        let node = all_addresses(self.node());
        for (service, backend) in [(NEAR, "near"), (FAR, "far")] {
            for pod in self.pods() {
                assert_seen_as(pod, &service.cluster_ips(), backend, &pod.addresses);
                assert_seen_as(pod, &service.external(self.node()), backend, &node);
            }
            for host in self.hosts() {
                assert_seen_as(host, &service.everywhere(self.node()), backend, &node);
            }
        }
        let other = &self.world.nodes[1];
        for from in self.callers() {
            assert_seen_as(from, &NEAR.node_ports(other), "near", &all_addresses(other));
        }
        for loopback in [IpAddr::V4(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()] {
            let at = (loopback, NEAR.node_port()).into();
            let error = ask(&self.node().namespace, at).expect_err("loopback has no node ports");
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
        }
    }

    fn a_backend_reaches_itself(&self) {
        let local = Exposed(3);
        self.apply(local.with(&[&self.near], |fact| fact.external_local = true));
        for service in [NEAR, local] {
            let all = service.everywhere(self.node());
            assert_seen_as(&self.near.pod, &all, "near", &all_addresses(self.node()));
        }
    }

    /// The API server is such a backend.
    fn a_node_is_a_backend(&self) {
        for (at, service) in [Exposed(4), Exposed(5)].into_iter().enumerate() {
            let host = &self.world.nodes[at].namespace;
            let own = addresses(host).into_iter().map(|ip| endpoint(at, ip));
            let slice = endpoints(&service.name(), [own.collect()]);
            self.apply([Report::Service(service.fact()), slice]);
            for from in self.callers() {
                for address in [service.cluster_ips(), service.node_ports(self.node())].concat() {
                    talk(from, host, address);
                }
            }
        }
    }

    fn the_external_policy_local_keeps_the_source(&self) {
        let [both, elsewhere] = [6, 7].map(Exposed);
        let local = |fact: &mut ServiceFact| fact.external_local = true;
        self.apply(both.with(&[&self.near, &self.far], local));
        self.apply(elsewhere.with(&[&self.far], local));
        let [node, outside] = self.hosts();
        let router = ["10.79.1.1", "fd00:79:1::1"].map(|text| text.parse().expect("valid"));
        assert_seen_as(outside, &both.external(self.node()), "near", &router);
        for at in both.balancers() {
            assert_eq!(answerers(outside, at), "near");
            assert_eq!(answerers(&self.client, at), "far near");
        }

        // The policy binds only callers outside the cluster, and not the cluster IPs.
        let external = elsewhere.external(self.node());
        assert_dropped(&[outside], &external);
        for pod in self.pods() {
            assert_seen_as(pod, &external, "far", &pod.addresses);
        }
        let own = all_addresses(self.node());
        assert_seen_as(node, &external, "far", &own);
        assert_seen_as(outside, &elsewhere.cluster_ips(), "far", &own);
    }

    fn the_internal_policy_local_stays_on_the_node(&self) {
        let [both, elsewhere] = [8, 9].map(Exposed);
        let local = |fact: &mut ServiceFact| fact.internal_local = true;
        self.apply(both.with(&[&self.near, &self.far], local));
        self.apply(elsewhere.with(&[&self.far], local));
        for at in both.cluster_ips() {
            assert_eq!(answerers(&self.client, at), "near");
            assert_eq!(answerers(&self.world.nodes[1].namespace, at), "far");
        }
        assert_dropped(&self.callers(), &elsewhere.cluster_ips());
        let external = elsewhere.external(self.node());
        assert_seen_as(&self.client, &external, "far", &all_addresses(self.node()));
    }

    fn source_ranges_guard_the_load_balancer(&self) {
        let [open, closed, half] = [10, 11, 12].map(Exposed);
        let others = ["198.51.100.0/24", "2001:db8:f::/48"];
        // The first range contains the second one, which an interval set would refuse.
        let router = ["10.79.1.0/31", "10.79.1.1/32", "fd00:79:1::1/128"];
        let mut facts = Vec::new();
        for (service, ranges) in [(open, &router[..]), (closed, &others), (half, &others[..1])] {
            facts.extend(service.with(&[&self.near], |fact| {
                let balancer = fact.load_balancer.get_or_insert_default();
                balancer.source_ranges = ranges.iter().map(ToString::to_string).collect();
            }));
        }
        // Without the load balancer's settings, every external IP may have source ranges.
        let unknown = Exposed(13);
        facts.extend(unknown.with(&[&self.near], |fact| fact.load_balancer = None));
        self.apply(facts);

        let [node, outside] = self.hosts();
        let own = all_addresses(self.node());
        assert_seen_as(outside, &open.balancers(), "near", &own);
        assert_dropped(&[&self.client, &self.meshed, node], &open.balancers());
        assert_dropped(&self.callers(), &closed.balancers());
        let unguarded = [closed.node_ports(self.node()), closed.external_ips()].concat();
        assert_seen_as(outside, &unguarded, "near", &own);
        let [guarded, without_range] = half.balancers();
        assert_seen_as(outside, &[without_range], "near", &own);
        assert_dropped(&[outside], &[guarded]);
        assert_dropped(&[outside], &unknown.balancers());
    }

    fn calls_without_a_backend_are_refused(&self) {
        let [empty, local] = [14, 15].map(Exposed);
        let local_facts = local.with(&[], |fact| fact.external_local = true);
        self.apply([empty.plain(&[]), local_facts].concat());
        until("the node knows the Service CIDRs", || {
            self.node().list_table(TABLE).contains("fd00:16::/112")
        });
        let unknown_ports = NEAR.cluster_ips().map(|at| SocketAddr::new(at.ip(), 81));
        let all = [
            empty.everywhere(self.node()),
            local.external(self.node()),
            unknown_ports.into(),
        ];
        for from in self.callers() {
            all.concat()
                .into_iter()
                .for_each(|at| assert_refused(from, at));
        }
        // Only the node itself can tell that its datagram to an unused address is dropped.
        for at in frontends(500) {
            let sent = udp_socket(&self.node().namespace, at).send_to(&[1], at);
            assert_eq!(
                sent.expect_err("dropped").kind(),
                ErrorKind::PermissionDenied
            );
        }
    }
}

/// Asserts that `backend` answers at each address, and sees one of `sources` as the caller.
#[track_caller]
fn assert_seen_as(from: &Namespace, addresses: &[SocketAddr], backend: &str, sources: &[IpAddr]) {
    for at in addresses {
        let answers = ask_by_both(from, *at);
        let fits = |answer: &Answer| answer.backend == backend && sources.contains(&answer.caller);
        assert!(
            answers.iter().all(fits),
            "{} got {answers:?}, but {backend} should see one of {sources:?}",
            from.name()
        );
    }
}

#[track_caller]
pub fn assert_refused(from: &Namespace, at: SocketAddr) {
    let kinds = [ask(from, at), ask_by_udp(&connected(from, at), None)];
    let kinds = kinds.map(|answer| answer.expect_err("there is no backend").kind());
    // A node's own datagram is refused while `send` still runs, which gives another error.
    let by_udp = [ErrorKind::ConnectionRefused, ErrorKind::PermissionDenied];
    assert!(
        kinds[0] == ErrorKind::ConnectionRefused && by_udp.contains(&kinds[1]),
        "{} to {at}: {kinds:?}",
        from.name()
    );
}

/// Other programs read the whole ruleset with `nft`, so Berth's table must not break its output.
pub fn assert_nft_lists_the_table(node: &Node) {
    assert!(node.nft("list ruleset").contains(TABLE));
    let list = || run("nft", &["--json", "list", "ruleset"]);
    let json: Value = serde_json::from_str(&node.namespace.inside(list)).expect("JSON");
    let items = json["nftables"].as_array().expect("a list");
    assert!(items.iter().any(|item| item["map"]["table"] == TABLE));
}
