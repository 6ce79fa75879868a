//! A subnet that the plugin `host-local` gave addresses of before: real server, real plugin, and files as `host-local` writes them.
//!
//! The import looks for the addresses in every namespace of the machine, so no other test may use this subnet.

use std::fs;
use std::path::Path;

use berth_cni_tests::admin::Admin;
use berth_cni_tests::plugin::{self, Answer};
use berth_testkit::berthctl;
use berth_testkit::process::Cluster;
use serde_json::{Value, json};

const NODE: &str = "worker-1";

fn call(cluster: &Cluster, verb: &str, container: &str) -> Answer {
    let config = json!({
        "cniVersion": "1.0.0",
        "name": "pods",
        "type": "bridge",
        "ipam": { "type": "berth-cni", "endpoints": cluster.endpoints(), "node": NODE },
    });
    let environment = [
        ("CNI_COMMAND", verb),
        ("CNI_CONTAINERID", container),
        ("CNI_IFNAME", "eth0"),
        ("CNI_NETNS", "/proc/self/ns/net"),
        ("CNI_PATH", "/opt/cni/bin"),
    ];
    let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
    plugin::call(&environment, &config)
}

fn add(cluster: &Cluster, container: &str) -> String {
    let answer = call(cluster, "ADD", container);
    assert_eq!(answer.exit, 0, "{}", answer.log);
    let address = answer.json.expect("a result")["ips"][0]["address"].clone();
    let address = address.as_str().expect("text");
    address.split('/').next().unwrap_or_default().to_owned()
}

/// Each address with what became of it, and whether the exit status is success.
fn import(cluster: &Cluster, directory: &Path, more: &[&str]) -> (Vec<(String, String)>, bool) {
    let directory = directory.to_str().expect("a path");
    let words = [
        "import",
        "host-local",
        "--timeout=100s",
        "--node",
        NODE,
        directory,
    ];
    let answer = berthctl::call(&cluster.endpoints(), &[&words, more].concat());
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let rows = answer.json["addresses"]
        .as_array()
        .expect(&answer.stderr)
        .iter();
    let rows = rows.map(|row| (text(&row["address"]), text(&row["outcome"])));
    (rows.collect(), answer.exit == 0)
}

/// Promise: no new pod gets an address that a pod has from `host-local`; the DEL of that pod frees it; what two have is said. A dry run changes
/// nothing: without the import a new pod gets such an address (negative control).
#[test]
fn pods_of_before_keep_their_addresses() {
    let cluster = Cluster::dev().unwrap_or_else(|error| panic!("{error}"));
    let admin = Admin::new(&cluster.endpoints()[0]);
    // Room for five pods.
    admin.create_vswitch("zone-a", "a", "100.127.7.0/29", "100.127.7.1");
    admin.register_warm_node(NODE, "a", 0);
    let folder = tempfile::tempdir().expect("a folder");
    let directory = folder.path().join("networks/pods");
    fs::create_dir_all(&directory).expect("a folder");
    let old = |last: u8, container: &str| {
        let file = directory.join(format!("100.127.7.{last}"));
        fs::write(file, format!("{container}\r\neth0")).expect("written");
    };
    for (last, container) in [(2, "old-2"), (3, "old-3"), (4, "old-4")] {
        old(last, container);
    }
    fs::write(directory.join("last_reserved_ip.0"), "100.127.7.4").expect("written");

    let outcomes = |outcomes: [&str; 3]| {
        let addresses = ["100.127.7.2", "100.127.7.3", "100.127.7.4"].map(str::to_owned);
        let pairs = addresses.into_iter().zip(outcomes.map(str::to_owned));
        pairs.collect::<Vec<_>>()
    };
    let tried = import(&cluster, &directory, &["--dry-run"]);
    assert_eq!(tried, (outcomes(["to-adopt"; 3]), true));
    assert_eq!(add(&cluster, "too-early"), "100.127.7.2");

    let taken = import(&cluster, &directory, &[]);
    let expected = outcomes(["conflict", "adopted", "adopted"]);
    assert_eq!(taken, (expected, false));
    // To do it again is harmless.
    assert_eq!(import(&cluster, &directory, &[]), taken);

    let new = [add(&cluster, "new-1"), add(&cluster, "new-2")];
    assert_eq!(new, ["100.127.7.5", "100.127.7.6"]);
    assert_eq!(call(&cluster, "DEL", "old-3").exit, 0);
    // Nobody tells host-local of that end, so its file stays.
    let again = import(&cluster, &directory, &[]);
    assert_eq!(again.0, outcomes(["conflict", "left-over", "adopted"]));
    assert!(admin.allocation_of("old-4").is_some() && admin.allocation_of("old-3").is_none());
}
