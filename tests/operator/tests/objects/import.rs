//! `berthctl import whereabouts` and `import pods`, against objects of Whereabouts' and Multus' form.

use berth_testkit::berthctl::{self, Answer};
use berth_testkit::polling::eventually;
use berth_testkit::process::{Cluster, Setup, reserve_port};
use serde_json::{Value, json};

use crate::world::Api;

const DEFINITION: &str =
    "/apis/k8s.cni.cncf.io/v1/namespaces/shop/network-attachment-definitions/storage";

/// Promise: a dry run needs no Berth; a duplicate stops the import; else it freezes the pool, adopts what started meanwhile, switches
/// the definition, and can be repeated. The way back lets the pool grow again.
#[tokio::test(flavor = "multi_thread")]
async fn whereabouts_is_taken_over() {
    let api = Api::start().await;
    install_whereabouts(&api).await;
    record(&api, &[(2, "one"), (3, "two"), (4, "gone")]).expect("a pool");
    for (name, address) in [
        ("one", "10.5.0.2"),
        ("two", "10.5.0.3"),
        ("twin", "10.5.0.3"),
    ] {
        start_pod(&api, name, address);
    }
    let nobody = format!("http://127.0.0.1:{}", reserve_port().expect("a port"));
    let (holds, audit) = berthctl(&api, &nobody, "import whereabouts --dry-run");
    assert!(
        !holds && found(&audit, "duplicate", "10.5.0.3") && found(&audit, "leak", "10.5.0.4"),
        "{audit}"
    );

    let cluster = tokio::task::spawn_blocking(|| Cluster::start_with(1, &Setup::default())).await;
    let cluster = cluster.expect("no panic").expect("berthd");
    let run = |words: &str| berthctl(&api, &cluster.endpoints()[0], words);
    assert!(run("node register worker-1 --zone default").0);
    assert!(!run("import whereabouts --switch").0);
    assert_eq!(run("vswitch list").1["items"], json!([]));
    api.kubectl("delete pod twin --namespace=shop --force");
    let entries = [(2, "one"), (3, "two"), (4, "gone"), (5, "starting")];
    record(&api, &entries).expect("a refused import freezes nothing");
    start_pod(&api, "starting", "");

    let (holds, report) = run("import whereabouts");
    assert!(
        holds && report["subnets"][0]["state"] == "frozen",
        "{report}"
    );
    assert_eq!(
        allocated(&run("allocation list").1),
        ["10.5.0.2", "10.5.0.3", "10.5.0.5"]
    );
    // In the nodes' zone, the pod network would fall back to it.
    assert_eq!(run("vswitch list").1["items"][0]["zone"], "");
    // Only the definition excludes it, so that an edit there can free it.
    assert_eq!(
        report["subnets"][0]["exclusions"][1],
        "10.5.0.200-10.5.0.207"
    );
    let (is_known, address) = run("whohas 10.5.0.201");
    assert!(is_known && address["state"] != "excluded", "{address}");
    assert_eq!(
        run("vswitch show storage").1["tags"]["managed-by"],
        "definition"
    );
    // The ranges count before the first ADD: the 8 excluded addresses and the pods' 3 are not available.
    assert_eq!(run("vswitch show storage").1["available"], "243");
    let grown = [&entries[..], &[(6, "late")]].concat();
    let refusal = record(&api, &grown).expect_err("frozen");
    assert!(
        refusal.contains("Berth has taken this range over"),
        "{refusal}"
    );
    reserve(&api, "10.5.0.6").expect_err("Whereabouts would give it out by its reservation alone");
    for other in ["10.9.0.6", "blue-10.5.0.6", "fd00--6"] {
        reserve(&api, other).expect("other networks go on");
    }
    record(&api, &[(2, "one"), (3, "two"), (5, "starting")]).expect("a DEL still works");

    let revision = run("allocation list").1["revision"].clone();
    for _ in 0..2 {
        let (holds, report) = run("import whereabouts --switch");
        assert!(
            holds && report["subnets"][0]["state"] == "switched",
            "{report}"
        );
    }
    assert_eq!(run("allocation list").1["revision"], revision);
    let definition = api.kubernetes.get(DEFINITION).await.expect("there");
    let config = definition["spec"]["config"].as_str().expect("a text");
    assert!(
        config.contains("berth-cni") && !config.contains("log_file"),
        "{config}"
    );

    start_pod(&api, "other", "10.6.0.7");
    for _ in 0..2 {
        let (holds, report) = run("import pods --cidr 10.6.0.0/24");
        assert!(holds && report["subnets"][0]["adopted"] == 1, "{report}");
    }
    api.kubectl("delete validatingadmissionpolicy,validatingadmissionpolicybinding --selector=berth.io/import");
    eventually("the pool grows again", async || record(&api, &grown).ok()).await;
}

