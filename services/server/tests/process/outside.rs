//! Settings for hosts outside the cluster, BGP peers, and what the leader makes of the nodes' reports.

use crate::harness::*;
use crate::network::{agent, client, synced, watch};
use berth_client::Client;
use berth_proto::v1;
use std::time::{Duration, Instant};

const PASSWORD: &str = "open-sesame";

fn texts(all: &[&str]) -> Vec<String> {
    all.iter().map(|text| (*text).to_owned()).collect()
}

fn announce(how: &str) -> v1::Outside {
    v1::Outside {
        announce: how.into(),
        ..Default::default()
    }
}

fn tor() -> v1::BgpPeer {
    v1::BgpPeer {
        name: "tor".into(),
        my_asn: 65001,
        peer_asn: 65000,
        peer_address: "192.0.2.1".into(),
        ..Default::default()
    }
}

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}

async fn set(
    client: &Client,
    mask: &[&str],
    outside: Option<v1::Outside>,
) -> Result<Option<v1::Outside>, String> {
    let request = v1::SetVSwitchRequest {
        name: "pods".into(),
        update_mask: (!mask.is_empty()).then(|| berth_proto::FieldMask { paths: texts(mask) }),
        outside,
        ..Default::default()
    };
    client
        .set_vswitch(request)
        .await
        .map(|row| row.outside)
        .map_err(|error| error.to_string())
}

async fn set_peer(client: &Client, peer: v1::BgpPeer) -> Result<v1::BgpPeer, berth_client::Error> {
    let keep_password = peer.has_password;
    client
        .set_bgp_peer(v1::SetBgpPeerRequest {
            change: None,
            peer: Some(peer),
            keep_password,
        })
        .await
}

async fn peers(client: &Client) -> v1::ListBgpPeersResponse {
    let request = v1::ListBgpPeersRequest {
        with_sessions: true,
        stale: false,
    };
    client.list_bgp_peers(request).await.expect("a list")
}

/// Once it has this text.
async fn history(client: &Client, with: &str) -> String {
    eventually(with, async || {
        let all = format!("{:?}", client.list_history(Default::default()).await);
        if all.contains(with) {
            Ok(all)
        } else {
            Err(all)
        }
    })
    .await
}

/// Promise: settings are read as people type them, and a call changes only those that it names.
#[tokio::test]
async fn settings_change_only_where_named() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    let mut wanted = v1::Outside {
        masquerade: Some(true),
        masquerade_exempt: texts(&["10.9.0.0/16", "192.0.2.7/32"]),
        announce: "link".into(),
        interface: "eth1".into(),
        routers: texts(&["192.0.2.1"]),
    };
    let typed = v1::Outside {
        masquerade_exempt: texts(&[" 192.0.2.7, 10.9.0.0/255.255.0.0"]),
        announce: " Layer2".into(),
        ..wanted.clone()
    };
    let request = v1::CreateVSwitchRequest {
        outside: Some(typed),
        ..vswitch("pods", "10.0.3.0/24")
    };
    client.create_vswitch(request).await.expect("a vSwitch");
    client
        .register_node(node("worker-1"))
        .await
        .expect("a node");
    for mask in [&[][..], &["cooling_ms"]] {
        assert_eq!(set(&client, mask, None).await, Ok(Some(wanted.clone())));
    }
    for _first_and_repeat in 0..2 {
        assert!(
            client
                .allocate(add("one"))
                .await
                .expect("an address")
                .has_outside
        );
    }
    (wanted.announce, wanted.interface) = ("bgp".into(), String::new());
    assert_eq!(
        set(&client, &["outside.announce"], Some(announce("BGP"))).await,
        Ok(Some(wanted))
    );
    history(&client, "announcement bgp, no interface").await;

    let host_bits = v1::Outside {
        masquerade_exempt: texts(&["10.9.0.1/16"]),
        ..Default::default()
    };
    for (wrong, remedy) in [(host_bits, "write 10.9.0.0/16"), (announce("ospf"), "bgp")] {
        has(
            &set(&client, &[], Some(wrong)).await.expect_err("refused"),
            remedy,
        );
    }
    assert_eq!(set(&client, &["outside"], None).await, Ok(None));
    assert!(
        !client
            .allocate(add("two"))
            .await
            .expect("an address")
            .has_outside
    );
}

