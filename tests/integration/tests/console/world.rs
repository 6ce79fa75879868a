//! Real servers with the subnet `pods` and two nodes, and the ways in which users reach them.

use berth_client::{Client, Options};
use berth_proto::v1;
use berth_testkit::berthctl;
use berth_testkit::polling::{PATIENCE, wait_for};
use berth_testkit::process::{Cluster, Setup};
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, UNIX_EPOCH};
use tokio::runtime::Runtime;

pub struct World {
    pub cluster: Cluster,
    pub client: Client,
    pub runtime: Runtime,
    /// Of the first replica.
    pub http: String,
    setup: Setup,
}

impl World {
    pub fn new(cidr: &str) -> Self {
        Self::with(1, Setup::default(), cidr)
    }

    pub fn with(replicas: usize, setup: Setup, cidr: &str) -> Self {
        let mut cluster = Cluster::start_with(replicas, &setup).expect("servers");
        let options = Options {
            tls: setup.administrator.clone(),
            deadline: PATIENCE,
            ..Options::endpoints(cluster.endpoints())
        };
        let (client, runtime) = (
            Client::new(options).expect("a client"),
            Runtime::new().expect("a runtime"),
        );
        let world = Self {
            http: cluster.members()[0].http().into(),
            cluster,
            client,
            runtime,
            setup,
        };
        world.ctl(&format!(
            "vswitch create pods --zone a --cidr {cidr} --cooling 1h"
        ));
        for node in ["worker-1", "worker-2"] {
            world.ctl(&format!(
                "node register {node} --zone a --identity i-{node}"
            ));
        }
        wait_for("the newest cluster version", || {
            let status = world
                .runtime
                .block_on(world.client.cluster_status(Default::default()));
            status.is_ok_and(|status| status.cluster_version == status.highest_version)
        });
        world
    }

    /// Words are separated by spaces; ␣ is a space within one.
    pub fn command(&self, line: &str) -> Command {
        let mut command = berthctl::command(&self.cluster.endpoints());
        command.env("HOME", self.cluster.folder());
        if let Some(files) = &self.setup.administrator
            && let Some((cert, key)) = &files.identity
        {
            command.envs([
                ("BERTH_TLS_CA", &files.authority),
                ("BERTH_TLS_CERT", cert),
                ("BERTH_TLS_KEY", key),
            ]);
        }
        command.args(line.split(' ').map(|word| word.replace('␣', " ")));
        command
    }

    #[track_caller]
    pub fn ctl(&self, line: &str) -> String {
        printed(self.command(line).arg("--timeout=1min"))
    }

    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ctl(&format!("{line} -o json"))).expect("JSON")
    }

    #[track_caller]
    pub fn refuses(&self, line: &str, why: &str) {
        let output = self
            .command(&format!("{line} --timeout=1min"))
            .output()
            .expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && said.contains(why),
            "{line}: {said}"
        );
    }

    /// "Admin/WhoHas?address=10.0.3.7"
    pub fn get(&self, call: &str) -> Value {
        serde_json::from_str(&get(&self.http, &format!("/api/berth.v1.{call}")).1).expect("JSON")
    }

    /// The pod's first address.
    #[track_caller]
    pub fn add(&self, pod: &str) -> String {
        let mut answer = self
            .runtime
            .block_on(self.client.allocate(add(pod, "worker-1")))
            .expect("an address");
        answer.addresses.swap_remove(0).address
    }

    pub fn add_all(&self, node: &str, pods: impl Iterator<Item = String>) {
        let start = |pod: String| {
            let (client, request) = (self.client.clone(), add(&pod, node));
            self.runtime
                .spawn(async move { client.allocate(request).await.expect("an address") })
        };
        for added in pods.map(start).collect::<Vec<_>>() {
            self.runtime.block_on(added).expect("it ends");
        }
    }

    /// Why the pod gets no address.
    pub fn fails(&self, pod: &str, node: &str) -> String {
        let client = self.client.within(Duration::from_secs(2));
        self.runtime
            .block_on(client.allocate(add(pod, node)))
            .expect_err("no address")
            .to_string()
    }

    /// As a kubelet does for a pod that waits, so that every new leader hears of it.
    pub fn keep_asking(&self, pod: &str, node: &str) {
        let (client, request) = (self.client.within(Duration::from_secs(2)), add(pod, node));
        self.runtime.spawn(async move {
            while client.allocate(request.clone()).await.is_err() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
    }

    pub fn del(&self, pod: &str) {
        let v1::AllocateRequest {
            attachment,
            node,
            boot_id,
            ..
        } = add(pod, "worker-1");
        let request = v1::ReleaseRequest {
            attachment,
            node,
            boot_id,
            invoked_at_ms: 2,
            ..Default::default()
        };
        self.runtime
            .block_on(self.client.release(request))
            .expect("released");
    }

    /// Its place among the members.
    pub fn leader(&self) -> usize {
        let number: usize = wait_for("a leader", || {
            let name = self.ctl("member list --filter state=leads -o name");
            name.trim().trim_start_matches("berth-").parse()
        });
        number - 1
    }
}

pub fn add(pod: &str, node: &str) -> v1::AllocateRequest {
    let (namespace, name) = pod.split_once('/').expect("namespace/name");
    let id = format!("{name}-{node}");
    v1::AllocateRequest {
        attachment: Some(v1::AttachmentKey {
            cluster: "default".into(),
            network: "pods".into(),
            container_id: id.clone(),
            interface: "eth0".into(),
        }),
        pod: Some(v1::PodIdentity {
            namespace: namespace.into(),
            name: name.into(),
            uid: id,
        }),
        node: node.into(),
        boot_id: format!("boot-{node}"),
        invoked_at_ms: 1,
        ..Default::default()
    }
}

#[track_caller]
pub fn printed(command: &mut Command) -> String {
    let output = command.output().expect("it runs");
    let [text, said] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{command:?}: {text}{said}");
    text.into()
}

pub fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64
}

/// Sends "GET /path" with these header lines.
pub fn send(address: &str, request: &str, headers: &[&str], body: &str) -> TcpStream {
    let mut socket = TcpStream::connect(address).expect("it listens");
    socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    write!(
        socket,
        "{request} HTTP/1.0\r\n{}\r\ncontent-length: {}\r\n\r\n{body}",
        headers.join("\r\n"),
        body.len()
    )
    .expect("sent");
    socket
}

/// Its status and body.
pub fn answer(mut socket: TcpStream) -> (u16, String) {
    let mut text = String::new();
    socket.read_to_string(&mut text).expect("an answer");
    let (head, body) = text.split_once("\r\n\r\n").expect("a head");
    (head[9..12].parse().expect("a status"), body.into())
}

pub fn get(address: &str, path: &str) -> (u16, String) {
    answer(send(
        address,
        &format!("GET {path}"),
        &["host: localhost"],
        "",
    ))
}

/// A command that goes on until it is dropped.
pub struct Running(Child, Receiver<String>);

impl Running {
    pub fn start(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("it runs");
        let (output, (read, lines)) = (
            BufReader::new(child.stdout.take().expect("a pipe")),
            channel(),
        );
        std::thread::spawn(move || {
            output
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| read.send(line))
        });
        Self(child, lines)
    }

    pub fn line(&self) -> String {
        self.1.recv_timeout(PATIENCE).expect("another line")
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        drop((self.0.kill(), self.0.wait()));
    }
}
