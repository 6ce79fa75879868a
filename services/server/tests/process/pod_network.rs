//! Subnets that overlap what the cluster uses, and the findings about the pod network.

use crate::facts::Source;
use crate::harness::*;
use crate::network::client;
use berth_client::Client;
use berth_proto::v1::facts_report::Report;
use berth_proto::{FieldMask, v1};

fn overlay() -> v1::ClusterNetworkFact {
    v1::ClusterNetworkFact {
        service_cidrs: vec!["10.96.0.0/16".into(), "fd00:96::/112".into()],
        api_servers: vec!["203.0.113.1".into()],
        link_networks: ["198.51.100.0/24", "2001:db8::/64", "10.85.0.0/16"]
            .map(String::from)
            .into(),
        ..Default::default()
    }
}

fn secondary() -> v1::ClusterNetworkFact {
    v1::ClusterNetworkFact {
        is_secondary: true,
        ..overlay()
    }
}

/// Reports a cluster in which worker-1 has a second card, and a virtual node shows a pod's address.
async fn report(berthd: &Berthd, epoch: u64, network: v1::ClusterNetworkFact) -> Source {
    let mut source = Source::begin(berthd, epoch).await.expect("begun");
    for report in [
        Report::Workload(v1::WorkloadFact {
            name: "ClusterNetwork/".into(),
            network: Some(network),
            ..Default::default()
        }),
        Report::Node(v1::NodeFact {
            name: "worker-1".into(),
            ready: true,
            addresses: ["198.51.100.10", "2001:db8::10", "192.0.2.7"]
                .map(String::from)
                .into(),
            ..Default::default()
        }),
        Report::Node(v1::NodeFact {
            name: "virtual".into(),
            labels: [("type".into(), "virtual-kubelet".into())].into(),
            addresses: vec!["10.85.0.9".into()],
            ..Default::default()
        }),
        Report::Synced(v1::FactsSynced {}),
    ] {
        source.say(report).await.expect("taken");
    }
    source
}

fn plain(name: &str, cidr: &str) -> v1::CreateVSwitchRequest {
    let mut request = vswitch(name, cidr);
    request.ipv4_gateway.clear();
    if cidr.contains(':') {
        request.ipv6_cidr = std::mem::replace(&mut request.ipv4_cidr, "10.1.0.0/16".into());
    }
    request
}

fn moved(cidr: &str) -> v1::SetVSwitchRequest {
    v1::SetVSwitchRequest {
        name: "pods".into(),
        ipv4_cidr: cidr.into(),
        update_mask: Some(FieldMask {
            paths: vec!["ipv4_cidr".into()],
        }),
        ..Default::default()
    }
}

async fn messages(client: &Client, reason: &str) -> String {
    let listed = client.list_warnings(Default::default()).await;
    let all = listed.expect("a list").warnings.into_iter();
    all.filter(|trouble| trouble.reason == reason)
        .map(|trouble| trouble.message)
        .collect()
}

/// Promise: no creation, import or growth stores a subnet that overlaps what the cluster uses. An earlier plugin's range is free (the control).
#[tokio::test]
async fn an_overlap_is_refused() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    let mut network = overlay();
    network.beside.get_or_insert_default().cidrs = vec!["10.244.0.0/16".into()];
    let _source = report(&berthd, 1, network).await;
    for (cidr, words) in [
        ("10.244.128.0/17", "network.beside"),
        ("198.51.0.0/16", "overlaps the nodes' network"),
        ("198.51.100.128/25", "lies in the nodes' network"),
        ("2001:db8::1:0/112", "lies in the nodes' network"),
        ("192.0.2.0/24", "node worker-1"),
        ("10.96.7.0/24", "Service CIDR"),
        ("fd00:96::/64", "Service CIDR"),
        ("203.0.113.0/24", "API server"),
    ] {
        let error = client
            .create_vswitch(plain("pods", cidr))
            .await
            .expect_err(cidr);
        assert!(error.to_string().contains(words), "{error}");
        let rows = v1::ImportRowsRequest {
            subnets: vec![v1::ImportSubnetRequest {
                settings: Some(plain("pods", cidr)),
                ..Default::default()
            }],
            ..Default::default()
        };
        let answer = client.import_rows(rows).await.expect("an answer");
        assert!(answer.results[0].cause.contains(words), "{answer:?}");
    }
    client
        .create_vswitch(plain("pods", "10.85.0.0/16"))
        .await
        .expect("free");
    let error = client
        .set_vswitch(moved("10.0.0.0/8"))
        .await
        .expect_err("too wide");
    assert!(error.to_string().contains("Service CIDR"), "{error}");
}