/// Promise: a stated gateway is an announced vSwitch's router, also outside its range. The default gateway never is (the control).
#[tokio::test]
async fn only_a_stated_gateway_is_a_router() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    let routers = |row: v1::VSwitch| row.outside.expect("announced").routers.concat();
    for (name, cidr, gateway) in [
        ("pods", "10.0.3.128/28", ""),
        ("whole", "10.0.4.0/24", "10.0.4.1"),
        ("range", "10.0.5.128/28", "10.0.5.1"),
    ] {
        let request = v1::CreateVSwitchRequest {
            outside: Some(announce("link")),
            ipv4_gateway: gateway.into(),
            ..vswitch(name, cidr)
        };
        let made = client.create_vswitch(request).await.expect("a vSwitch");
        assert_eq!(routers(made), gateway);
    }
    let request = v1::SetVSwitchRequest {
        name: "pods".into(),
        ipv4_gateway: "10.0.3.1".into(),
        update_mask: Some(berth_proto::FieldMask {
            paths: texts(&["ipv4_gateway"]),
        }),
        ..Default::default()
    };
    let changed = client.set_vswitch(request).await.expect("changed");
    assert_eq!(changed.ipv4_gateway, "10.0.3.129");
    assert_eq!(routers(changed), "10.0.3.1");
    let request = v1::SetVSwitchRequest {
        name: "pods".into(),
        ipv4_cidr: "10.0.3.0/24".into(),
        ipv4_gateway: "10.0.3.1".into(),
        update_mask: Some(berth_proto::FieldMask {
            paths: texts(&["ipv4_cidr", "ipv4_gateway"]),
        }),
        ..Default::default()
    };
    let grown = client.set_vswitch(request).await.expect("grown");
    assert_eq!(grown.ipv4_gateway, "10.0.3.1");
    assert_eq!(routers(grown), "10.0.3.1");
    assert_eq!(set(&client, &["outside.announce"], None).await, Ok(None));
}

/// Promise: an ADD's answer has the same hand-over number as the stream. A dynamic address has none (the control).
#[tokio::test]
async fn an_answer_has_its_handover_number() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    set(&client, &[], Some(announce("bgp"))).await.expect("set");
    claim_for_one(&client).await;
    let number = client
        .allocate(add("one"))
        .await
        .expect("an address")
        .handover;
    assert!(number > 0);
    let streamed = synced(&mut watch(&client, None).await).await;
    assert_eq!(streamed.locations[0].handover, number);
    assert_eq!(
        client
            .allocate(add("two"))
            .await
            .expect("an address")
            .handover,
        0
    );
}

/// Promise: no answer, refusal, event or log line has a peer's password, but the nodes' stream does (the control).
#[tokio::test]
async fn only_nodes_read_a_password() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let peer = v1::BgpPeer {
        password: PASSWORD.into(),
        communities: texts(&["65000:100, NO_EXPORT"]),
        ..tor()
    };
    let made = set_peer(&client, peer).await.expect("a peer");
    assert_eq!(made.communities, ["65000:100", "65535:65281"]);
    let changed = set_peer(
        &client,
        v1::BgpPeer {
            hold_time_s: 9,
            ..made.clone()
        },
    )
    .await
    .expect("changed");
    let too_long = set_peer(
        &client,
        v1::BgpPeer {
            password: PASSWORD.repeat(9),
            ..tor()
        },
    )
    .await
    .expect_err("refused");
    has(
        &format!("{:?}", synced(&mut watch(&client, None).await).await),
        PASSWORD,
    );

    let listed = peers(&client).await;
    assert!(listed.peers[0].has_password);
    let warnings = client
        .list_warnings(Default::default())
        .await
        .expect("a list");
    let request = v1::DeleteBgpPeerRequest {
        change: None,
        name: "tor".into(),
    };
    client.delete_bgp_peer(request).await.expect("deleted");
    assert_eq!(peers(&client).await.peers, []);
    let history = history(&client, "delete-bgp-peer").await;
    has(&history, "password set at revision");
    let metrics = berthd.scrape();
    let log = tokio::task::spawn_blocking(|| berthd.stop().1)
        .await
        .expect("stopped");
    let all = format!(
        "{made:?} {changed:?} {too_long:?} {listed:?} {warnings:?} {history} {metrics} {log}"
    );
    assert!(!all.contains(PASSWORD), "{all}");
}

