//! The programs as a runtime and an administrator run them.

use std::path::Path;
use std::sync::LazyLock;

use berth_client::{Client, Error, Options};
use berth_proto::v1::{CreateVSwitchRequest, RegisterNodeRequest};
use berth_testkit::berthctl::{self, Answer};
use berth_testkit::plugin;
use berth_testkit::polling::PATIENCE;
use berth_testkit::process::{Setup, reserve_port};
use serde_json::{Value, json};

/// For a cluster whose test cannot bear an election: its leader outlasts a stall of five seconds.
pub fn steady_leader() -> Setup {
    Setup::default().flag("--tick-ms", "600")
}

/// Runs the shim's ADD for the pod "web-CONTAINER", with exactly these variables beside the runtime's.
pub fn add(ipam: &Value, container: &str, variables: &[(&str, &str)]) -> plugin::Answer {
    let mut environment = plugin::environment("ADD", container, &format!("web-{container}"));
    environment.extend(
        variables
            .iter()
            .map(|&(name, value)| (name.into(), value.into())),
    );
    let configuration = json!({
        "cniVersion": "1.0.0", "name": "pods", "type": "bridge", "ipam": ipam,
    });
    plugin::call(&environment, &configuration)
}

/// What the shim printed.
pub fn printed(answer: &plugin::Answer) -> &Value {
    answer.json.as_ref().unwrap_or(&Value::Null)
}

/// An `ipam` object for these servers.
pub fn ipam(endpoints: &[String]) -> Value {
    json!({
        "type": "berth-cni", "endpoints": endpoints, "node": "worker-1", "deadline_ms": 100_000,
    })
}

/// `berthctl -o json` as the user anna, with time for a busy machine.
pub fn berthctl(endpoint: &str, words: &[&str]) -> Answer {
    let mut command = berthctl::command(&[endpoint]);
    command
        .env("USER", "anna")
        .args(["-o", "json", "--timeout=100s"]);
    Answer::of(command.args(words))
}

/// The same without a server.
pub fn offline(words: &[&str]) -> Answer {
    static PORT: LazyLock<u16> = LazyLock::new(|| reserve_port().expect("a port"));
    berthctl(&format!("http://127.0.0.1:{}", *PORT), words)
}

pub fn word(path: &Path) -> &str {
    path.to_str().expect("a path of plain characters")
}

/// vSwitch "pods" of this CIDR and node "worker-1", which keeps so many addresses warm.
pub async fn world(client: &Client, cidr: &str, warm_target: u32) -> Result<(), Error> {
    let vswitch = CreateVSwitchRequest {
        name: "pods".into(),
        zone: "a".into(),
        ipv4_cidr: cidr.into(),
        ..CreateVSwitchRequest::default()
    };
    client.create_vswitch(vswitch).await?;
    let node = RegisterNodeRequest {
        name: "worker-1".into(),
        zone: "a".into(),
        identity: "machine-1".into(),
        warm_target,
        ..RegisterNodeRequest::default()
    };
    client.register_node(node).await.map(|_| ())
}

/// A client of these servers, in clear text.
pub fn client(endpoints: &[String]) -> Client {
    Client::new(Options::endpoints(endpoints))
        .expect("endpoints")
        .within(PATIENCE)
}
