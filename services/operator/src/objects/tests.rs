//! Objects as the API server writes them, and what is told of them.

use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{NetworkPolicyFact, NodeFact, PodFact, PolicyPeer, PolicyPort, WorkloadFact};
use serde_json::{Value, json};

use super::{Deployment, NetworkPolicy, Node, Object, Pod, StatefulSet};

fn told<K: Object>(object: Value) -> Report {
    let object: K = serde_json::from_value(object).expect("an object");
    object.fact()
}

fn pod(owner: Value, host_network: bool, phase: &str) -> PodFact {
    let object = json!({
        "metadata": {
            "name": "web-0", "namespace": "shop", "uid": "1", "resourceVersion": "7", "managedFields": [{"manager": "x"}],
            "labels": {"app": "web", "pod-template-hash": "6d4cf"},
            "annotations": {"berth.io/static-address": "never", "example.org/long": "..."},
            "ownerReferences": [{"kind": "Backup", "name": "b"}, owner],
        },
        "spec": {"nodeName": "worker-1", "hostNetwork": host_network, "containers": []},
        "status": {"phase": phase},
    });
    match told::<Pod>(object) {
        Report::Pod(fact) => fact,
        other => panic!("{other:?}"),
    }
}

fn controller(kind: &str, name: &str) -> Value {
    json!({"kind": kind, "name": name, "controller": true})
}

/// Promise: a pod's fact names who makes it, through its ReplicaSet, and has no annotation that is not Berth's.
#[test]
fn a_pod_is_its_workloads() {
    let fact = pod(controller("StatefulSet", "web"), false, "Running");
    assert_eq!(
        (fact.owner.as_str(), fact.no_address),
        ("StatefulSet/web", false)
    );
    assert_eq!((fact.node.as_str(), fact.labels.len()), ("worker-1", 2));
    assert_eq!(fact.annotations.len(), 1);
    assert_eq!(fact.annotations["berth.io/static-address"], "never");
    let owner = |kind, name| pod(controller(kind, name), false, "Running").owner;
    assert_eq!(owner("ReplicaSet", "my-web-6d4cf"), "Deployment/my-web");
    assert_eq!(owner("ReplicaSet", "by-hand"), "ReplicaSet/by-hand");
    assert_eq!(owner("Job", "web-6d4cf"), "Job/web-6d4cf");
    assert_eq!(pod(json!({}), false, "Running").owner, "");
}

/// Promise: a pod on its host's network, or one that has ended, needs no address; one that waits does.
#[test]
fn who_needs_no_address() {
    let needs_none = |host, phase| pod(json!({}), host, phase).no_address;
    assert!(needs_none(true, "Running"));
    assert!(needs_none(false, "Succeeded") && needs_none(false, "Failed"));
    assert!(
        !needs_none(false, "Pending") && !needs_none(false, "Running") && !needs_none(false, "")
    );
}

/// Promise: the one taint that says so, and no other, puts a node out of service.
#[test]
fn one_taint_puts_a_node_out_of_service() {
    let node = |taint: &str| {
        let spec = json!({"taints": [{"key": taint, "effect": "NoExecute"}]});
        match told::<Node>(json!({"metadata": {"name": "worker-1"}, "spec": spec})) {
            Report::Node(NodeFact { out_of_service, .. }) => out_of_service,
            other => panic!("{other:?}"),
        }
    };
    assert!(node("node.kubernetes.io/out-of-service"));
    assert!(!node("node.kubernetes.io/unreachable"));
}

/// Promise: a cordon and an autoscaler's taint mark a node as cordoned. A failure does not (the control).
#[test]
fn a_removal_counts_as_a_cordon() {
    let is_cordoned = |spec: Value| {
        let report = told::<Node>(json!({"metadata": {"name": "worker-1"}, "spec": spec}));
        matches!(report, Report::Node(NodeFact { cordoned: true, .. }))
    };
    let tainted = |key: &str| json!({"taints": [{"key": key}]});
    assert!(is_cordoned(json!({"unschedulable": true})));
    assert!(is_cordoned(tainted("ToBeDeletedByClusterAutoscaler")));
    assert!(!is_cordoned(tainted("node.kubernetes.io/unreachable")));
}