async fn claim_for_one(client: &Client) {
    let claim = v1::CreateClaimRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: "one".into(),
        vswitch: "pods".into(),
        addresses: texts(&["10.0.3.9"]),
        policy: "never".into(),
        ..Default::default()
    };
    client.create_claim(claim).await.expect("a claim");
}

/// worker-1, with the static pod web/one at 10.0.3.9.
struct Worker {
    client: Client,
    renewal: Option<v1::RenewSessionRequest>,
    report: Option<v1::OutsideReport>,
}

impl Worker {
    async fn start(berthd: &Berthd) -> Self {
        let client = client(&[berthd]);
        world(&mut berthd.admin().await, "10.0.3.0/24").await;
        claim_for_one(&client).await;
        let request = v1::AllocateRequest {
            boot_id: "boot-of-worker-1".into(),
            ..add("one")
        };
        client.allocate(request).await.expect("an address");
        Self {
            client,
            renewal: None,
            report: None,
        }
    }

    async fn start_agent(&mut self) {
        let endpoint = Some(v1::NodeEndpoint {
            addresses: texts(&["192.0.2.11"]),
            vxlan_port: 4789,
            networks: Vec::new(),
            macs: Vec::new(),
            tunnel_epoch: None,
        });
        self.renewal = Some(v1::RenewSessionRequest {
            endpoint,
            ..agent(&self.client, "worker-1").await
        });
    }

    fn report(&mut self) -> &mut v1::OutsideReport {
        self.report.get_or_insert_default()
    }

    /// Renews until the leader has exactly these findings, and explains the pod with these words.
    async fn shows(&mut self, reasons: &[&str], words: &str) {
        eventually(&format!("{reasons:?} and {words:?}"), async || {
            if let Some(renewal) = self.renewal.clone() {
                let renewal = v1::RenewSessionRequest {
                    outside: self.report.clone(),
                    ..renewal
                };
                // On a stalled machine the session may have ended.
                if self.client.renew_session(renewal).await.is_err() {
                    self.start_agent().await;
                }
            }
            let pod = v1::ExplainPodRequest {
                cluster: "main".into(),
                namespace: "web".into(),
                pod: "one".into(),
                stale: false,
            };
            let explained = self
                .client
                .explain_pod(pod)
                .await
                .expect("explained")
                .outside;
            assert!(
                explained.iter().all(|text| text.contains("10.0.3.9")),
                "{explained:?}"
            );
            let request = v1::ListTroublesRequest {
                cluster: "main".into(),
            };
            let mut found = self
                .client
                .list_troubles(request)
                .await
                .expect("a list")
                .troubles;
            found.retain(|trouble| trouble.reason != "NotCompared");
            if found.iter().map(|trouble| &trouble.reason).eq(reasons)
                && explained.join(" ").contains(words)
            {
                return Ok(());
            }
            Err((found, explained))
        })
        .await;
    }
}

