//! The program beside another network, on a node without an agent.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::process::Command;
use std::thread;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use berth_proto::v1::{PodFact, PodLookup, PolicyPod};
use prost::Message;
use serde_json::{Value, json};
use tempfile::TempDir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_berth-cni");
const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/process");
const ANNOTATIONS: &str = "io.kubernetes.cri.pod-annotations";
const OLD: &str = "10-old.conflist";
const RECORD: &str = "results/old-pod-eth0";

/// One folder holds the programs, the conflists and the cache.
struct Node {
    folder: TempDir,
    input: Value,
    /// Whether the program waits for a lookup even on a stalling machine.
    is_patient: bool,
}

impl Node {
    fn new(version: &str) -> Self {
        let folder = TempDir::new().expect("a folder");
        let input = json!({
            "cniVersion": "1.1.0", "name": "pods", "type": "berth-cni",
            "ipam": {"socket": folder.path().join("agent.sock"), "node": "worker-1", "deadline_ms": 1000},
            "beside": {"optInNamespaces": ["shop"], "confDir": folder.path()},
            "runtimeConfig": {ANNOTATIONS: null, "ipRanges": [[{"subnet": "10.244.1.0/24"}]],
                "portMappings": [{"hostPort": 80, "containerPort": 8080, "protocol": "tcp"}]},
        });
        let node = Self {
            folder,
            input,
            is_patient: false,
        };
        fs::create_dir(node.path("results")).expect("a folder");
        for name in ["main", "ports", "mesh", "multus"] {
            symlink(format!("{TESTS}/plugin.sh"), node.path(name)).expect("a link");
        }
        let mesh = json!({"type": "mesh"});
        let plugins = json!([{"type": "main"}, {"type": "ports", "capabilities": {"portMappings": true}}, mesh]);
        node.write(
            OLD,
            &json!({"cniVersion": version, "name": "old", "plugins": plugins}),
        );
        node.write(
            "00-multus.conf",
            &json!({"name": "multus", "type": "multus"}),
        );
        node.write(
            "10-berth.conflist",
            &json!({"name": "pods", "plugins": [node.input, mesh]}),
        );
        node.write("99-lo.conf", &json!({"name": "lo", "type": "loopback"}));
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, json: &Value) {
        fs::write(self.path(name), json.to_string()).expect("written");
    }

    fn read(&self, name: &str) -> Value {
        serde_json::from_slice(&fs::read(self.path(name)).expect(name)).expect("JSON")
    }

    fn set(&self, name: &str, key: &str, value: Value) {
        let mut json = self.read(name);
        json[key] = value;
        self.write(name, &json);
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.path(name)).expect(name);
    }

    /// Leaves the runtime's record of an ADD.
    fn cache(&self, config: &Value, container: &str, interface: &str) {
        let name = config["name"].as_str().expect("a name");
        let record = json!({"kind": "cniCacheV1", "containerId": container, "ifName": interface, "networkName": name,
            "config": BASE64_STANDARD.encode(config.to_string()), "capabilityArgs": {"portMappings": ["cached"]}});
        self.write(&format!("results/{name}-{container}-{interface}"), &record);
    }

    fn command(&self, program: &str) -> Command {
        self.write("input", &self.input);
        let mut command = Command::new(program);
        command
            .envs(self.is_patient.then_some(("BERTH_TEST_PATIENT", "1")))
            .envs([("CNI_CONTAINERID", "pod"), ("CNI_IFNAME", "eth0")])
            .env("CNI_NETNS", self.path("netns"))
            .env(
                "CNI_ARGS",
                "IgnoreUnknown=1;K8S_POD_NAMESPACE=shop;K8S_POD_NAME=web",
            )
            .env("CNI_PATH", self.folder.path())
            .env("BERTH_CNI_CACHE_DIR", self.folder.path())
            .current_dir(self.folder.path())
            .stdin(fs::File::open(self.path("input")).expect("written"));
        command
    }

    /// Makes a call, and asserts which of the other plugins it ran.
    #[track_caller]
    fn call(&self, verb: &str, plugins: &str) -> Result<Value, Value> {
        fs::write(self.path("calls"), "").expect("written");
        let output = self
            .command(PROGRAM)
            .env("CNI_COMMAND", verb)
            .output()
            .expect("it runs");
        let calls = fs::read_to_string(self.path("calls")).expect("written");
        assert_eq!(calls.trim(), plugins, "{output:?}");
        let json = serde_json::from_slice(&output.stdout).unwrap_or_default();
        if output.status.success() {
            Ok(json)
        } else {
            Err(json)
        }
    }

    #[track_caller]
    fn refuses_add(&self, words: &str) {
        let error = self.call("ADD", "").expect_err("refused").to_string();
        assert!(error.contains(words), "{error}");
    }
}

