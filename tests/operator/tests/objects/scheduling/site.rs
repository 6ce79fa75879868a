//! Kubernetes' API server and scheduler, a berthd with a simulated cloud, and Nodes without kubelets.

use berth_client::{Client, Options};
use berth_cloud_sim::Simulator;
use berth_cloud_sim::http::Server;
use berth_operator_tests::operator::Operator;
use berth_operator_tests::program::Program;
use berth_testkit::berthctl;
use berth_testkit::certificates::{Authority, Files};
use berth_testkit::polling::eventually;
use berth_testkit::process::{Cluster, Setup, reserve_port};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use crate::world::{Api, newest_release};

pub const PODS: &str = "/api/v1/namespaces/shop/pods";
pub const WITH_CLOUD: &str = "server.config.cloud=alibaba,server.config.region=cn-hangzhou";
pub const WEBHOOKS: &str =
    "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/berth-admission";

pub struct Site {
    /// First, so that it ends before the next test gets the API server.
    _scheduler: Program,
    pub api: Api,
    pub berth: Client,
    cluster: Cluster,
    admin: Files,
    cloud: Option<Runtime>,
}

/// On its own runtime, whose end closes all its connections.
async fn cloud() -> (Runtime, Setup) {
    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    let address = format!("127.0.0.1:{}", reserve_port().expect("a port"));
    let listener = tokio::net::TcpListener::bind(&address)
        .await
        .expect("a free port");
    let mut account = berth_cloud_sim::Setup::built_in();
    account.times.attach_ms = 0;
    let server = Server::new(Simulator::new(account, 1));
    runtime.spawn(async move { server.serve(listener).await });
    let mut setup = Setup::default()
        .flag("--cloud", "alibaba")
        .flag("--region", "cn-hangzhou")
        .variable("ALIBABA_CLOUD_ACCESS_KEY_ID", "sim-key")
        .variable("ALIBABA_CLOUD_ACCESS_KEY_SECRET", "sim-secret");
    for product in ["ECS", "VPC", "STS", "ECS_METADATA"] {
        setup = setup.variable(&format!("{product}_ENDPOINT"), &format!("http://{address}"));
    }
    (runtime, setup)
}

impl Site {
    pub async fn start() -> Self {
        let release = newest_release();
        let api = Api::start_with(&release, &[WITH_CLOUD]).await;
        // There is no kube-proxy.
        let local = json!({"spec": {"type": "ExternalName", "externalName": "localhost"}});
        api.kubernetes
            .patch("/api/v1/namespaces/berth/services/berth-admission", &local)
            .await;
        let authority = Authority::new();
        let (pem, key) = authority.pems();
        let data = json!({"client-ca.pem": pem, "client-ca.key": key, "peer-ca.pem": pem, "peer-ca.key": key});
        let secret = json!({"metadata": {"name": "berth-authority"}, "stringData": data});
        api.kubernetes
            .create("/api/v1/namespaces/berth/secrets", &secret)
            .await;
        let [member, admin] =
            ["member/berth-1", "admin/eve"].map(|name| authority.issue(name, api.folder.path()));
        let (cloud, setup) = cloud().await;
        let setup = setup.client_tls(&member, &admin);
        let cluster = tokio::task::spawn_blocking(move || Cluster::start_with(1, &setup)).await;
        let cluster = cluster.expect("no panic").expect("berthd");
        let options = Options {
            tls: Some(admin.client()),
            ..Options::endpoints(cluster.endpoints())
        };
        let scheduler = Program::start(
            &release.with_file_name("kube-scheduler"),
            &api.folder.path().join("scheduler.log"),
            &[
                ("secure-port", "0".into()),
                ("leader-elect", "false".into()),
                ("kubeconfig", api.kubernetes.kubeconfig().into()),
            ],
        );
        Self {
            api,
            berth: Client::new(options).expect("good files"),
            cluster,
            admin,
            _scheduler: scheduler,
            cloud: Some(cloud),
        }
    }

    /// Returns when it has made itself the webhook.
    pub async fn operator(&self, name: &str) -> Operator {
        let (folder, port) = (
            self.api.folder.path().join(name),
            reserve_port().expect("a port"),
        );
        let files = ["ca", "cert", "key"]
            .map(|part| format!("--tls-{part}={}", folder.join(part).display()));
        let listen = format!("--admission-listen=127.0.0.1:{port}");
        let mut flags = vec![
            listen.as_str(),
            "--network=berth-network",
            "--authority-for=1",
            "--lease-namespace=berth",
            "--lease-seconds=60",
        ];
        flags.extend(files.iter().map(String::as_str));
        let kubeconfig = self.api.kubeconfig_of("berth", "berth-operator");
        let operator =
            Operator::start_with(name, &kubeconfig, &self.cluster.endpoints()[0], &flags);
        eventually("the webhook is registered", async || {
            let found = self.api.kubernetes.get(WEBHOOKS).await?;
            (found["webhooks"][0]["clientConfig"]["service"]["port"] == port).then_some(())
        })
        .await;
        operator
    }

    pub fn berthctl(&self, words: &str) {
        let output = berthctl::command(&self.cluster.endpoints())
            .args(words.split(' '))
            .arg("--timeout=60s")
            .envs([
                ("BERTH_TLS_CA", &self.admin.ca),
                ("BERTH_TLS_CERT", &self.admin.cert),
                ("BERTH_TLS_KEY", &self.admin.key),
            ])
            .output()
            .expect("it starts");
        assert!(output.status.success(), "{words}: {output:?}");
    }

    /// A ready Node, whose pool has the same name.
    pub async fn add_node(&self, name: &str, zone: &str) {
        let node = json!({
            "metadata": {"name": name, "labels": {"berth.io/pool": name, "topology.kubernetes.io/zone": zone}},
            "status": {"capacity": {"pods": "110"}, "conditions": [{"type": "Ready", "status": "True"}]},
        });
        self.api.kubernetes.create("/api/v1/nodes", &node).await;
    }

    /// Waits until the Node offers so much of `berth.io/RESOURCE`.
    pub async fn offers(&self, node: &str, resource: &str, count: Option<u32>) {
        let expected = json!(count.map(|count| count.to_string()));
        eventually(
            &format!("{node} offers {count:?} of {resource}"),
            async || {
                let node = self
                    .api
                    .kubernetes
                    .get(&format!("/api/v1/nodes/{node}"))
                    .await?;
                (node["status"]["allocatable"][format!("berth.io/{resource}")] == expected)
                    .then_some(())
            },
        )
        .await;
    }

    /// Waits until exactly so many of the app's pods have a node, and the others are unschedulable. Returns the placed ones.
    pub async fn placed(&self, app: &str, count: usize) -> Vec<Value> {
        eventually(&format!("{count} pods of {app} are placed"), async || {
            let pods = self.api.kubernetes.list(PODS).await.into_iter();
            let pods = pods.filter(|pod| pod["metadata"]["labels"]["app"] == app);
            let (placed, others): (Vec<_>, Vec<_>) =
                pods.partition(|pod| pod["spec"]["nodeName"].is_string());
            assert!(placed.len() <= count, "too many pods of {app} are placed");
            let are_refused = others
                .iter()
                .all(|pod| pod["status"]["conditions"][0]["reason"] == "Unschedulable");
            (placed.len() == count && are_refused).then_some(placed)
        })
        .await
    }

    pub fn stop_cloud(&mut self) {
        if let Some(runtime) = self.cloud.take() {
            runtime.shutdown_background();
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.stop_cloud();
    }
}
