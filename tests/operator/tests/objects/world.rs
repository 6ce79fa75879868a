//! An API server with the chart on it, a berthd, and between them an operator that has no more rights than in a real cluster.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use berth_client::{Client, Options};
use berth_operator_tests::history;
use berth_operator_tests::kubernetes::Kubernetes;
use berth_operator_tests::operator::Operator;
use berth_proto::v1::*;
use berth_testkit::certificates::{Authority, Files};
use berth_testkit::polling::eventually;
use berth_testkit::process::{Cluster, Setup};
use berth_testkit::repetitions;
use serde_json::{Value, json};
use tempfile::TempDir;

pub const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy");

/// An API server without nodes or controllers.
pub struct Api {
    pub kubernetes: Kubernetes,
    pub folder: TempDir,
}

pub struct World {
    pub api: Api,
    /// A client with an administrator's rights.
    pub berth: Client,
    pub cluster: Cluster,
    operator_files: Files,
    authority: Authority,
}

/// Every kube-apiserver on the PATH, so that the oldest and the newest release can be there.
pub fn releases() -> Vec<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let mut programs = Vec::new();
    for program in env::split_paths(&path).map(|folder| folder.join("kube-apiserver")) {
        // A PATH may repeat a folder, and some tests cannot run twice on one server.
        if program.is_file() && !programs.contains(&program) {
            programs.push(program);
        }
    }
    assert!(
        !programs.is_empty(),
        "this test needs kube-apiserver on the PATH"
    );
    programs
}

/// The last kube-apiserver on the PATH.
pub fn newest_release() -> PathBuf {
    releases().pop().expect("one")
}

/// For a test in which Berth does the same on each release: only the long run takes all.
pub fn repeated_releases() -> Vec<PathBuf> {
    repetitions(vec![newest_release()], releases())
}

/// A missing list is empty.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Of "vswitches/pods"; claims, templates and quotas are in the namespace shop.
pub fn path(object: &str) -> String {
    if object.starts_with("ip") {
        format!("/apis/berth.io/v1beta1/namespaces/shop/{object}")
    } else {
        format!("/apis/berth.io/v1beta1/{object}")
    }
}

impl Api {
    /// The newest release, with the chart installed.
    pub async fn start() -> Self {
        Self::start_with(&newest_release(), &[]).await
    }

    pub async fn start_with(release: &Path, values: &[&str]) -> Self {
        let api = crate::shared::api_server(release, values).await;
        history::begin(&api.kubernetes).await;
        api
    }

    pub async fn await_definitions(&self) {
        let kinds = ["get", "vsw,ipc,ipct,ipq,bnp,pnw,bgpp"];
        eventually("all kinds are served", async || {
            self.run("kubectl", &kinds, "").ok()
        })
        .await;
    }

