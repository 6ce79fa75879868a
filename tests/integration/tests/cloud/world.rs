//! A simulated cloud on a socket, a server that is told of it, and what an administrator and kubelets do.

use crate::periods;
use berth_client::{Client, FactsSession, FactsSource, Options};
use berth_cloud_sim::catalogue::InstanceType;
use berth_cloud_sim::http::Server;
use berth_cloud_sim::setup::{Instance, SecurityGroup, Setup as CloudSetup};
use berth_cloud_sim::{Chances, ECS, Request, Simulator};
use berth_domain::capacity::catalogue;
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berth_testkit::polling::{PATIENCE, eventually, eventually_within};
use berth_testkit::process::{Cluster, Setup};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

pub struct World {
    pub cloud: Server,
    pub cluster: Cluster,
    setup: Setup,
    pub client: Client,
}

/// The built-in region with so many machines of a type, and nothing of its other machines.
pub fn region(machines: usize, instance_type: &str) -> CloudSetup {
    let mut setup = CloudSetup::built_in();
    setup.instances = (1..=machines)
        .map(|number| Instance {
            id: format!("i-{number}"),
            instance_type: instance_type.into(),
            vswitch: "vsw-j".into(),
            security_group: "sg-machines".into(),
            status: "Running".into(),
        })
        .collect();
    // A basic group has room for 2,000 addresses: the machines' own are in another one.
    setup.security_groups.push(SecurityGroup {
        id: "sg-machines".into(),
        vpc: "vpc-built-in".into(),
    });
    let limits = catalogue::find(instance_type).expect("a known type");
    setup
        .instance_types
        .retain(|known| known.name != instance_type);
    setup.instance_types.push(InstanceType {
        name: instance_type.into(),
        enis: limits.enis as usize,
        addresses: limits.addresses_per_eni as usize,
        ipv6: limits.ipv6_per_eni.unwrap_or(0) as usize,
        total: limits.total_enis.unwrap_or(0) as usize,
        trunk: limits.can_trunk.unwrap_or(false),
        rdma: 0,
    });
    // The machines are in zone i.
    for instance in &mut setup.instances {
        instance.vswitch = "vsw-small".into();
    }
    let small = setup.vswitches.iter_mut().find(|row| row.id == "vsw-small");
    small.expect("built in").cidr = "10.3.0.0/22".parse().expect("a cidr");
    setup
}

pub fn name(number: usize) -> String {
    format!("worker-{number}")
}

pub fn only_looks(action: &str) -> bool {
    action.starts_with("Describe") || action.starts_with("List")
}

pub fn now_ms() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    since_1970.expect("after 1970").as_millis() as u64
}

fn client(cluster: &Cluster) -> Client {
    client_for(cluster, PATIENCE)
}

fn client_for(cluster: &Cluster, deadline: Duration) -> Client {
    let options = Options {
        deadline,
        ..Options::endpoints(cluster.endpoints())
    };
    Client::new(options).expect("options")
}

/// A pod, and what it got.
pub type Came = (String, v1::AllocateResponse);

/// Repeats an ADD until it succeeds, as a kubelet does.
pub async fn until_added(client: Client, add: v1::AllocateRequest) -> v1::AllocateResponse {
    let what = format!("an address for {:?}", add.attachment);
    eventually(&what, async move || client.allocate(add.clone()).await).await
}