/// Promise: replicas that nobody gave are one, as Kubernetes has it; none are none.
#[test]
fn replicas_that_nobody_gave_are_one() {
    let replicas = |spec: Value| {
        let object = json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec});
        match told::<Deployment>(object) {
            Report::Workload(WorkloadFact { name, replicas, .. }) => (name, replicas),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(replicas(json!({})), ("Deployment/web".to_owned(), 1));
    assert_eq!(replicas(json!({"replicas": 0})).1, 0);
}

/// Promise: a StatefulSet's first ordinal is told; without one its pods begin at 0.
#[test]
fn ordinals_have_a_start() {
    for (ordinals, start) in [(json!({"start": 5}), 5), (json!({}), 0), (Value::Null, 0)] {
        let spec = json!({"replicas": 3, "ordinals": ordinals});
        let object = json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": spec});
        let Report::Workload(fact) = told::<StatefulSet>(object) else {
            panic!("a workload");
        };
        assert_eq!((fact.first_ordinal, fact.replicas), (start, 3));
    }
}

/// Promise: a pod that a file on its node defines is told with the uid by which its kubelet and its runtime know it.
#[test]
fn a_mirror_has_its_pods_uid() {
    let annotations = json!({"kubernetes.io/config.mirror": "of-the-file"});
    let metadata = json!({"name": "proxy", "namespace": "shop", "uid": "of-the-copy", "annotations": annotations});
    let Report::Pod(fact) = told::<Pod>(json!({ "metadata": metadata })) else {
        panic!("a pod");
    };
    assert_eq!(fact.uid, "of-the-file");
}

fn policy(spec: Value) -> NetworkPolicyFact {
    match told::<NetworkPolicy>(json!({"metadata": {"name": "a"}, "spec": spec})) {
        Report::NetworkPolicy(fact) => fact,
        other => panic!("{other:?}"),
    }
}

/// Promise: policyTypes decides which directions a policy isolates, with Kubernetes' defaults.
#[test]
fn policy_types_have_kubernetes_defaults() {
    for (spec, directions) in [
        (json!({}), (true, false)),
        (json!({"egress": [], "policyTypes": null}), (true, false)),
        (json!({"egress": [{}]}), (true, true)),
        (
            json!({"ingress": [{}], "policyTypes": ["Egress"]}),
            (false, true),
        ),
        (
            json!({"egress": [{}], "policyTypes": ["Ingress"]}),
            (true, false),
        ),
    ] {
        let fact = policy(spec.clone());
        assert_eq!(
            (fact.ingress.is_some(), fact.egress.is_some()),
            directions,
            "{spec}"
        );
    }
}

/// Promise: an odd peer or port stays in its rule, and matches nothing.
#[test]
fn odd_fields_do_not_widen_a_policy() {
    let from = json!([{}, {"newKind": {}}, {"ipBlock": {"cidr": "0.0.0.0/0"}, "podSelector": {}}]);
    let ports = json!([
        {"port": 0}, {"port": -1}, {"port": 65_536}, {"port": ""}, {"endPort": 9},
        {"port": 9, "endPort": 8}, {"port": "http", "endPort": 90}, {"protocol": "ICMP"},
    ]);
    let fact = policy(json!({"ingress": [{"from": from, "ports": ports}]}));
    let rule = &fact.ingress.expect("ingress").rules[0];
    assert_eq!(rule.peers, vec![PolicyPeer::default(); 3]);
    assert_eq!(rule.ports, vec![PolicyPort::default(); 8]);
}

