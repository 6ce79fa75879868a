//! The simulated cloud beside a site: Berth's side of it is real, and the link plays the VPC, in which who has an address is reached.

use std::net::Ipv4Addr;
use std::thread::{self, JoinHandle};

use berth_cloud_sim::Simulator;
use berth_cloud_sim::catalogue::InstanceType;
use berth_cloud_sim::http::Server;
use berth_cloud_sim::setup::{Instance, Setup as Region, Times};
use berth_domain::capacity::catalogue;
use berth_proto::v1::{CreateVSwitchRequest, RegisterNodeRequest, SetNodePoolRequest};
use berth_testkit::namespace::Namespace;
use berth_testkit::process::Setup;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::VPC;
use crate::admin::Admin;

/// How long the simulated cloud itself takes to take an ENI off a machine.
pub const CLOUD_DETACHES_MS: u64 = 1_000;
/// The same to put one onto a machine.
pub const CLOUD_ATTACHES_MS: u64 = 1_000;
/// Eight ENIs of thirty addresses: enough for every mode.
pub(crate) const INSTANCE_TYPE: &str = "ecs.g7.4xlarge";
pub(crate) const ZONE: &str = "cn-hangzhou-i";
const POOL: &str = "web";

/// On a socket of the calling thread's namespace, until its value goes.
pub(crate) struct Cloud {
    endpoint: String,
    ending: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

// === impl Cloud ===

impl Cloud {
    /// With so many machines: "i-1" is the first.
    pub(crate) fn start(machines: usize) -> Self {
        Self::serve(Server::new(Simulator::new(region(machines), 7)))
    }

    pub(crate) fn serve(cloud: Server) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        let bound = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
        let listener = bound.expect("a port");
        let address = listener.local_addr().expect("it is bound");
        let (ending, ended) = oneshot::channel();
        let thread = thread::spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    served = cloud.serve(listener) => served.expect("it listens"),
                    _ = ended => {}
                }
            });
        });
        Self {
            endpoint: format!("http://{address}"),
            ending: Some(ending),
            thread: Some(thread),
        }
    }

    /// Servers that use it.
    pub(crate) fn told(&self, setup: Setup) -> Setup {
        setup
            .flag("--cloud", "alibaba")
            .flag("--region", "cn-hangzhou")
            // The simulator needs no TLS, and parsing the system's authorities would slow each start.
            .variable("SSL_CERT_FILE", "/dev/null")
            .variable("SSL_CERT_DIR", "")
            .variable("ECS_ENDPOINT", &self.endpoint)
            .variable("VPC_ENDPOINT", &self.endpoint)
            .variable("ALIBABA_CLOUD_ACCESS_KEY_ID", "sim-key")
            .variable("ALIBABA_CLOUD_ACCESS_KEY_SECRET", "sim-secret")
    }
}

impl Drop for Cloud {
    fn drop(&mut self) {
        drop(self.ending.take());
        if let Some(Err(_)) = self.thread.take().map(JoinHandle::join) {
            eprintln!("the simulated cloud had ended with a panic");
        }
    }
}

pub(crate) fn region(machines: usize) -> Region {
    let mut region = Region::built_in();
    region.instances = (1..=machines)
        .map(|number| Instance {
            id: format!("i-{number}"),
            instance_type: INSTANCE_TYPE.into(),
            vswitch: "vsw-small".into(),
            security_group: "sg-built-in".into(),
            status: "Running".into(),
        })
        .collect();
    region.times = Times {
        attach_ms: CLOUD_ATTACHES_MS,
        detach_ms: CLOUD_DETACHES_MS,
        ..Times::default()
    };
    let limits = catalogue::find(INSTANCE_TYPE).expect("a known type");
    let types = &mut region.instance_types;
    types.retain(|known| known.name != INSTANCE_TYPE);
    types.push(InstanceType {
        name: INSTANCE_TYPE.into(),
        enis: limits.enis as usize,
        addresses: limits.addresses_per_eni as usize,
        ipv6: limits.ipv6_per_eni.unwrap_or(0) as usize,
        total: limits.total_enis.unwrap_or(0) as usize,
        trunk: limits.can_trunk.unwrap_or(false),
        rdma: 0,
    });
    region
}

/// The vSwitch and its pool; the host outside gets an address there which the cloud gives to nobody.
pub(crate) fn furnish(admin: &Admin, (mode, warm): (&str, u32), outside: &Namespace) {
    let vswitch = CreateVSwitchRequest {
        name: VPC.into(),
        zone: ZONE.into(),
        ipv4_cidr: "10.1.0.0/20".into(),
        cooling_ms: 1_000,
        network_kind: "vpc".into(),
        cloud_id: "vsw-i".into(),
        ..CreateVSwitchRequest::default()
    };
    admin.call(async |admin| admin.create_vswitch(vswitch).await);
    let pool = SetNodePoolRequest {
        name: POOL.into(),
        mode: mode.into(),
        vswitches: vec![VPC.into()],
        security_groups: vec!["sg-built-in".into()],
        min_idle: warm,
        max_idle: warm + 5,
        ..SetNodePoolRequest::default()
    };
    admin.call(async |admin| admin.set_node_pool(pool).await);
    outside.ip(&["addr", "add", "10.1.15.254/20", "dev", "eth0"]);
}

/// A node of the pool; its identity.
pub(crate) fn register(admin: &Admin, name: &str, number: usize) -> String {
    let identity = format!("i-{number}");
    let request = RegisterNodeRequest {
        name: name.into(),
        zone: ZONE.into(),
        identity: identity.clone(),
        instance_type: INSTANCE_TYPE.into(),
        pool: POOL.into(),
        ..RegisterNodeRequest::default()
    };
    admin.call(async |admin| admin.register_node(request).await);
    identity
}