async fn install_whereabouts(api: &Api) {
    for (group, version, plural, kind) in [
        (
            "k8s.cni.cncf.io",
            "v1",
            "network-attachment-definitions",
            "NetworkAttachmentDefinition",
        ),
        ("whereabouts.cni.cncf.io", "v1alpha1", "ippools", "IPPool"),
        (
            "whereabouts.cni.cncf.io",
            "v1alpha1",
            "overlappingrangeipreservations",
            "OverlappingRangeIPReservation",
        ),
    ] {
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": format!("{plural}.{group}")},
            "spec": {
                "group": group, "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
                "versions": [{"name": version, "served": true, "storage": true, "schema": schema}],
            },
        });
        api.apply(&definition.to_string()).expect("accepted");
        eventually("it is served", async || {
            api.run("kubectl", &["get", plural], "").ok()
        })
        .await;
    }
    let ipam = json!({"type": "whereabouts", "range": "10.5.0.0/24", "exclude": ["10.5.0.200/29"], "log_file": "/var/log/ipam"});
    let network = json!({
        "apiVersion": "k8s.cni.cncf.io/v1", "kind": "NetworkAttachmentDefinition", "metadata": {"name": "storage"},
        "spec": {"config": json!({"cniVersion": "1.0.0", "type": "macvlan", "ipam": ipam}).to_string()},
    });
    api.apply(&network.to_string()).expect("accepted");
}

/// Writes the pool as Whereabouts would: offsets, each with its pod.
fn record(api: &Api, entries: &[(u8, &str)]) -> Result<String, String> {
    let entry = |(offset, pod): &(u8, &str)| {
        (
            offset.to_string(),
            json!({"id": format!("sandbox-{pod}"), "podref": format!("shop/{pod}"), "ifname": "net1"}),
        )
    };
    let pool = json!({
        "apiVersion": "whereabouts.cni.cncf.io/v1alpha1", "kind": "IPPool", "metadata": {"name": "10.5.0.0-24"},
        "spec": {"range": "10.5.0.0/24", "allocations": entries.iter().map(entry).collect::<Value>()},
    });
    api.apply(&pool.to_string())
}

fn reserve(api: &Api, name: &str) -> Result<String, String> {
    let reservation = json!({
        "apiVersion": "whereabouts.cni.cncf.io/v1alpha1", "kind": "OverlappingRangeIPReservation", "metadata": {"name": name},
        "spec": {"podref": "shop/late"},
    });
    api.apply(&reservation.to_string())
}

/// Without an address it shows no status yet.
fn start_pod(api: &Api, name: &str, address: &str) {
    let status =
        json!([{"name": "shop/storage", "interface": "net1", "ips": [address]}]).to_string();
    let annotations =
        (!address.is_empty()).then(|| json!({"k8s.v1.cni.cncf.io/network-status": status}));
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "annotations": annotations},
        "spec": {"nodeName": "worker-1", "containers": [{"name": "main", "image": "main"}]},
    });
    api.apply(&pod.to_string()).expect("accepted");
}

/// Whether it succeeded, and its document.
fn berthctl(api: &Api, endpoint: &str, words: &str) -> (bool, Value) {
    let answer = Answer::of(
        berthctl::command(&[endpoint])
            .args(["--output=json", "--timeout=60s"])
            .args(words.split(' '))
            // It runs kubectl, which keeps a cache in its home.
            .env("PATH", std::env::var_os("PATH").expect("a PATH"))
            .env("HOME", api.folder.path())
            .env("KUBECONFIG", api.kubernetes.kubeconfig()),
    );
    assert!(!answer.json.is_null(), "{words}: {}", answer.stderr);
    (answer.exit == 0, answer.json)
}

fn found(report: &Value, kind: &str, address: &str) -> bool {
    let mut findings = report["findings"].as_array().expect("a list").iter();
    findings.any(|value| value["kind"] == kind && value["address"] == address)
}

fn allocated(list: &Value) -> Vec<&str> {
    let items = list["items"].as_array().expect("a list").iter();
    let mut addresses: Vec<&str> = items
        .filter_map(|value| value["addresses"][0].as_str())
        .collect();
    addresses.sort();
    addresses
}