/// Promise: a pod that can remove or bypass a filter in its namespace is reported with the cause, and no other pod is.
#[test]
fn unconfined_pods_are_named() {
    let adds = |capability| json!([{"name": "app", "securityContext": {"capabilities": {"add": [capability]}}}]);
    let privileged = json!([{"name": "debug", "securityContext": {"privileged": true}}]);
    let unconfined = |labels: Value, spec: Value| match told::<Pod>(
        json!({"metadata": {"name": "a", "labels": labels}, "spec": spec}),
    ) {
        Report::Pod(fact) => fact.unconfined,
        other => panic!("{other:?}"),
    };
    for (spec, cause) in [
        (
            json!({"containers": adds("NET_ADMIN")}),
            "app has NET_ADMIN",
        ),
        (json!({"containers": adds("all")}), "app has NET_ADMIN"),
        (
            json!({"initContainers": adds("CAP_NET_ADMIN")}),
            "app has NET_ADMIN",
        ),
        (
            json!({"ephemeralContainers": privileged}),
            "debug is privileged",
        ),
        (
            json!({"runtimeClassName": "kata-qemu"}),
            "kata-qemu is a virtual machine",
        ),
        (json!({"runtimeClassName": "gvisor"}), "gvisor"),
    ] {
        assert!(unconfined(json!({}), spec).contains(cause), "{cause}");
    }
    assert!(
        unconfined(json!({"kubevirt.io": "virt-launcher"}), json!({}))
            .contains("KubeVirt virtual machine")
    );
    let ordinary = json!({"containers": adds("NET_BIND_SERVICE"), "runtimeClassName": "nvidia"});
    assert_eq!(unconfined(json!({"kubevirt.io": "virt-api"}), ordinary), "");
}

/// Promise: meshed, virtual and sandboxed pods keep their sockets. Others do not, nor does one that has only asked for a sidecar.
#[test]
fn who_opts_out_of_socket_services() {
    let reason = |metadata: Value, spec: Value| match told::<Pod>(
        json!({"metadata": metadata, "spec": spec}),
    ) {
        Report::Pod(fact) => fact.socket_opt_out,
        other => panic!("{other:?}"),
    };
    for (place, key, value, named) in [
        (
            "annotations",
            "sidecar.istio.io/status",
            "{}",
            "Istio's sidecar",
        ),
        (
            "annotations",
            "ambient.istio.io/redirection",
            "enabled",
            "ambient",
        ),
        ("labels", "istio.io/dataplane-mode", "ambient", "ambient"),
        (
            "annotations",
            "linkerd.io/proxy-version",
            "edge-25.4.1",
            "Linkerd",
        ),
        ("annotations", "kuma.io/sidecar-injected", "true", "Kuma"),
        (
            "annotations",
            "consul.hashicorp.com/connect-inject-status",
            "injected",
            "Consul",
        ),
        ("labels", "kubevirt.io", "virt-launcher", "KubeVirt"),
    ] {
        let metadata = json!({place: {key: value}});
        assert!(reason(metadata.clone(), json!({})).contains(named), "{key}");
        assert_eq!(reason(metadata, json!({"hostNetwork": true})), "", "{key}");
    }
    for class in ["kata-qemu", "gvisor"] {
        assert!(reason(json!({}), json!({"runtimeClassName": class})).contains(class));
    }
    for (key, value) in [
        ("istio.io/dataplane-mode", "none"),
        ("ambient.istio.io/redirection", "disabled"),
        ("sidecar.istio.io/inject", "true"),
    ] {
        assert_eq!(
            reason(
                json!({"labels": {key: value}}),
                json!({"runtimeClassName": "nvidia"})
            ),
            ""
        );
    }
}