/// Promise: explanations follow the node's report, and a setting without effect is a finding. Without settings there is none (the control).
#[tokio::test]
async fn settings_are_compared_with_reports() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &["--session-ttl-s", "10"]);
    let mut worker = Worker::start(&berthd).await;
    worker.shows(&[], "only the IPAM plugin").await;
    set(&worker.client, &[], Some(announce("arp")))
        .await
        .expect("set");
    worker.shows(&["OutsideIgnored"], "have no effect").await;
    worker.start_agent().await;
    worker.report = Some(Default::default());
    worker.shows(&["OutsideIgnored"], "have no effect").await;
    worker.report().forwarded = texts(&["10.0.3.0/24"]);
    worker
        .shows(&["AddressNotAnnounced"], "has not reported that it does")
        .await;
    worker.report().on_link = texts(&["10.0.3.9"]);
    worker
        .shows(
            &[],
            "own address, 10.0.3.9. Node worker-1 announces 10.0.3.9 on the link",
        )
        .await;

    worker.report().on_link.clear();
    let began = Instant::now();
    worker
        .shows(&["AddressNotAnnounced"], "should announce")
        .await;
    assert!(began.elapsed() > Duration::from_secs(1), "no grace period");

    set(&worker.client, &["outside"], None).await.expect("set");
    worker.report().masqueraded = texts(&["10.0.3.0/24"]);
    worker
        .shows(&[], "the address of node worker-1 (192.0.2.11")
        .await;
}

/// Promise: a probe's result is explained, and a failure is a finding. A missing result and a
/// former pod's failure are none.
#[tokio::test]
async fn probes_are_told() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let mut worker = Worker::start(&berthd).await;
    set(&worker.client, &[], Some(announce("link")))
        .await
        .expect("set");
    worker.start_agent().await;
    worker.report().forwarded = texts(&["10.0.3.0/24"]);
    worker.report().on_link = texts(&["10.0.3.9"]);
    for (address, result, cause, reasons, words) in [
        (
            "10.0.3.9",
            "not reached",
            "a\ntypo",
            &["AddressNotReached"][..],
            "not reached: a typo",
        ),
        (
            "10.0.3.8",
            "not reached",
            "a typo",
            &[],
            "has reported no probe",
        ),
        ("10.0.3.9", "reached", "", &[], "is reached: 192.0.2.1"),
        (
            "10.0.3.9",
            "reached",
            "a peer",
            &["AddressPartlyReached"],
            "But a peer",
        ),
        (
            "10.0.3.9",
            "of a newer agent",
            "why",
            &[],
            "not verified: why",
        ),
    ] {
        worker.report().probes = vec![v1::AddressProbe {
            address: address.into(),
            result: result.into(),
            router: "192.0.2.1".into(),
            cause: cause.into(),
        }];
        worker.shows(reasons, words).await;
    }
}

/// Promise: a range that does not fit its announcement is named. One that fits is not (the control).
#[tokio::test]
async fn ranges_that_leave_hosts_out_are_named() {
    const NEAR: &str = "10.0.0.0/16";
    const FAR: &str = "192.0.2.0/24";
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    client
        .register_node(node("worker-2"))
        .await
        .expect("a node");
    let agents = [
        agent(&client, "worker-1").await,
        agent(&client, "worker-2").await,
    ];
    for (how, networks, wanted) in [
        ("link", [FAR, FAR], Some("LinkRangeOffLink")),
        ("bgp", [FAR, FAR], None),
        ("bgp", [NEAR, FAR], Some("BgpRangeOnLink")),
        ("link", [NEAR, FAR], Some("LinkRangeOnSomeNodes")),
        ("link", [NEAR, NEAR], None),
    ] {
        set(&client, &[], Some(announce(how))).await.expect("set");
        eventually(&format!("{wanted:?}"), async || {
            for (at, mut renewal) in agents.iter().cloned().enumerate() {
                let endpoint = renewal.endpoint.insert(Default::default());
                endpoint.addresses = vec![format!("192.0.2.1{at}")];
                endpoint.vxlan_port = 4789;
                endpoint.networks = texts(&[networks[at]]);
                client.renew_session(renewal).await.expect("renewed");
            }
            let all = client
                .list_warnings(Default::default())
                .await
                .expect("a list")
                .warnings;
            let reasons = all.iter().map(|one| one.reason.as_str());
            if reasons.filter(|one| one.contains("Range")).eq(wanted) {
                Ok(())
            } else {
                Err(all)
            }
        })
        .await;
    }
}

