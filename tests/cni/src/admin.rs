//! What a test says to and asks of the servers beside the plugin. Blocking; each call has a connection of its own,
//! made by the calling thread, so that it is made in that thread's network namespace.

use std::future::Future;
use std::time::Duration;

use berth_client::{Client, Error, Options};
use berth_proto::v1::{
    Allocation, ClusterStatusRequest, CreateClaimRequest, CreateVSwitchRequest, EventGroup,
    GetVSwitchRequest, ListAllocationsRequest, ListHistoryRequest, ListSessionsRequest,
    RegisterNodeRequest, ReleaseClaimRequest, RemoveNodeRequest, Session, SessionState,
};
pub use berth_testkit::is_emulated;
pub use berth_testkit::polling::PATIENCE;
use berth_testkit::polling::wait_within;

/// Every test has so few rows that one page holds them.
const PAGE_SIZE: u32 = 500;

/// The administrator of one server, or of several of one cluster.
#[derive(Clone, Debug)]
pub struct Admin {
    endpoints: Vec<String>,
}

// === impl Admin ===

impl Admin {
    /// Of a server: "http://127.0.0.1:40123".
    pub fn new(endpoint: &str) -> Self {
        Self::of(vec![endpoint.to_owned()])
    }

    /// Of several servers, whoever leads.
    pub fn of(endpoints: Vec<String>) -> Self {
        Self { endpoints }
    }

    /// A routed vSwitch of one family or two.
    pub fn create_vswitch(&self, name: &str, zone: &str, cidr: &str, gateway: &str) {
        self.create_fenced_vswitch(name, zone, (cidr, gateway), "");
    }

    /// The same with this fencing: "manual", "lease".
    pub fn create_fenced_vswitch(
        &self,
        name: &str,
        zone: &str,
        (cidr, gateway): (&str, &str),
        fencing: &str,
    ) {
        let request = CreateVSwitchRequest {
            name: name.to_owned(),
            zone: zone.to_owned(),
            fencing: fencing.to_owned(),
            ..CreateVSwitchRequest::default()
        };
        self.create_vswitch_of((cidr, gateway), request);
    }

    /// The same with whatever else the request says.
    pub fn create_vswitch_of(
        &self,
        (cidr, gateway): (&str, &str),
        mut request: CreateVSwitchRequest,
    ) {
        let cidrs = cidr.split(',').zip(gateway.split(','));
        for (cidr, gateway) in cidrs {
            let (its_cidr, its_gateway) = if cidr.contains(':') {
                (&mut request.ipv6_cidr, &mut request.ipv6_gateway)
            } else {
                (&mut request.ipv4_cidr, &mut request.ipv4_gateway)
            };
            cidr.clone_into(its_cidr);
            gateway.clone_into(its_gateway);
        }
        self.call(async |admin| admin.create_vswitch(request).await);
    }

    /// Waits until the cluster has the highest version that its servers support.
    pub fn wait_for_version(&self) {
        until("the cluster's version has risen", || {
            let status =
                self.call(async |admin| admin.cluster_status(ClusterStatusRequest {}).await);
            status.cluster_version == status.highest_version
        });
    }

    /// A pod of the namespace "shop" keeps its address for ever.
    pub fn create_claim(&self, pod: &str, vswitch: &str) {
        let request = CreateClaimRequest {
            cluster: "default".to_owned(),
            namespace: "shop".to_owned(),
            pod: pod.to_owned(),
            vswitch: vswitch.to_owned(),
            policy: "never".to_owned(),
            ..CreateClaimRequest::default()
        };
        self.call(async |admin| admin.create_claim(request).await);
    }

    /// A node without ENIs.
    pub fn register_node(&self, name: &str, zone: &str) {
        self.register_warm_node(name, zone, 0);
    }

    /// One that keeps so many addresses warm.
    pub fn register_warm_node(&self, name: &str, zone: &str, warm_target: u32) {
        let request = RegisterNodeRequest {
            name: name.to_owned(),
            zone: zone.to_owned(),
            identity: format!("machine-{name}"),
            warm_target,
            ..RegisterNodeRequest::default()
        };
        self.call(async |admin| admin.register_node(request).await);
    }

    pub fn allocations(&self) -> Vec<Allocation> {
        let request = ListAllocationsRequest {
            page_size: PAGE_SIZE,
            ..ListAllocationsRequest::default()
        };
        self.call(async |admin| admin.list_allocations(request).await)
            .allocations
    }