/// Promise: ranges that are meant to be on the LAN stay allowed.
#[tokio::test]
async fn ranges_of_the_lan_stay_allowed() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    let is_allowed = async |request| {
        let created = client.create_vswitch(request).await;
        let request = v1::DeleteVSwitchRequest {
            change: None,
            name: "lan".into(),
        };
        created.is_ok() && client.delete_vswitch(request).await.is_ok()
    };
    let whole = plain("lan", "198.51.100.0/24");
    let part = plain("lan", "198.51.100.128/25");
    let _source = report(&berthd, 1, secondary()).await;
    assert!(is_allowed(whole.clone()).await);
    let _source = report(
        &berthd,
        2,
        v1::ClusterNetworkFact {
            shares_link: true,
            ..overlay()
        },
    )
    .await;
    assert!(is_allowed(whole.clone()).await);

    let _source = report(&berthd, 3, overlay()).await;
    let mut announced = part.clone();
    announced.outside.get_or_insert_default().announce = "link".into();
    assert!(is_allowed(announced).await);
    let mut in_vpc = whole.clone();
    in_vpc.network_kind = "vpc".into();
    assert!(is_allowed(in_vpc).await);

    client
        .create_vswitch(plain("pods", "10.1.0.0/16"))
        .await
        .expect("free");
    assert!(is_allowed(part).await);
    assert!(is_allowed(vswitch("lan", "198.51.100.0/24")).await);
    assert!(!is_allowed(whole).await, "the control");
}

/// Promise: `check` fails for as long as no pod can start, and a stored mistake moves away with its gateway.
#[tokio::test]
async fn a_stored_mistake_is_found_and_corrected() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    let obstacle = async || messages(&client, "NoPodCanStart").await;
    let _source = report(&berthd, 1, overlay()).await;
    assert!(obstacle().await.contains("there is no subnet"));
    let _source = report(&berthd, 2, secondary()).await;
    assert_eq!(obstacle().await, "");
    client
        .create_vswitch(plain("pods", "198.51.0.0/16"))
        .await
        .expect("stored");
    let _source = report(&berthd, 3, overlay()).await;
    assert!(obstacle().await.contains("overlaps the nodes' network"));
    client
        .set_vswitch(moved("198.50.0.0/15"))
        .await
        .expect("no new overlap");
    let row = client
        .set_vswitch(moved("10.1.0.0/16"))
        .await
        .expect("moved");
    assert_eq!(row.ipv4_gateway, "10.1.0.1");
    assert!(obstacle().await.contains("no node is in a zone"));
    client
        .register_node(node("worker-1"))
        .await
        .expect("a node");
    assert_eq!(obstacle().await, "");
}

/// Promise: a pod on another plugin's network is named, but not on a virtual node, nor where Berth is only secondary.
#[tokio::test]
async fn pods_of_an_earlier_plugin_are_named() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.1.0.0/16").await;
    for (epoch, network, node, address, is_named) in [
        (1, overlay(), "worker-1", "10.85.0.2", true),
        (2, overlay(), "virtual", "10.85.0.2", false),
        (3, secondary(), "worker-1", "10.85.0.2", false),
    ] {
        let mut source = report(&berthd, epoch, network).await;
        let pod = v1::PodFact {
            namespace: "web".into(),
            name: "dns".into(),
            node: node.into(),
            owner: "Deployment/dns".into(),
            addresses: Some(v1::PodAddresses {
                status: vec![address.into()],
                ..Default::default()
            }),
            ..Default::default()
        };
        source.say(Report::Pod(pod)).await.expect("taken");
        let said = messages(&client, "PodOnOtherNetwork").await;
        assert_eq!(
            said.contains("`kubectl delete pod dns --namespace web`"),
            is_named,
            "{epoch}: {said}"
        );
    }
}