/// Promise: a pod's fact keeps the kubelet's addresses apart from those that only an annotation names, and survives a broken annotation.
#[test]
fn a_pods_addresses_are_told_by_their_source() {
    let listed = r#"[{"ips": ["10.0.0.7"]}, {"name": "l2"}, {"ips": ["fd00::7", "nonsense"]}]"#;
    for (annotation, annotated) in [(listed, &["fd00::7"][..]), ("{", &[])] {
        let metadata = json!({"name": "web-0", "annotations": {"k8s.v1.cni.cncf.io/network-status": annotation}});
        let Report::Pod(fact) =
            told::<Pod>(json!({"metadata": metadata, "status": {"podIPs": [{"ip": "10.0.0.7"}]}}))
        else {
            panic!("no pod");
        };
        let addresses = fact.addresses.expect("addresses");
        assert_eq!(addresses.status, ["10.0.0.7"]);
        assert_eq!(addresses.annotated, annotated);
    }
}

/// Promise: a CronJob reports its pods' labels, and only those of Berth's annotations that its pods lack.
#[test]
fn a_cron_job_reports_its_pod_template() {
    let pod = json!({"labels": {"app": "etl"}, "annotations": {"berth.io/vswitch": "a"}});
    let object = json!({
        "metadata": {"annotations": {"berth.io/claim": "vip", "berth.io/vswitch": "a", "note": "x"}},
        "spec": {"jobTemplate": {"spec": {"template": {"metadata": pod}}}},
    });
    let object: super::CronJob = serde_json::from_value(object).expect("a CronJob");
    let Report::Workload(fact) = object.fact() else {
        panic!("no workload")
    };
    assert_eq!(
        Vec::from_iter(fact.misplaced_annotations.keys()),
        ["berth.io/claim"]
    );
    assert_eq!(fact.pod_labels["app"], "etl");
    assert_eq!(fact.replicas, u32::MAX);
}

/// Promise: a custom resource's pod names its owner's API group, and a pod of Kubernetes' own kinds names none.
#[test]
fn an_owner_keeps_its_group() {
    for (version, group) in [
        ("apps.pingcap.com/v1", "apps.pingcap.com"),
        ("apps/v1", ""),
        ("v1", ""),
    ] {
        let mut owner = controller("StatefulSet", "web");
        owner["apiVersion"] = version.into();
        let fact = pod(owner, false, "Running");
        assert_eq!(fact.owner, "StatefulSet/web");
        assert_eq!(fact.owner_group, group);
    }
}

/// Promise: a workload's fact has only those annotations of its pod template that Berth reads.
#[test]
fn a_pod_template_names_its_claim() {
    let annotations = json!({"berth.io/claim": "bank", "example.org/secret": "..."});
    let object = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
    let Report::Workload(fact) = told::<StatefulSet>(object) else {
        panic!("a workload");
    };
    assert_eq!(Vec::from_iter(fact.pod_annotations.into_values()), ["bank"]);
}

/// Promise: a pod template's address is reported while the template can still start a pod that
/// needs it. That is true of an unfinished Job and a stopped virtual machine, but not of a finished
/// Job or a template that uses the host's network.
#[test]
fn only_a_template_with_a_future_names_an_address() {
    let object = |condition: &str, status: &str, host_network: bool| {
        let metadata = json!({"annotations": {"berth.io/address": "10.0.0.7"}});
        json!({
            "metadata": {"name": "export"},
            "spec": {"template": {"metadata": metadata, "spec": {"hostNetwork": host_network}}},
            "status": {"conditions": [{"type": condition, "status": status}]},
        })
    };
    let names_address = |report: Report| match report {
        Report::Workload(fact) => !fact.pod_annotations.is_empty(),
        _ => panic!("no workload"),
    };
    for (condition, status, host_network, expected) in [
        ("Suspended", "True", false, true),
        ("Complete", "False", false, true),
        ("Complete", "True", false, false),
        ("Failed", "True", false, false),
        ("Suspended", "True", true, false),
    ] {
        let job = told::<super::Job>(object(condition, status, host_network));
        assert_eq!(names_address(job), expected, "{condition} {status}");
    }
    let stopped = told::<super::VirtualMachine>(object("Ready", "False", false));
    assert!(names_address(stopped));
}