    /// What one sandbox has.
    pub fn allocation_of(&self, container_id: &str) -> Option<Allocation> {
        let of_it = |allocation: &Allocation| {
            let key = allocation.attachment.as_ref();
            key.is_some_and(|key| key.container_id == container_id)
        };
        self.allocations().into_iter().find(of_it)
    }

    /// The addresses of one sandbox; none if it has no allocation.
    pub fn addresses_of(&self, container_id: &str) -> Vec<String> {
        let found = self.allocation_of(container_id);
        found
            .map(|allocation| allocation.addresses)
            .unwrap_or_default()
    }

    /// Whether the server that is asked leads.
    pub fn leads(&self) -> bool {
        let status = self.call(async |admin| admin.cluster_status(ClusterStatusRequest {}).await);
        status.leader_id == status.member_id
    }

    /// Whether an address of this vSwitch rests.
    pub fn cools(&self, vswitch: &str) -> bool {
        let request = GetVSwitchRequest {
            name: vswitch.to_owned(),
            ..GetVSwitchRequest::default()
        };
        let vswitch = self.call(async |admin| admin.get_vswitch(request).await);
        vswitch.counts.iter().any(|counts| counts.cooling != "0")
    }

    /// How long ago the servers heard of a node's agent; none = it has no session.
    pub fn heard_ms_ago(&self, node: &str) -> Option<u64> {
        self.session_of(node)?.heard_ms_ago
    }

    /// Whether a node's agent speaks for it.
    pub fn has_session(&self, node: &str) -> bool {
        let session = self.session_of(node);
        session.is_some_and(|session| session.state() == SessionState::Open)
    }

    fn session_of(&self, node: &str) -> Option<Session> {
        let request = ListSessionsRequest {
            page_size: PAGE_SIZE,
            ..ListSessionsRequest::default()
        };
        let listed = self.call(async |admin| admin.list_sessions(request).await);
        let mut sessions = listed.sessions.into_iter();
        sessions.find(|session| session.node == node)
    }

    /// The administrator's word that whoever has this pod's address is gone.
    pub fn confirm_gone(&self, pod: &str) {
        let request = ReleaseClaimRequest {
            name: format!("default/shop/{pod}"),
            confirmed_gone: true,
            ..ReleaseClaimRequest::default()
        };
        self.call(async |admin| admin.release_claim(request).await);
    }

    /// The administrator's word that this node is gone for ever.
    pub fn confirm_dead(&self, node: &str) {
        let request = RemoveNodeRequest {
            name: node.to_owned(),
            confirmed_dead: true,
            ..RemoveNodeRequest::default()
        };
        self.call(async |admin| admin.remove_node(request).await);
    }

    /// The newest revision.
    pub fn revision(&self) -> u64 {
        let status = ClusterStatusRequest {};
        self.call(async |admin| admin.cluster_status(status).await)
            .revision
    }

    /// What happened after that revision; a page of it.
    pub fn history_after(&self, revision: u64) -> Vec<EventGroup> {
        let request = ListHistoryRequest {
            after_revision: revision,
            page_size: PAGE_SIZE,
            ..ListHistoryRequest::default()
        };
        self.call(async |admin| admin.list_history(request).await)
            .groups
    }

    /// One call of any kind, which must succeed.
    pub fn call<T, F>(&self, ask: impl FnOnce(Client) -> F) -> T
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut options = Options::endpoints(&self.endpoints);
        options.deadline = PATIENCE;
        let answer = berth_client::block_on(async {
            // The client belongs to the runtime that is made here: its connection ends with it.
            let client = Client::new(options).expect("an endpoint");
            ask(client).await
        });
        answer.expect("a runtime").expect("the server does it")
    }
}

/// [`PATIENCE`], or more on an emulated processor, which is many times slower.
pub fn patience() -> Duration {
    PATIENCE * if is_emulated() { 2 } else { 1 }
}

/// Until the condition holds; a test that waits in vain fails with what it waited for.
#[track_caller]
pub fn until(what: &str, holds: impl FnMut() -> bool) {
    until_within(patience(), what, holds);
}

/// The same for what takes its time.
#[track_caller]
pub fn until_within(patience: Duration, what: &str, holds: impl FnMut() -> bool) {
    assert!(wait_within(patience, holds).is_ok(), "still not so: {what}");
}
