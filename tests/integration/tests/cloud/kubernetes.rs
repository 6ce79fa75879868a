//! A server that is set up as the chart does it, with what the operator and the nodes' agents tell it.

use crate::periods;
use crate::world::{World, name};
use berth_client::{Error, FactsSession, FactsSource};
use berth_cloud_sim::Simulator;
use berth_cloud_sim::http::Server;
use berth_cloud_sim::setup::Setup as CloudSetup;
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berth_testkit::polling::PATIENCE;
use berth_testkit::process::Setup;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

pub const TYPE: &str = "ecs.g7.4xlarge";
pub const POOL: &str = "berth.io/pool";

pub struct Install {
    pub world: World,
    /// Serves the instance metadata, and nothing else.
    pub metadata: JoinHandle<()>,
    facts: FactsSession,
}

async fn serve(cloud: &Server) -> (String, JoinHandle<()>) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
    let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
    let cloud = cloud.clone();
    let task = tokio::spawn(async move {
        let _ended = cloud.serve(listener).await;
    });
    (endpoint, task)
}

/// The Node of that instance, in its first boot.
pub fn node(number: usize, labels: &[(&str, &str)]) -> v1::NodeFact {
    v1::NodeFact {
        name: name(number),
        uid: format!("node-{number}"),
        boot_id: "boot-1".into(),
        provider_id: format!("cn-hangzhou.i-{number}"),
        labels: labels
            .iter()
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect(),
        ..Default::default()
    }
}

pub fn by_id(name: &str, id: &str) -> v1::CreateVSwitchRequest {
    v1::CreateVSwitchRequest {
        name: name.into(),
        cloud_id: id.into(),
        ..Default::default()
    }
}

// === impl Install ===

impl Install {
    /// Without a region. An empty name means no default pool.
    pub async fn start(region: CloudSetup, default_pool: &str) -> Self {
        Self::start_with(
            region,
            Setup::default().variable("BERTH_DEFAULT_POOL", default_pool),
        )
        .await
    }

    /// The same with any options.
    pub async fn start_with(mut region: CloudSetup, setup: Setup) -> Self {
        (
            region.times.attach_ms,
            region.times.detach_ms,
            region.times.delete_ms,
        ) = (100, 100, 100);
        let cloud = Server::new(Simulator::new(region, 7));
        let (api, _) = serve(&cloud).await;
        let (metadata_endpoint, metadata) = serve(&cloud).await;
        let setup = setup
            .flag("--cloud", "alibaba")
            .variable("BERTH_TEST_PERIODS", periods::PATIENT_LOOKUPS)
            .variable("ECS_ENDPOINT", &api)
            .variable("VPC_ENDPOINT", &api)
            .variable("STS_ENDPOINT", &api)
            .variable("ECS_METADATA_ENDPOINT", &metadata_endpoint)
            .variable("ALIBABA_CLOUD_ACCESS_KEY_ID", "sim-key")
            .variable("ALIBABA_CLOUD_ACCESS_KEY_SECRET", "sim-secret");
        let world = World::with(cloud, setup, 1).await;
        let facts = FactsSource::new("default", "test").start(world.client.clone(), []);
        Self {
            world,
            metadata,
            facts,
        }
    }

    /// A pool without security groups, of the vSwitch "pods".
    pub async fn pool(&self, name: &str, mode: &str) {
        let client = &self.world.client;
        if let Err(error) = client.create_vswitch(by_id("pods", "vsw-i")).await {
            assert_eq!(error.code(), v1::RefusalCode::AlreadyExists, "{error}");
        }
        let pool = v1::SetNodePoolRequest {
            name: name.into(),
            security_groups: Vec::new(),
            ..World::pool(&["pods"], mode)
        };
        client.set_node_pool(pool).await.expect("set");
    }

    pub async fn report(&self, fact: Report) {
        self.facts.report(fact);
        self.facts.settled(PATIENCE).await.expect("reported");
    }

    /// Reports the Node, and opens its agent's session.
    pub async fn join(&self, node: v1::NodeFact) -> Result<u64, Error> {
        let name = node.name.clone();
        self.report(Report::Node(node)).await;
        self.open(&name, "boot-1").await
    }

    pub async fn open(&self, node: &str, boot: &str) -> Result<u64, Error> {
        let request = v1::OpenSessionRequest {
            node: node.into(),
            boot_id: boot.into(),
            former: Some(v1::FormerBoot {
                boot_id: "boot-1".into(),
                renewed_at_ms: 1_000,
            }),
            ..Default::default()
        };
        Ok(self.world.client.open_session(request).await?.epoch)
    }

    /// One turn of an agent in its first boot: it opens its session, renews it, and returns the addresses that are wanted back.
    pub async fn run_agent(&self, node: &str) {
        let mut request = v1::RenewSessionRequest {
            node: node.into(),
            boot_id: "boot-1".into(),
            epoch: self.open(node, "boot-1").await.expect("a session"),
            sent_at_ms: 1_000,
            ..Default::default()
        };
        for _ in 0..2 {
            let renewed = match self.world.client.renew_session(request.clone()).await {
                Ok(renewed) => renewed,
                Err(error) => return assert!(error.to_string().contains("moves now"), "{error}"),
            };
            let sets = renewed.lending.unwrap_or_default().sets.into_iter();
            let wanted = sets
                .filter(|set| set.wanted_back)
                .flat_map(|set| set.addresses);
            request.returned = wanted.map(|address| address.address).collect();
            request.returned_revision = renewed.revision;
        }
    }

    pub async fn row(&self, number: usize) -> v1::Node {
        let request = v1::GetNodeRequest {
            name: name(number),
            stale: false,
        };
        self.world
            .client
            .get_node(request)
            .await
            .expect("registered")
    }

    /// What `berthctl check` and the events say about nodes.
    pub async fn troubles(&self) -> String {
        let listed = self.world.client.list_troubles(Default::default()).await;
        let all = listed.expect("listed").troubles.into_iter();
        all.filter(|trouble| trouble.kind == "Node")
            .map(|trouble| trouble.message)
            .collect()
    }
}