/// Promise: an unchosen pod gets the other network's chain as that version asks, and a mesh's plugin is left to the runtime.
#[test]
fn an_unchosen_pod_lives_without_the_agent() {
    let node = Node::new("0.3.1");
    let result = node.call("ADD", "main ports").expect("started");
    assert_eq!(result["cniVersion"], "1.1.0");
    assert_eq!(result["ips"], json!([{"address": "10.244.1.2/24"}]));
    assert_eq!(
        node.read("main.ADD"),
        json!({"type": "main", "name": "old", "cniVersion": "0.3.1"})
    );
    let ports = node.read("ports.ADD");
    assert_eq!(
        ports["runtimeConfig"],
        json!({"portMappings": node.input["runtimeConfig"]["portMappings"]})
    );
    assert_eq!(ports["prevResult"]["ips"][0]["version"], "4");
    assert_eq!(node.read(RECORD)["result"], ports["prevResult"]);
    node.call("CHECK", "").expect("0.3.1 has none");
    node.call("STATUS", "").expect("ready");
    node.call("DEL", "ports main").expect("ended");
    assert_eq!(node.read("main.DEL"), node.read("main.ADD"));
    node.call("DEL", "").expect("repeated");
}

/// Promise: a pod that is chosen never gets the other network; one without a network is told what to do.
#[test]
fn no_pod_falls_back() {
    let mut node = Node::new("0.3.1");
    fs::write(node.path(OLD), "{").expect("written");
    node.refuses_add(OLD);
    node.remove(OLD);
    node.refuses_add("serve=all");
    node.write("10-old.conf", &json!({"name": "old", "type": "main"}));
    node.call("ADD", "main").expect("not chosen");
    node.input["runtimeConfig"][ANNOTATIONS] = json!({"berth.io/static-address": "keep"});
    node.refuses_add("check that Berth is running");
}

/// Promise: without the runtime's annotations, the node's answer chooses the network.
#[test]
fn the_node_tells_what_multus_does_not() {
    let mut node = Node::new("1.0.0");
    node.input["runtimeConfig"] = json!({});
    node.is_patient = true;
    let listener = UnixListener::bind(node.path("annotations.sock")).expect("bound");
    thread::spawn(move || {
        for key in ["berth.io/socket-services", "berth.io/address"] {
            let (mut stream, _) = listener.accept().expect("a caller");
            let mut question = Vec::new();
            stream.read_to_end(&mut question).expect("a question");
            let pod = PolicyPod::decode(&question[..]).expect("a pod");
            assert_eq!([pod.namespace, pod.name], ["shop", "web"]);
            let answer = PodLookup {
                pod: Some(PodFact {
                    annotations: [(key.into(), "10.88.0.77".into())].into(),
                    ..PodFact::default()
                }),
                ..PodLookup::default()
            };
            let bytes = answer.encode_length_delimited_to_vec();
            stream.write_all(&bytes).expect("sent");
        }
    });
    node.call("ADD", "main ports").expect("it asks for nothing");
    node.call("ADD", "main ports")
        .expect("a repeat asks nobody");
    node.call("DEL", "ports main").expect("ended");
    node.refuses_add("check that Berth is running");
}

/// Promise: a pod starts and ends on the other network while the node's lookup is absent, hangs, or has died.
#[test]
fn a_failed_lookup_stops_no_pod() {
    let mut node = Node::new("1.0.0");
    node.input["runtimeConfig"] = json!({});
    let lives = || {
        node.call("ADD", "main ports").expect("started");
        node.call("CHECK", "main ports").expect("whole");
        node.call("DEL", "ports main").expect("ended");
    };
    lives();
    let silent = UnixListener::bind(node.path("annotations.sock")).expect("bound");
    lives();
    drop(silent);
    lives();
}

/// Promise: the entry that an uninstalled mesh has left stops no pod. A missing program that pods need does (the control).
#[test]
fn an_uninstalled_mesh_is_skipped() {
    let node = Node::new("1.1.0");
    node.set("10-berth.conflist", "plugins", json!([node.input]));
    node.call("ADD", "main ports mesh").expect("installed");
    node.remove("mesh");
    node.call("DEL", "ports main").expect("ended");
    node.call("ADD", "main ports").expect("started");
    node.call("STATUS", "main ports").expect("ready");
    node.remove("ports");
    node.call("ADD", "main").expect_err("no host ports");
    node.set(
        OLD,
        "plugins",
        json!([{"type": "main"}, {"type": "firewall"}]),
    );
    node.call("ADD", "main").expect_err("no firewall");
    node.remove("main");
    node.refuses_add("its program is not in CNI_PATH");
}

/// Promise: CHECK and DEL reach the plugins of the ADD whatever the setting has become, also if both networks have one name.
#[test]
fn a_sandbox_stays_with_its_network() {
    for setting in [Value::Null, json!({"serve": "all"}), json!({"serve": 1})] {
        let mut node = Node::new("1.0.0");
        node.set(OLD, "name", json!("pods"));
        node.call("ADD", "main ports").expect("started");
        node.cache(&node.read("10-berth.conflist"), "pod", "eth0");
        node.input["beside"] = setting;
        node.call("CHECK", "main ports").expect("whole");
        node.call("DEL", "ports main").expect("ended");
        assert_eq!(node.read("main.DEL")["prevResult"]["cniVersion"], "1.0.0");
    }
}

