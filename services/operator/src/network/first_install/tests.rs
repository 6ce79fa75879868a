//! The decisions for the clusters that people have.

mod clusters;

use berth_operator_node::network_probe::Survey;
use serde_json::json;

use super::Subnet;
use clusters::{Site, bare, calico, cni_daemon_set, flannel, with_plugin};

/// The result that a row of a table expects.
enum Expected {
    /// The whole decision, as [`Site::outcome`] describes it.
    Decides(&'static str),
    /// A part of the message with which Berth changes nothing.
    Waits(&'static str),
}
use Expected::{Decides, Waits};

const ALONE: Expected = Decides("10.144.0.0/16, alone, port 4789");
const BESIDE_FLANNEL: Expected = Decides("10.144.0.0/16, beside 10.244.0.0/16 for *, port 4789");
const BESIDE_CALICO: Expected = Decides("10.144.0.0/16, beside 192.168.0.0/16 for *, port 4790");

#[track_caller]
fn check<const ROWS: usize>(rows: [(&str, Site, Expected); ROWS]) {
    for (name, site, expected) in rows {
        let outcome = site.outcome();
        match expected {
            Decides(decision) => assert_eq!(outcome, decision, "{name}"),
            Waits(words) => assert!(
                outcome.starts_with("Berth has changed no") && outcome.contains(words),
                "{name}: {outcome}"
            ),
        }
    }
}

/// Promise: each distribution gets a range, a place and a port that suit it, or stays unchanged.
#[test]
#[rustfmt::skip]
fn each_distribution_gets_its_decision() {
    let k3s_arguments = json!({"metadata": {"annotations": {"k3s.io/node-args": r#"["server","--cluster-cidr","10.50.0.0/20"]"#}}});
    let manager = json!({
        "metadata": {"namespace": "kube-system", "name": "kube-controller-manager-cp"},
        "spec": {"containers": [{"name": "a", "command": ["kube-controller-manager", "--cluster-cidr=192.168.0.0/16"]}]},
    });
    let kubeadm = bare().change(|cluster| cluster.add_pod(serde_json::from_value(manager).expect("a pod")));
    let ack = json!({"spec": {"providerID": "cn-hangzhou.i-0abc"}});
    check([
        ("kubeadm without a pod range", bare(), ALONE),
        ("kubeadm with a pod range", kubeadm, Decides("192.168.0.0/16, alone, port 4789")),
        ("k3s, of any age", flannel("10.42.0.0/16").services(&["10.43.0.0/16"]), Decides("10.144.0.0/16, beside 10.42.0.0/16 for *, port 4789")),
        ("k3s without Flannel", bare().blocks(&["10.42.0.0/24"]), Decides("10.42.0.0/16, alone, port 4789")),
        ("k3s with its own range", bare().node(k3s_arguments).blocks(&["10.50.0.0/24"]), Decides("10.50.0.0/20, alone, port 4789")),
        ("Debian's containerd", flannel("10.244.0.0/16"), BESIDE_FLANNEL),
        ("RKE2 with Canal", with_plugin("calico").survey(|node| node.cidrs.push("10.42.0.0/16".into())).calico_node("CALICO_NETWORKING_BACKEND", "none"),
            Decides("10.144.0.0/16, beside 10.42.0.0/16 for *, port 4790")),
        ("MicroK8s", calico("10.1.0.0/16").calico_node("IP_AUTODETECTION_METHOD", "first-found"), Waits("IP_AUTODETECTION_METHOD=skip-interface=berth")),
        ("MicroK8s after that advice", calico("10.1.0.0/16"), Decides("10.144.0.0/16, beside 10.1.0.0/16 for *, port 4790")),
        ("Talos", flannel("10.244.0.0/16").survey(|node| node.ports.push(4789)), Decides("10.144.0.0/16, beside 10.244.0.0/16 for *, port 4790")),
        ("Talos without Flannel", bare().blocks(&["10.244.1.0/24"]), Decides("10.244.0.0/16, alone, port 4789")),
        ("k0s", with_plugin("bridge").blocks(&["10.244.0.0/24", "10.244.1.0/24"]), BESIDE_FLANNEL),
        ("Kubespray", calico("10.233.64.0/18").services(&["10.233.0.0/18"]), Decides("10.144.0.0/16, beside 10.233.64.0/18 for *, port 4790")),
        ("CRI-O with its default network", bare().survey(|node| node.has_configuration = true).pod("a/b", "10.85.0.2"), ALONE),
        ("kind", with_plugin("ptp").survey(|node| node.blocks.push("10.244.0.0/24".into())).declares("10.244.0.0/16"), BESIDE_FLANNEL),
        ("kind without kindnet", bare().declares("10.42.0.0/16").blocks(&["10.42.1.0/24"]), Decides("10.42.0.0/16, alone, port 4789")),
        ("minikube", with_plugin("bridge").survey(|node| node.blocks.push("10.244.0.0/16".into())), BESIDE_FLANNEL),
        ("ACK without a network", bare().node(ack.clone()), Waits("alibaba.md")),
        ("ACK, known by its label", bare().node(json!({"metadata": {"labels": {"ack.aliyun.com": "c1"}}})), Waits("alibaba.md")),
        ("ACK with Flannel", flannel("10.244.0.0/16").node(ack.clone()), BESIDE_FLANNEL),
        ("ACK with Terway", with_plugin("terway").node(ack).change(|cluster| cluster.has_cilium_config = true), Waits("terway.md")),
        ("another cloud", bare().node(json!({"spec": {"providerID": "aws:///eu-west-1a/i-0abc"}})), ALONE),
    ]);
}

/// Promise: Berth runs beside the networks that it cannot harm, and no annotation takes a pod out of their policies.
#[test]
#[rustfmt::skip]
fn each_neighbour_gets_its_decision() {
    let usual = || calico("192.168.0.0/16");
    let wireguard = json!({"metadata": {"annotations": {"flannel.alpha.coreos.com/backend-type": "wireguard"}}});
    check([
        ("Calico with VXLAN or IPIP", usual(), BESIDE_CALICO),
        ("Calico's own policies", usual().policy("calico-system").policy("allow-tigera"), BESIDE_CALICO),
        ("an administrator's policy", usual().policy("default"), Decides("10.144.0.0/16, beside 192.168.0.0/16 for nobody, port 4790")),
        ("Calico's pool for load balancers", usual().pool(json!({"cidr": "10.144.0.0/24", "allowedUses": ["LoadBalancer"]})),
            Decides("10.145.0.0/16, beside 192.168.0.0/16 for *, port 4790")),
        ("Calico skips other links", usual().calico_node("IP_AUTODETECTION_METHOD", "skip-interface=docker"), Waits("METHOD=skip-interface=docker,berth")),
        ("Calico detects by range", usual().calico_node("IP_AUTODETECTION_METHOD", "cidr=10.0.0.0/8"), Waits("METHOD=interface=UPLINK")),
        ("Calico's eBPF mode, by a variable", usual().calico_node("FELIX_BPFENABLED", "True"), Waits("eBPF mode")),
        ("Calico's eBPF mode, by an object", usual().change(|cluster| cluster.has_felix_ebpf = true), Waits("existing-cluster.md")),
        ("Flannel with encryption", flannel("10.244.0.0/16").node(wireguard), Decides("10.144.0.0/16, beside 10.244.0.0/16 for nobody, port 4789")),
        ("Cilium", with_plugin("cilium-cni"), Waits("cni.exclusive")),
        ("Terway, while it starts", bare().add_on("terway", &[]), Waits("terway.md")),
        ("an unknown network", with_plugin("aws-cni"), Waits("untested")),
        ("Multus before Flannel", flannel("10.244.0.0/16").add_on("kube-multus-ds", &[]), BESIDE_FLANNEL),
        ("only the nodes' blocks are known", with_plugin("bridge").blocks(&["10.233.64.0/24"]).services(&["10.233.0.0/18"]),
            Decides("10.144.0.0/16, beside 10.233.64.0/18 for *, port 4789")),
        ("no range is known", with_plugin("bridge"), Waits("cannot find the pod ranges")),
        ("a pod is outside the range", flannel("10.244.0.0/16").pod("shop/web", "10.233.99.1"), Waits("the pod shop/web has 10.233.99.1")),
    ]);
}

/// Promise: Berth waits for a network that is starting, but not for an add-on that waits for a network.
#[test]
#[rustfmt::skip]
fn add_ons_are_no_network() {
    let mut needs_network = cni_daemon_set("unknown");
    needs_network["spec"]["template"]["spec"]["hostNetwork"] = json!(false);
    let mut has_no_node = cni_daemon_set("unknown");
    has_no_node["status"]["desiredNumberScheduled"] = json!(0);
    check([
        ("Istio", bare().add_on("istio-cni-node", &[]), ALONE),
        ("Linkerd", bare().add_on("linkerd-cni", &[]), ALONE),
        ("Multus", bare().add_on("kube-multus-ds", &[]), ALONE),
        ("Whereabouts", bare().add_on("whereabouts", &[]), ALONE),
        ("an add-on whose pods need a network", bare().daemon_set(needs_network), ALONE),
        ("an add-on that needs ready nodes", bare().daemon_set(has_no_node), ALONE),
        ("an add-on that has written no file for two minutes", bare().add_on("unknown", &[120, 300]), ALONE),
        ("the same, but earlier", bare().add_on("unknown", &[119, 300]), Waits("kube-system/unknown seems")),
        ("the same, but one pod does not run", bare().add_on("unknown", &[300]), Waits("kube-system/unknown seems")),
        ("a slow Flannel", bare().add_on("kube-flannel-ds", &[300, 300]), Waits("kube-system/kube-flannel-ds seems")),
        ("Flannel on one node", flannel("10.244.0.0/16").survey(|node| *node = Survey::default()), Waits("does not run on node n1")),
        ("Calico's pool without Calico", bare().pool(json!({"cidr": "192.168.0.0/16"})), Waits("serves no node yet")),
        ("a pod of an invisible network", bare().pod("kube-system/dns", "10.42.0.5"), Waits("the pod kube-system/dns runs")),
        ("a silent node", bare().change(|cluster| drop(cluster.surveys.insert("n3".into(), None))), Waits("n3 has not said")),
    ]);
}

/// Promise: as the only network, Berth takes the cluster's pod range if that is usable. It never takes a range that a node sees in use.
#[test]
#[rustfmt::skip]
fn the_range_is_safe() {
    let dual = || bare().services(&["10.96.0.0/12", "fd00:144::/112"]);
    let declared = || bare().declares("192.168.16.0/20").blocks(&["192.168.16.0/24"]);
    check([
        ("the declared range", declared().sees("10.144.0.53/32"), Decides("192.168.16.0/20, alone, port 4789")),
        ("a name server in it", declared().sees("192.168.17.53/32"), ALONE),
        ("a node in it", declared().node(json!({"status": {"addresses": [{"type": "InternalIP", "address": "192.168.20.1"}]}})), ALONE),
        ("a stale setting", declared().declares("172.30.0.0/24"), Decides("192.168.16.0/20, alone, port 4789")),
        ("blocks are not widened", bare().blocks(&["192.168.16.0/24"]), ALONE),
        ("both families", dual().declares("10.50.0.0/16").declares("2001:db8::/32"), Decides("10.50.0.0/16 2001:db8::/48, alone, port 4789")),
        ("one declared family", dual().declares("10.50.0.0/16"), Decides("10.50.0.0/16 fd00:145::/64, alone, port 4789")),
        ("beside, the declared range is taken", flannel("10.244.0.0/16").declares("10.144.0.0/16"), Decides("10.145.0.0/16, beside 10.244.0.0/16 for *, port 4789")),
        ("a VPN", flannel("10.244.0.0/16").sees("10.144.0.0/20"), Decides("10.145.0.0/16, beside 10.244.0.0/16 for *, port 4789")),
        ("a company that uses 10/8", bare().sees("10.0.0.0/8"), Decides("172.24.0.0/16, alone, port 4789")),
        ("nothing is free", bare().sees("10.0.0.0/8").sees("172.16.0.0/12").sees("100.64.0.0/10"), Waits("defaultSubnet.cidr")),
        ("the Services are unknown", bare().services(&[]), Waits("defaultSubnet.cidr")),
    ]);
}

/// Promise: `defaultSubnet` changes only what it names, and a range that would harm the cluster is refused.
#[test]
#[rustfmt::skip]
fn the_default_subnet_changes_one_thing() {
    let usual = || flannel("10.244.0.0/16");
    let range = json!({"cidr": "10.200.0.0/16"});
    let mut with_subnets = usual().default_subnet(json!({"fencing": "Lease"}));
    with_subnets.given.listed_cidrs.push("10.144.0.0/24".into());
    check([
        ("a range", usual().default_subnet(range.clone()), Decides("10.200.0.0/16, beside 10.244.0.0/16 for *, port 4789")),
        ("another key", usual().default_subnet(json!({"fencing": "Lease"})), BESIDE_FLANNEL),
        ("one of two families", bare().services(&["10.96.0.0/12", "fd00:96::/112"]).default_subnet(range.clone()),
            Decides("10.200.0.0/16 fd00:144::/64, alone, port 4789")),
        ("the Services are unknown", bare().services(&[]).default_subnet(range), Decides("10.200.0.0/16, alone, port 4789")),
        ("with subnets", with_subnets, Decides("10.145.0.0/16, beside 10.244.0.0/16 for *, port 4789")),
        ("the other network's range", usual().default_subnet(json!({"cidr": "10.244.8.0/24"})), Waits("overlaps the other network")),
        ("the Services' range", bare().default_subnet(json!({"cidr": "10.100.0.0/16"})), Waits("overlaps the Services")),
        ("the nodes' LAN", bare().node(json!({"status": {"addresses": [{"type": "InternalIP", "address": "10.1.0.5"}]}})).default_subnet(json!({"cidr": "10.1.0.0/16"})),
            Waits("overlaps the node")),
        ("host bits", bare().default_subnet(json!({"cidr": "10.200.1.0/16"})), Waits("defaultSubnet.cidr=10.200.1.0/16")),
        ("no range", bare().default_subnet(json!({"cidr": "10.300.0.0/16"})), Waits("is not valid")),
    ]);
}

/// Promise: an earlier install's subnet and tunnel are kept, also if its objects were deleted. Running agents keep their network too.
#[test]
#[rustfmt::skip]
fn an_earlier_install_is_continued() {
    let subnet = || Subnet { name: "old".into(), zone: "default".into(), cidr: Some("10.88.0.0/16".into()), ipv6_cidr: None };
    let earlier = || {
        let site = bare().change(|cluster| cluster.own_subnets.push(subnet()));
        site.survey(|node| node.ports.push(4789)).survey(|node| node.has_tunnel = true)
    };
    let deleted = || flannel("10.244.0.0/16").pod("shop/db", "10.88.0.2");
    check([
        ("after an uninstall", earlier(), Decides("10.88.0.0/16, alone, port 4789")),
        ("with running agents", earlier().change(|cluster| cluster.has_agents = true), Decides("10.88.0.0/16, as before")),
        ("after the manifest's deletion", deleted().change(|cluster| cluster.add_earlier_subnets(vec![subnet()], &[])),
            Decides("10.88.0.0/16, beside 10.244.0.0/16 for *, port 4789")),
        ("the same without a record", deleted(), Waits("the pod shop/db has 10.88.0.2")),
    ]);
}