    /// What the program printed, or why it failed.
    pub fn run(&self, program: &str, arguments: &[&str], input: &str) -> Result<String, String> {
        // kubectl would remember which kinds there were.
        let home = TempDir::new().expect("a folder");
        let mut child = Command::new(program)
            .args(arguments)
            .env("HOME", home.path())
            .env("KUBECONFIG", self.kubernetes.kubeconfig())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("this test needs {program} on the PATH: {error}"));
        let written = child
            .stdin
            .take()
            .expect("a pipe")
            .write_all(input.as_bytes());
        written.expect("it reads");
        let output = child.wait_with_output().expect("it ends");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stderr))
        }
    }

    /// Installs or upgrades the chart. Helm's own validation would double the cost, so only the API server validates.
    pub fn helm(&self, values: &[&str]) -> Result<String, String> {
        self.helm_with(&["--disable-openapi-validation"], values)
    }

    pub fn helm_with(&self, flags: &[&str], values: &[&str]) -> Result<String, String> {
        let chart = format!("{DEPLOY}/chart");
        let mut arguments = vec!["upgrade", "berth", &chart, "--install", "--reset-values"];
        arguments.extend([
            "--namespace=berth",
            "--create-namespace",
            "--set=subnets[0].cidr=10.88.0.0/16",
        ]);
        arguments.extend(flags);
        arguments.extend(values.iter().flat_map(|value| ["--set", value]));
        self.run("helm", &arguments, "")
    }

    /// Returns what an upgrade with these values would apply. The templates look into the cluster,
    /// as in a real upgrade, but this costs only a fraction of one.
    pub fn render(&self, flags: &[&str], values: &[&str]) -> String {
        let chart = format!("{DEPLOY}/chart");
        let mut arguments = vec!["template", "berth", &chart, "--namespace=berth"];
        arguments.extend([
            "--is-upgrade",
            "--dry-run=server",
            "--disable-openapi-validation",
            "--set=subnets[0].cidr=10.88.0.0/16",
        ]);
        arguments.extend(flags);
        arguments.extend(values.iter().flat_map(|value| ["--set", value]));
        self.run("helm", &arguments, "").expect("it renders")
    }

    /// Upgrades only the objects of one template, such as "network.yaml".
    pub fn upgrade_only(&self, template: &str, values: &[&str]) {
        let manifest = self.render(&[&format!("--show-only=templates/{template}")], values);
        // As Helm's field manager, so that the fields which the manifest lacks are removed.
        let apply = [
            "apply",
            "--server-side",
            "--field-manager=helm",
            "--validate=false",
            "--filename=-",
        ];
        self.run("kubectl", &apply, &manifest).expect("applied");
    }

    /// Returns the notes that an upgrade with these values would print, and changes nothing.
    pub fn notes(&self, values: &[&str]) -> String {
        let flags = ["--disable-openapi-validation", "--dry-run=server"];
        let output = self.helm_with(&flags, values).expect("accepted");
        output.split_once("\nNOTES:").expect("notes").1.to_owned()
    }

    /// Creates a deleted object again, from what `get` had returned for `path`.
    pub async fn create_again(&self, path: &str, mut object: Value) {
        object["metadata"]["resourceVersion"].take();
        let (collection, _) = path.rsplit_once('/').expect("a path");
        self.kubernetes.create(collection, &object).await;
    }

    pub fn kubectl(&self, words: &str) -> String {
        let arguments: Vec<&str> = words.split(' ').collect();
        self.run("kubectl", &arguments, "").expect(words)
    }

    /// The API server refuses unknown fields by itself, so kubectl need not fetch the schemas.
    pub fn apply(&self, yaml: &str) -> Result<String, String> {
        let arguments = [
            "apply",
            "--server-side",
            "--validate=false",
            "--namespace=shop",
            "--filename=-",
        ];
        self.run("kubectl", &arguments, &format!("---\n{yaml}"))
    }

    /// One of Berth's kinds.
    pub fn declare(&self, kind: &str, name: &str, spec: &str) -> Result<String, String> {
        self.apply(&format!("{{apiVersion: berth.io/v1beta1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}"))
    }

    pub fn apply_examples(&self) {
        let examples = fs::read_to_string(format!("{DEPLOY}/objects.example.yaml"));
        self.apply(&examples.expect("the examples"))
            .expect("accepted");
    }

    /// Waits until the object's present spec has this reason; its status.
    pub async fn reason(&self, object: &str, reason: &str) -> Value {
        let look = async || {
            let found = self.kubernetes.get(&path(object)).await?;
            let status = &found["status"];
            let is_current = status["observedGeneration"] == found["metadata"]["generation"];
            (is_current && status["conditions"][0]["reason"] == reason).then(|| status.clone())
        };
        eventually(&format!("{object} has the reason {reason}"), look).await
    }

    pub async fn gone(&self, object: &str) {
        let look = async || {
            self.kubernetes
                .get(&path(object))
                .await
                .is_none()
                .then_some(())
        };
        eventually(&format!("{object} is gone"), look).await;
    }

    /// Waits for an event about the object with this name; its note.
    pub async fn event(&self, name: &str, reason: &str) -> String {
        let look = async || {
            let events = self.kubernetes.list("/apis/events.k8s.io/v1/events").await;
            let is_it =
                |event: &&Value| event["regarding"]["name"] == name && event["reason"] == reason;
            Some(events.iter().find(is_it)?["note"].to_string())
        };
        eventually(&format!("{name} has the event {reason}"), look).await
    }

    /// With the rights of one of the chart's service accounts.
    pub fn kubeconfig_of(&self, namespace: &str, account: &str) -> PathBuf {
        let token = self.kubectl(&format!("create token --namespace={namespace} {account}"));
        let text = fs::read(self.kubernetes.kubeconfig()).expect("a kubeconfig");
        let mut config: Value = serde_json::from_slice(&text).expect("JSON");
        config["users"][0]["user"] = json!({"token": token.trim()});
        let file = self.folder.path().join(account);
        fs::write(&file, config.to_string()).expect("written");
        file
    }
}