fn parsed(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

// === impl World ===

impl World {
    pub async fn start(setup: CloudSetup) -> Self {
        Self::start_with(setup, 1, periods::SHIPPED).await
    }

    /// So many replicas, which share the account's key.
    pub async fn start_with(setup: CloudSetup, replicas: usize, periods: &str) -> Self {
        let cloud = Server::new(Simulator::new(setup, 7));
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
        let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
        let serving = cloud.clone();
        tokio::spawn(async move { serving.serve(listener).await });
        Self::told(cloud, &endpoint, "sim-secret", replicas, periods).await
    }

    /// Servers that are told this endpoint and this secret.
    pub async fn told(
        cloud: Server,
        endpoint: &str,
        secret: &str,
        replicas: usize,
        periods: &str,
    ) -> Self {
        let group = cloud.with(|cloud| cloud.setup().resource_groups.keys().next().cloned());
        let setup = Setup::default()
            .variable(
                "ALIBABA_CLOUD_RESOURCE_GROUP_ID",
                group.as_deref().unwrap_or(""),
            )
            .flag("--cloud", "alibaba")
            .flag("--region", "cn-hangzhou")
            .variable("BERTH_TEST_PERIODS", periods)
            // The simulator needs no TLS, and parsing the system's authorities would slow each start.
            .variable("SSL_CERT_FILE", "/dev/null")
            .variable("SSL_CERT_DIR", "")
            .variable("ECS_ENDPOINT", endpoint)
            .variable("VPC_ENDPOINT", endpoint)
            .variable("ALIBABA_CLOUD_ACCESS_KEY_ID", "sim-key")
            .variable("ALIBABA_CLOUD_ACCESS_KEY_SECRET", secret);
        Self::with(cloud, setup, replicas).await
    }

    /// A server on a directory that was restored, with the same cloud. The old ones are dead.
    pub async fn restored(self, data: &Path) -> Self {
        let setup = self.setup.made(data);
        drop(self.cluster);
        Self::with(self.cloud, setup, 1).await
    }

    pub async fn with(cloud: Server, setup: Setup, replicas: usize) -> Self {
        let told = setup.clone();
        let cluster = tokio::task::spawn_blocking(move || {
            Cluster::start_with(replicas, &told).expect("started")
        });
        let cluster = cluster.await.expect("no panic");
        let client = client(&cluster);
        let world = Self {
            cloud,
            cluster,
            setup,
            client,
        };
        // A new cluster begins with the oldest version, which knows no clouds.
        let has_risen = async || {
            let status = world
                .client
                .cluster_status(v1::ClusterStatusRequest {})
                .await;
            status.is_ok_and(|status| status.cluster_version == status.highest_version)
        };
        world.until("its version has risen", has_risen).await;
        world
    }

    /// vSwitches by name, zone, CIDR and the cloud's name.
    pub async fn vswitch(&self, name: &str, cidr: &str, ipv6_cidr: &str, cloud_id: &str) {
        let request = v1::CreateVSwitchRequest {
            name: name.into(),
            zone: "cn-hangzhou-i".into(),
            ipv4_cidr: cidr.into(),
            ipv6_cidr: ipv6_cidr.into(),
            cooling_ms: 1_000,
            network_kind: "vpc".into(),
            cloud_id: cloud_id.into(),
            ..v1::CreateVSwitchRequest::default()
        };
        self.client.create_vswitch(request).await.expect("created");
    }

    /// A pool "web" of these vSwitches.
    pub fn pool(vswitches: &[&str], mode: &str) -> v1::SetNodePoolRequest {
        v1::SetNodePoolRequest {
            name: "web".into(),
            mode: mode.into(),
            vswitches: vswitches.iter().map(ToString::to_string).collect(),
            security_groups: vec!["sg-built-in".into()],
            max_idle: 10,
            ..v1::SetNodePoolRequest::default()
        }
    }

    pub async fn node(&self, number: usize, instance_type: &str) {
        let request = v1::RegisterNodeRequest {
            name: name(number),
            zone: "cn-hangzhou-i".into(),
            identity: format!("i-{number}"),
            instance_type: instance_type.into(),
            pool: "web".into(),
            ..v1::RegisterNodeRequest::default()
        };
        self.client
            .register_node(request)
            .await
            .expect("registered");
    }

    /// The usual: vSwitch "pods", pool "web" in this mode, so many nodes.
    pub async fn usual(machines: usize, instance_type: &str, mode: &str) -> Self {
        Self::with_periods(machines, instance_type, mode, periods::SHIPPED).await
    }

    /// The same with other [`periods`].
    pub async fn with_periods(
        machines: usize,
        instance_type: &str,
        mode: &str,
        periods: &str,
    ) -> Self {
        let world = Self::start_with(region(machines, instance_type), 1, periods).await;
        world.furnish(machines, instance_type, mode).await;
        world
    }

    /// The same with so many replicas.
    pub async fn usual_with(machines: usize, replicas: usize, mode: &str) -> Self {
        let instance_type = match mode {
            // Of this one it is known that it can have a trunk.
            "shared+trunk" => "ecs.g7.xlarge",
            _ => "ecs.g7.4xlarge",
        };
        let world =
            Self::start_with(region(machines, instance_type), replicas, periods::SHIPPED).await;
        world.furnish(machines, instance_type, mode).await;
        world
    }

    pub async fn furnish(&self, machines: usize, instance_type: &str, mode: &str) {
        self.vswitch("pods", "10.1.0.0/20", "", "vsw-i").await;
        let pool = Self::pool(&["pods"], mode);
        self.client.set_node_pool(pool).await.expect("set");
        for number in 1..=machines {
            self.node(number, instance_type).await;
        }
    }

    /// Kills the replica that leads.
    pub async fn kill_leader(&mut self) {
        let leader = eventually("a leader", async || {
            let status = self.client.cluster_status(Default::default()).await.ok()?;
            status
                .members
                .into_iter()
                .find(|member| member.id == status.leader_id)
        })
        .await;
        let members = self.cluster.members();
        let killed = members
            .iter_mut()
            .find(|member| member.name() == leader.name);
        killed.expect("one of ours").kill().expect("killed");
    }

    /// Kubernetes says that these pods are scheduled to a node, until the session is dropped.
    pub async fn scheduled(&self, node: usize, pods: &[String]) -> FactsSession {
        let fact = |pod: &String| {
            Report::Pod(v1::PodFact {
                namespace: "shop".into(),
                name: pod.clone(),
                uid: format!("uid-{pod}"),
                node: name(node),
                ..v1::PodFact::default()
            })
        };
        let source = FactsSource::new("default", "test");
        source.start(self.client.clone(), pods.iter().map(fact))
    }

    fn key(pod: &str) -> v1::AttachmentKey {
        v1::AttachmentKey {
            cluster: "default".into(),
            network: "berth".into(),
            container_id: format!("sandbox-{pod}"),
            interface: "eth0".into(),
        }
    }

    pub fn add(node: usize, pod: &str) -> v1::AllocateRequest {
        v1::AllocateRequest {
            attachment: Some(Self::key(pod)),
            pod: Some(v1::PodIdentity {
                namespace: "shop".into(),
                name: pod.into(),
                uid: format!("uid-{pod}"),
            }),
            node: name(node),
            boot_id: "boot-1".into(),
            invoked_at_ms: 1,
            deadline_ms: 60_000,
            ..v1::AllocateRequest::default()
        }
    }

    pub fn del(node: usize, pod: &str) -> v1::ReleaseRequest {
        v1::ReleaseRequest {
            attachment: Some(Self::key(pod)),
            node: name(node),
            boot_id: "boot-1".into(),
            invoked_at_ms: 2,
            deadline_ms: 10_000,
            ..v1::ReleaseRequest::default()
        }
    }

    /// Pods come to nodes all at once: (node, pod) → what each got.
    pub async fn come(&self, pods: impl IntoIterator<Item = (usize, String)>) -> Vec<Came> {
        self.coming(pods).join_all().await
    }

    /// The same, not waited for.
    pub fn coming(&self, pods: impl IntoIterator<Item = (usize, String)>) -> JoinSet<Came> {
        let mut coming = JoinSet::new();
        // As every node has a connection of its own.
        let mut clients: BTreeMap<usize, Client> = BTreeMap::new();
        for (node, pod) in pods {
            let made = || client(&self.cluster);
            let client = clients.entry(node).or_insert_with(made).clone();
            coming.spawn(async move {
                (
                    pod.clone(),
                    until_added(client, Self::add(node, &pod)).await,
                )
            });
        }
        coming
    }

    pub async fn enis(&self) -> Vec<v1::Eni> {
        let request = v1::ListEnisRequest {
            page_size: 500,
            ..v1::ListEnisRequest::default()
        };
        self.client.list_enis(request).await.expect("listed").enis
    }

    /// How many addresses of "pods" are in each state, IPv4.
    pub async fn counts(&self) -> v1::StateCounts {
        let request = v1::GetVSwitchRequest {
            name: "pods".into(),
            stale: false,
        };
        let mut row = self.client.get_vswitch(request).await.expect("there");
        row.counts.remove(0)
    }

    /// Beside the cloud: a vSwitch "routed", and a node of no pool in its zone, the ninth.
    pub async fn routed(&self, cidr: &str) {
        let vswitch = v1::CreateVSwitchRequest {
            name: "routed".into(),
            zone: "elsewhere".into(),
            ipv4_cidr: cidr.into(),
            ipv4_gateway: "none".into(),
            ..v1::CreateVSwitchRequest::default()
        };
        self.client.create_vswitch(vswitch).await.expect("created");
        let node = v1::RegisterNodeRequest {
            name: name(9),
            zone: "elsewhere".into(),
            identity: "i-9".into(),
            ..v1::RegisterNodeRequest::default()
        };
        self.client.register_node(node).await.expect("registered");
    }

    pub async fn jobs(&self) -> Vec<v1::Job> {
        let request = v1::ListJobsRequest {
            page_size: 500,
            ..v1::ListJobsRequest::default()
        };
        self.client.list_jobs(request).await.expect("listed").jobs
    }

    /// Waits until no cloud call is under way, but those that nobody knows the end of: they wait for a quarter of an hour.
    pub async fn settle(&self) {
        self.until("no job is under way", async || {
            self.doubtful_addresses().await.is_some()
        })
        .await;
    }

    /// The addresses of the jobs that are in doubt; none while another job is under way.
    async fn doubtful_addresses(&self) -> Option<BTreeSet<IpAddr>> {
        let jobs = self.jobs().await;
        let addresses = jobs
            .iter()
            .flat_map(|job| &job.addresses)
            .map(|text| parsed(text));
        jobs.iter()
            .all(|job| job.doubt_ms > 0)
            .then(|| addresses.collect())
    }

    /// Waits also for the calls that belong to no job, such as the reads for a new node.
    pub async fn until_quiet(&self) -> v1::CloudStatusResponse {
        eventually("no call is under way", async || {
            let status = self.client.cloud_status(Default::default()).await.ok()?;
            let waiting: u32 = status.waiting.iter().map(|lane| lane.count).sum();
            (waiting + status.under_way + status.jobs == 0).then_some(status)
        })
        .await
    }

    /// [`eventually`], which also names the jobs if it fails.
    pub async fn until(&self, what: &str, holds: impl AsyncFn() -> bool) {
        if eventually_within(PATIENCE, holds).await.is_err() {
            panic!("not in time: {what}; jobs: {:?}", self.jobs().await);
        }
    }

    /// A call of somebody else with the same account; its answer.
    pub fn stranger(&self, action: &str, parameters: &[(&str, &str)]) -> serde_json::Value {
        let all = parameters.iter();
        let mut all: BTreeMap<String, String> = all
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        all.insert("RegionId".into(), "cn-hangzhou".into());
        let request = Request {
            version: ECS.into(),
            action: action.into(),
            parameters: all,
            signer: "sim-key".into(),
        };
        let answer = self.cloud.with(|cloud| cloud.handle(now_ms(), &request));
        assert_eq!(answer.code(), None, "{action}: {}", answer.body);
        answer.body
    }

    /// Why a pod gets nothing within so many seconds.
    pub async fn refused(&self, node: usize, pod: &str) -> String {
        let add = v1::AllocateRequest {
            deadline_ms: 4_000,
            ..Self::add(node, pod)
        };
        let client = client_for(&self.cluster, Duration::from_secs(4));
        client.allocate(add).await.expect_err("refused").to_string()
    }

    /// Waits until a pod's refusal has these words. On a busy machine, an ADD may end before the cause is known.
    pub async fn until_refused(&self, node: usize, pod: &str, words: &str) -> String {
        eventually(words, async || {
            let said = self.refused(node, pod).await;
            if said.contains(words) {
                Ok(said)
            } else {
                Err(said)
            }
        })
        .await
    }

    /// How often each action was called.
    pub fn calls(&self) -> BTreeMap<String, u64> {
        self.cloud.with(|cloud| cloud.ledger().calls.clone())
    }

    /// The same, of those that change something.
    pub fn changes(&self) -> BTreeMap<String, u64> {
        let mut calls = self.calls();
        calls.retain(|action, _| !only_looks(action));
        calls
    }

    /// The addresses on every ENI in the cloud that Berth has made, by the cloud's name.
    pub fn in_cloud(&self) -> BTreeMap<String, BTreeSet<IpAddr>> {
        self.cloud.with(|cloud| {
            cloud.settle(now_ms());
            let ours = cloud
                .enis()
                .filter(|eni| eni.tags.contains_key("berth-cluster"));
            let of = |eni: &berth_cloud_sim::eni::Eni| {
                (eni.id.clone(), eni.addresses().into_iter().collect())
            };
            ours.map(of).collect()
        })
    }

    /// What both sides say, once nothing is under way: the same ENIs with the same addresses, but for what is in doubt, and the
    /// cloud broke no quota.
    pub async fn agree(&self) {
        let of = |eni: v1::Eni| {
            (
                eni.id,
                eni.addresses.iter().map(|text| parsed(text)).collect(),
            )
        };
        let in_ledger = async || BTreeMap::from_iter(self.enis().await.into_iter().map(of));
        // A job may begin at any time, so the cloud is read between two equal readings of the ledger.
        let (ledger, cloud, doubtful) = eventually("no job is under way", async || {
            self.doubtful_addresses().await?;
            let ledger = in_ledger().await;
            self.doubtful_addresses().await?;
            let cloud = self.in_cloud();
            let doubtful = self.doubtful_addresses().await?;
            (ledger == in_ledger().await).then_some((ledger, cloud, doubtful))
        })
        .await;
        let sure =
            |enis: BTreeMap<String, BTreeSet<IpAddr>>| -> BTreeMap<String, BTreeSet<IpAddr>> {
                let keep = |(id, on_it): (String, BTreeSet<IpAddr>)| (id, &on_it - &doubtful);
                enis.into_iter().map(keep).collect()
            };
        assert_eq!(sure(ledger), sure(cloud), "in doubt: {doubtful:?}");
        assert_eq!(
            self.cloud.with(|cloud| cloud.check()),
            <[&str; 0]>::default()
        );
    }

    /// What goes wrong from now on.
    pub fn faults(&self, chances: Option<Chances>) {
        self.cloud.with(|cloud| {
            let faults = &mut cloud.setup().faults;
            faults.chances.clear();
            faults
                .chances
                .extend(chances.map(|chances| ("*".to_owned(), chances)));
        });
    }
}
