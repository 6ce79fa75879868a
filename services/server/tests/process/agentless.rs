//! Nodes that the operator reports, and whose plugin calls the servers without an agent.

use crate::facts::Source;
use crate::harness::*;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{self, RefusalCode};
use futures::future::join_all;

const NODE_ADDRESS: &str = "192.0.2.5";

/// A vSwitch in each of the zones a and b, and no node.
struct Site {
    berthd: Berthd,
    operator: Source,
    _directory: tempfile::TempDir,
}

impl Site {
    async fn new() -> Self {
        let directory = directory();
        let berthd = Berthd::dev(directory.path(), &[]);
        let mut operator = Source::begin(&berthd, 1).await.expect("begun");
        for name in ["c1", "c2", "c3"] {
            let pod = Report::Pod(v1::PodFact {
                namespace: "web".into(),
                name: name.into(),
                uid: format!("uid-of-{name}"),
                node: "worker-1".into(),
                ..Default::default()
            });
            operator.say(pod).await.expect("taken");
        }
        let synced = Report::Synced(v1::FactsSynced {});
        operator.say(synced).await.expect("taken");
        let site = Self {
            berthd,
            operator,
            _directory: directory,
        };
        site.create_zone("a", "10.0.1.0/24").await;
        site.create_zone("b", "10.0.2.0/24").await;
        site
    }

    async fn create_zone(&self, zone: &str, cidr: &str) {
        let request = v1::CreateVSwitchRequest {
            zone: zone.into(),
            ..vswitch(zone, cidr)
        };
        self.berthd
            .admin()
            .await
            .create_v_switch(request)
            .await
            .expect("a vSwitch");
    }

    async fn report_node(&mut self, zone: &str) {
        let node = Report::Node(v1::NodeFact {
            name: "worker-1".into(),
            labels: [("topology.kubernetes.io/zone".into(), zone.into())].into(),
            addresses: vec![NODE_ADDRESS.into()],
            ..Default::default()
        });
        self.operator.say(node).await.expect("taken");
    }

    async fn node(&self) -> Option<v1::Node> {
        let request = v1::GetNodeRequest {
            name: "worker-1".into(),
            ..Default::default()
        };
        let node = self.berthd.admin().await.get_node(request).await;
        node.ok().map(tonic::Response::into_inner)
    }

    async fn add(&self, container: &str) -> Result<String, tonic::Status> {
        let added = self
            .berthd
            .allocator()
            .await
            .allocate(add(container))
            .await?;
        Ok(added.into_inner().addresses.remove(0).address)
    }

    async fn del(&self, container: &str) {
        self.berthd
            .allocator()
            .await
            .release(del(container))
            .await
            .expect("released");
    }

    async fn status(&self) -> v1::StatusResponse {
        let request = v1::StatusRequest {
            node: "worker-1".into(),
            ..Default::default()
        };
        let status = self.berthd.allocator().await.status(request).await;
        status.expect("answered").into_inner()
    }

    async fn until_in_zone(&self, zone: &str) {
        eventually(zone, async || {
            self.node().await.filter(|node| node.zone == zone)
        })
        .await;
    }
}

/// Promise: a reported node's first ADDs register it, and STATUS and GC succeed before that. A node that is not reported, or has no
/// vSwitch, is told so and stays unregistered (controls).
#[tokio::test]
async fn the_first_add_registers_a_reported_node() {
    let mut site = Site::new().await;
    let refused = site.add("c1").await.expect_err("not reported");
    assert!(refused.message().contains("reports no Node"), "{refused}");
    assert!(!site.status().await.ready);

    site.report_node("far").await;
    let refused = site.add("c1").await.expect_err("no vSwitch");
    assert!(
        refused.message().contains("zone far has no vSwitch"),
        "{refused}"
    );
    assert_eq!(site.status().await.reason, refused.message());

    site.report_node("b").await;
    assert!(site.status().await.ready);
    let collect = v1::CollectRequest {
        cluster: "main".into(),
        network: "pods".into(),
        node: "worker-1".into(),
        ..Default::default()
    };
    site.berthd
        .allocator()
        .await
        .collect(collect)
        .await
        .expect("nothing to collect");
    assert_eq!(site.node().await, None);

    for added in join_all(["c1", "c2", "c3"].map(|name| site.add(name))).await {
        assert!(added.expect("served").starts_with("10.0.2."));
    }
    assert!(site.node().await.expect("registered").joined);
}

/// Promise: a DEL that overtakes a node's first ADD still stops that ADD, and no other.
#[tokio::test]
async fn a_del_before_the_first_add_is_remembered() {
    let mut site = Site::new().await;
    site.report_node("a").await;
    site.del("c1").await;
    let late = site.add("c1").await.expect_err("outdated");
    assert_eq!(refusal(&late).code(), RefusalCode::Tombstone);
    site.add("c2").await.expect("served");
}

/// Promise: `AllocateAll` registers a node too. An agent that comes later gets that node with its pods, and warm addresses.
#[tokio::test]
async fn an_agent_can_come_later() {
    let mut site = Site::new().await;
    site.report_node("a").await;
    let all = v1::AllocateAllRequest {
        interfaces: vec![add("c1")],
    };
    site.berthd
        .allocator()
        .await
        .allocate_all(all)
        .await
        .expect("served");
    let before = site.node().await.expect("registered");
    assert_eq!(before.warm_target, 0);

    let open = v1::OpenSessionRequest {
        node: "worker-1".into(),
        boot_id: "boot-1".into(),
        ..Default::default()
    };
    let mut sessions = v1::sessions_client::SessionsClient::new(site.berthd.channel().await);
    sessions.open(open).await.expect("a session");
    let after = site.node().await.expect("registered");
    assert_eq!(
        (after.id, after.allocations, after.warm_target),
        (before.id, 1, 8)
    );
}

/// Promise: a relabelled node serves from its old zone while it has pods, and then moves. When its zone loses its vSwitch, it uses the
/// default zone.
#[tokio::test]
async fn a_node_follows_its_labels() {
    let mut site = Site::new().await;
    site.report_node("a").await;
    site.add("c1").await.expect("served");
    site.report_node("b").await;
    assert!(site.add("c2").await.expect("served").starts_with("10.0.1."));
    site.del("c1").await;
    site.del("c2").await;
    site.until_in_zone("b").await;

    site.create_zone("default", "10.0.3.0/24").await;
    let delete = v1::DeleteVSwitchRequest {
        name: "b".into(),
        ..Default::default()
    };
    site.berthd
        .admin()
        .await
        .delete_v_switch(delete)
        .await
        .expect("unused");
    site.until_in_zone("default").await;
    assert!(site.add("c3").await.expect("served").starts_with("10.0.3."));
}

/// Promise: a node holds the addresses of its Node since its registration, and not before (control).
#[tokio::test]
async fn a_reported_address_is_the_nodes() {
    let mut site = Site::new().await;
    site.report_node("a").await;
    site.add("c1").await.expect("an address");
    let mut usage = v1::usage_client::UsageClient::new(site.berthd.channel().await);
    let mut holdings = async |until_wall_ms| {
        let request = v1::ListHoldingsRequest {
            address: NODE_ADDRESS.into(),
            until_wall_ms,
            with_nodes: true,
            ..Default::default()
        };
        let page = usage.list_holdings(request).await.expect("answered");
        page.into_inner().holdings
    };
    let held = holdings(0).await.pop().expect("a holding");
    assert_eq!([held.kind, held.node], ["node", "worker-1"]);
    assert!(!held.began_earlier);
    assert_eq!(holdings(held.from_wall_ms - 1).await, []);
}