impl World {
    /// With the examples and one node, and without an operator.
    pub async fn start() -> Self {
        let api = Api::start().await;
        api.apply_examples();
        let authority = Authority::new();
        let [member, admin, operator_files] = ["member/berth-1", "admin/eve", "operator/one"]
            .map(|name| authority.issue(name, api.folder.path()));
        let setup = Setup::default().client_tls(&member, &admin);
        let cluster = tokio::task::spawn_blocking(move || Cluster::start_with(1, &setup)).await;
        let cluster = cluster.expect("no panic").expect("berthd");
        let options = Options {
            tls: Some(admin.client()),
            ..Options::endpoints(cluster.endpoints())
        };
        let berth = Client::new(options).expect("good files");
        let node = RegisterNodeRequest {
            name: "worker-1".into(),
            zone: "default".into(),
            identity: "machine-1".into(),
            ..RegisterNodeRequest::default()
        };
        berth.register_node(node).await.expect("a node");
        Self {
            api,
            berth,
            cluster,
            operator_files,
            authority,
        }
    }

    pub fn operator(&self, more: &[&str]) -> Operator {
        let Files { ca, cert, key } = &self.operator_files;
        let [ca, cert, key] = [ca, cert, key].map(|file| file.to_str().expect("text"));
        let mut flags = vec!["--objects", "--resync-seconds=1", "--lease-namespace=berth"];
        flags.extend(["--tls-ca", ca, "--tls-cert", cert, "--tls-key", key]);
        flags.extend(more);
        let kubeconfig = self.api.kubeconfig_of("berth", "berth-operator");
        Operator::start_with("one", &kubeconfig, &self.cluster.endpoints()[0], &flags)
    }

    /// With this node's certificate: only a node may send a DEL.
    pub fn node(&self, name: &str) -> Client {
        let files = self
            .authority
            .issue(&format!("node/{name}"), self.api.folder.path());
        let options = Options {
            tls: Some(files.client()),
            ..Options::endpoints(self.cluster.endpoints())
        };
        Client::new(options).expect("good files")
    }

    /// Returns a client with the operator's rights.
    pub fn as_operator(&self) -> Client {
        let options = Options {
            tls: Some(self.operator_files.client()),
            ..Options::endpoints(self.cluster.endpoints())
        };
        Client::new(options).expect("good files")
    }

    pub async fn claim(&self, name: &str) -> Option<Claim> {
        let claims = self.berth.list_claims(ListClaimsRequest::default()).await;
        let mut claims = claims.expect("listed").claims.into_iter();
        claims.find(|claim| claim.name == format!("default/shop/{name}"))
    }

    pub async fn vswitch(&self, name: &str) -> Option<VSwitch> {
        let all = self
            .berth
            .list_vswitches(ListVSwitchesRequest::default())
            .await;
        all.expect("listed")
            .vswitches
            .into_iter()
            .find(|row| row.name == name)
    }

    pub async fn rule(&self, name: &str) -> Option<PodNetworking> {
        let all = self
            .berth
            .list_pod_networkings(ListPodNetworkingsRequest::default())
            .await;
        all.expect("listed")
            .pod_networkings
            .into_iter()
            .find(|row| row.name == name)
    }

    /// Creates the pod and sends its ADD; its address.
    pub async fn start_pod(&self, name: &str) -> String {
        let pod = json!({
            "metadata": {"name": name},
            "spec": {"nodeName": "worker-1", "containers": [{"name": "main", "image": "main"}]},
        });
        let pod = self
            .api
            .kubernetes
            .create("/api/v1/namespaces/shop/pods", &pod)
            .await;
        let request =
            berth_operator_tests::pod::add(name, pod["metadata"]["uid"].as_str().expect("a uid"));
        let given = eventually("an address", async || {
            self.berth.allocate(request.clone()).await.ok()
        });
        given.await.addresses.remove(0).address
    }
}