/// Promise: a DEL is replayed for an older sandbox, also from an emptied record, but never for Berth's or another interface's.
#[test]
fn only_a_foreign_record_is_replayed() {
    let node = Node::new("0.3.1");
    let old = node.read(OLD);
    node.cache(&old, "pod", "net1");
    node.cache(&old, "other-pod", "eth0");
    for own in [
        node.read("00-multus.conf"),
        node.read("10-berth.conflist"),
        json!({"name": "ipam", "type": "main", "ipam": {"type": "berth-cni"}}),
        json!({"name": "terway-chainer", "type": "main"}),
    ] {
        node.cache(&own, "pod", "eth0");
    }
    node.call("DEL", "").expect("ended");
    node.cache(&old, "pod", "eth0");
    node.call("DEL", "mesh ports main").expect("ended");
    assert_eq!(
        node.read("ports.DEL")["runtimeConfig"]["portMappings"][0],
        "cached"
    );
    fs::write(node.path(RECORD), "").expect("written");
    node.call("DEL", "ports main").expect("ended");
}

/// Promise: a living plugin's errors reach the runtime, so that it retries; a removed plugin keeps no pod from ending.
#[test]
fn only_a_living_plugin_holds_a_pod() {
    for removed in ["ports.error", "ports", OLD, "its daemon"] {
        let mut node = Node::new("1.0.0");
        node.write(
            "ports.error",
            &json!({"code": 42, "msg": "no", "details": "why"}),
        );
        let error = node.call("ADD", "main ports").expect_err("passed on");
        assert!(error["code"] == 42 && error["details"] == "why", "{error}");
        node.call("DEL", "ports main").expect_err("to be retried");
        assert_eq!(node.read("main.DEL").get("prevResult"), None);
        if removed == "its daemon" {
            node.input["beside"]["serve"] = json!("all");
            node.call("DEL", "ports main").expect_err("to be retried");
            let key = "berthDelFailedAtSeconds";
            let since = node.read(RECORD)[key].as_u64().expect("recorded");
            node.set(RECORD, key, json!(since - 61));
        } else {
            node.remove(removed);
        }
        let left = if removed == "ports" {
            "main"
        } else {
            "ports main"
        };
        node.call("DEL", left).expect(removed);
        assert!(!node.path(RECORD).exists());
    }
}

/// Promise: STATUS and GC reach a network that allows them, and GC spares the sandboxes from before the install.
#[test]
fn status_and_gc_are_passed_on() {
    let mut node = Node::new("1.0.0");
    node.set(OLD, "cniVersions", json!(["1.1.0", "9.0.0"]));
    node.set(OLD, "disableCheck", json!("True"));
    node.call("ADD", "main ports").expect("started");
    node.call("CHECK", "").expect("disabled");
    node.cache(&node.read(OLD), "older", "eth0");
    // Berth's own GC then fails at once, where it would wait for the agent.
    node.input["mtu"] = json!(1);
    node.call("GC", "").expect_err("no list");
    let key = "cni.dev/valid-attachments";
    let valid = ["listed", "older"].map(|id| json!({"containerID": id, "ifname": "eth0"}));
    node.input[key] = json!([valid[0]]);
    node.call("GC", "main ports").expect_err("Berth's part");
    assert_eq!(node.read("main.GC")[key], json!(valid));
    node.set(OLD, "disableGC", json!(true));
    node.call("GC", "").expect_err("Berth's part");
    node.call("STATUS", "main ports").expect("ready");
    node.write("main.error", &json!({"code": 51, "msg": "down"}));
    assert_eq!(node.call("STATUS", "main").expect_err("down")["code"], 51);
}

/// Promise: the real plugins give an unchosen pod its address and host port, and take both back.
#[test]
#[ignore = "needs root, iptables and the reference plugins"]
fn the_real_plugins_serve_an_unchosen_pod() {
    let node = Node::new("0.3.1");
    let plugins = json!([
        {"type": "bridge", "isGateway": true, "capabilities": {"ipRanges": true},
            "ipam": {"type": "host-local", "dataDir": node.path("leases")}},
        {"type": "portmap", "capabilities": {"portMappings": true}},
    ]);
    node.set(OLD, "plugins", plugins);
    let script = r#"
        touch netns; unshare --net=netns true
        export CNI_PATH=/usr/lib/cni:/opt/cni/bin
        left() { { ls leases/old; iptables-save -t nat | grep 'j DNAT'; } | grep -c 10.244.1.2; }
        CNI_COMMAND=ADD "$0" <input; test "$(left)" = 2
        CNI_COMMAND=DEL "$0" <input; test "$(left)" = 0"#;
    let arguments = ["--net", "--mount", "sh", "-exc", script, PROGRAM];
    let output = node
        .command("unshare")
        .args(arguments)
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{output:?}");
}
