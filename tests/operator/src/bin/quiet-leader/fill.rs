//! Fills a ledger by ADDs. The operator comes later, because its pods must show the addresses that they got.

use std::fs;
use std::path::Path;
use std::process::Command;

use berth_client::{Client, FactsSource};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{CreateVSwitchRequest, NodeFact, SetClaimTemplateRequest};
use berth_testkit::polling::eventually;
use berth_testkit::process::Setup;
use futures::{StreamExt, stream};

use crate::objects::{CIDR, Objects, REPLICAS, TEMPLATED, boot_id, node_name};

/// The server's data directory, within the kept folder.
pub const DATA: &str = "data";
const IN_FLIGHT: usize = 128;

pub async fn load_or_create(folder: &Path, nodes: usize) -> Objects {
    let file = folder.join("binds.json");
    if let Ok(text) = fs::read_to_string(&file) {
        let binds = serde_json::from_str(&text).expect("a whole file");
        return Objects { nodes, binds };
    }
    let mut objects = Objects {
        nodes,
        binds: Vec::new(),
    };
    eprintln!("creating {objects}");
    let (mut cluster, berth) = crate::start(Setup::default());
    configure(&berth).await;
    objects.binds = bind_all(&berth, &objects).await;
    let server = &mut cluster.members()[0];
    server.stop().expect("berthd stops");
    fs::create_dir_all(folder).expect("the folder is made");
    // The folder may be on another file system.
    let moved = Command::new("mv")
        .arg("-T")
        .arg(server.data())
        .arg(folder.join(DATA))
        .status();
    assert!(moved.is_ok_and(|status| status.success()), "the data move");
    let text = serde_json::to_string(&objects.binds).expect("plain data");
    fs::write(file, text).expect("the file is written");
    objects
}

async fn configure(berth: &Client) {
    let vswitch = CreateVSwitchRequest {
        name: "pods".into(),
        zone: "default".into(),
        ipv4_cidr: CIDR.into(),
        fencing: "overlay".into(),
        ..Default::default()
    };
    berth.create_vswitch(vswitch).await.expect("a vSwitch");
    let template = SetClaimTemplateRequest {
        cluster: "default".into(),
        namespace: TEMPLATED.namespace(),
        name: "egress".into(),
        workload: TEMPLATED.owner(),
        vswitch: "pods".into(),
        slots: REPLICAS as u32,
        ..Default::default()
    };
    berth
        .set_claim_template(template)
        .await
        .expect("a template");
}

async fn bind_all(berth: &Client, objects: &Objects) -> Vec<(String, u64)> {
    let nodes = (0..objects.nodes).map(|node| {
        Report::Node(NodeFact {
            name: node_name(node),
            uid: node_name(node),
            boot_id: boot_id(node),
            ready: true,
            ..Default::default()
        })
    });
    let pods = (0..objects.running()).map(|number| Report::Pod(objects.pod(number)));
    let facts = FactsSource::new("default", "bench").start(berth.clone(), nodes.chain(pods));
    facts.settled(crate::LISTED_WITHIN).await.expect("facts");
    let bind = async |number| {
        let add = async || berth.allocate(objects.add(number, 0)).await;
        let mut given = eventually("an address", add).await;
        (given.addresses.remove(0).address, given.generation)
    };
    stream::iter(0..objects.running())
        .map(bind)
        .buffered(IN_FLIGHT)
        .collect()
        .await
}