/// Promise: each fault of a BGP set-up is a finding until it is corrected, and a route counts as announced only while its session is up.
#[tokio::test]
async fn faults_of_bgp_are_named() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let mut worker = Worker::start(&berthd).await;
    let client = worker.client.clone();
    set(&client, &[], Some(announce("bgp"))).await.expect("set");
    worker.start_agent().await;
    worker.report().forwarded = texts(&["10.0.3.0/24"]);
    worker.report().bgp_prefixes = texts(&["10.0.3.0/24", "10.0.3.9/32"]);
    worker
        .shows(&["BgpNotConfigured", "BgpPeerMissing"], "no BGP peer")
        .await;
    worker.report().route_table = 200;
    worker.shows(&[], "into route table 200").await;
    worker.report().route_table = 0;

    let on = |node| {
        Some(v1::NodeNames {
            names: texts(&[node]),
        })
    };
    set_peer(
        &client,
        v1::BgpPeer {
            nodes: on("Worker-1"),
            ..tor()
        },
    )
    .await
    .expect("a peer");
    let session = |state: &str, graceful_restart, error: &str| {
        vec![v1::BgpSession {
            peer: "tor".into(),
            state: state.into(),
            graceful_restart,
            error: error.into(),
            ..Default::default()
        }]
    };
    worker.report().bgp_sessions = session("Idle", false, "wrong\npeerASN");
    worker
        .shows(&["BgpSessionDown"], "wrong peerASN. No node reports")
        .await;
    worker.report().bgp_sessions = session("Established", true, "no IPv6");
    worker.shows(&["BgpRoutesMissing"], "no IPv6").await;
    worker.report().bgp_sessions = session("Established", false, "");
    worker
        .shows(&["BgpNoGracefulRestart"], "by BGP to tor (192.0.2.1).")
        .await;
    worker.report().bgp_sessions = session("Established", true, "");
    worker.shows(&[], "announces 10.0.3.9/32 (MED ").await;

    let limited = |vswitch| v1::BgpPeer {
        nodes: on("worker-1"),
        vswitches: texts(&[vswitch]),
        ..tor()
    };
    set_peer(&client, limited("typo")).await.expect("a peer");
    let reasons = ["BgpNotConfigured", "BgpWrongVSwitch", "BgpPeerMissing"];
    worker.shows(&reasons, "no BGP peer for its vSwitch").await;
    set_peer(&client, limited("pods")).await.expect("a peer");
    worker.shows(&[], "by BGP to tor").await;

    let other = v1::BgpPeer {
        name: "rack-2".into(),
        my_asn: 65002,
        peer_address: "192.0.2.2".into(),
        nodes: on("worker-2"),
        ..tor()
    };
    set_peer(&client, other).await.expect("a peer");
    worker.shows(&["BgpPeerUnused"], "announces").await;
    client
        .register_node(node("worker-2"))
        .await
        .expect("a node");
    worker
        .shows(&["BgpSeveralAses", "BgpPeerUnused"], "announces")
        .await;
    let sessions = peers(&client).await.sessions.into_iter();
    let sessions =
        Vec::from_iter(sessions.map(|one| format!("{} {} {}", one.node, one.peer, one.state)));
    assert_eq!(
        sessions,
        ["worker-1 tor Established", "worker-2 rack-2 Unknown"]
    );
    for (name, node, local_pref) in [("tor", "worker-1", None), ("rack-2", "worker-2", Some(200))] {
        let internal = v1::BgpPeer {
            name: name.into(),
            peer_asn: tor().my_asn,
            nodes: on(node),
            local_pref,
            ..tor()
        };
        set_peer(&client, internal).await.expect("a peer");
    }
    let reasons = ["BgpLocalPrefsDiffer", "BgpPeerUnused"];
    worker.shows(&reasons, "announces").await;
}
