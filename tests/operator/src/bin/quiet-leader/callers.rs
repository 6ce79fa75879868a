//! The leader's other callers: Prometheus, `berthctl check`, runtimes and agents.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1::*;
use berth_testkit::http;
use berth_testkit::polling::eventually;
use futures::future::join_all;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, interval, interval_at, sleep_until};

use crate::objects::{CIDR, Objects, STARTING, boot_id, node_address, node_name};

pub const RENEW_EVERY: Duration = Duration::from_secs(15);
const SCRAPE_EVERY: Duration = Duration::from_secs(15);
const COPY_EVERY: Duration = Duration::from_secs(2);
const ADD_EVERY: Duration = Duration::from_millis(10);

pub async fn scrape(address: &str, times_ms: &mut Vec<f64>) {
    let mut ticks = interval_at(Instant::now() + Duration::from_secs(1), SCRAPE_EVERY);
    loop {
        let begun = ticks.tick().await;
        let address = address.to_owned();
        let page = spawn_blocking(move || http::get(&address, "/metrics")).await;
        times_ms.push(elapsed_ms(begun));
        if !page.expect("a page").contains("berth_scrape_is_stale 0") {
            eprintln!("a scrape was stale");
        }
    }
}

pub async fn check(berth: &Client, times_ms: &mut Vec<f64>) {
    loop {
        let begun = Instant::now();
        berth
            .list_warnings(Default::default())
            .await
            .expect("findings");
        times_ms.push(elapsed_ms(begun));
    }
}

/// Polls the ledger's copy as the operator does when the servers are pods.
pub async fn copy(berth: &Client) {
    let mut request = CopyLedgerRequest::default();
    let mut ticks = interval(COPY_EVERY);
    loop {
        ticks.tick().await;
        let mut parts = berth.copy_ledger(request.clone()).await.expect("a copy");
        let first = parts.message().await.expect("a stream").expect("a message");
        request.checked_revision = first.revision;
        request.stored = first.copy.or(request.stored);
    }
}

/// Starts and ends sandboxes in an open loop, and returns the ADDs' latencies in ms.
pub async fn add(berth: &Client, objects: &Objects, length: Duration) -> Vec<f64> {
    static SANDBOXES: AtomicU64 = AtomicU64::new(1);
    let first = Instant::now() + Duration::from_millis(100);
    let async_fn = async |turn: u32| {
        sleep_until(first + ADD_EVERY * turn).await;
        let sandbox = SANDBOXES.fetch_add(1, Ordering::Relaxed);
        let add = objects.add(objects.running() + turn as usize % STARTING, sandbox);
        let del = ReleaseRequest {
            attachment: add.attachment.clone(),
            node: add.node.clone(),
            boot_id: add.boot_id.clone(),
            invoked_at_ms: add.invoked_at_ms + 1,
            ..Default::default()
        };
        let begun = Instant::now();
        berth.allocate(add).await.expect("an address");
        let latency_ms = elapsed_ms(begun);
        berth.release(del).await.expect("a release");
        latency_ms
    };
    join_all((0..length.div_duration_f64(ADD_EVERY) as u32).map(async_fn)).await
}

/// Opens a session for each node within one period, and renews it with a scan of the node's pods.
pub async fn renew(berth: &Client, objects: &Objects) {
    let first = Instant::now();
    let agent = async |node: usize| {
        let offset = RENEW_EVERY * node as u32 / objects.nodes as u32;
        let mut ticks = interval_at(first + offset, RENEW_EVERY);
        ticks.tick().await;
        let open = OpenSessionRequest {
            node: node_name(node),
            boot_id: boot_id(node),
            ..Default::default()
        };
        let session =
            eventually("a session", async || berth.open_session(open.clone()).await).await;
        let renewal = renewal(objects, node, session.epoch);
        loop {
            berth
                .renew_session(renewal.clone())
                .await
                .expect("a renewal");
            ticks.tick().await;
        }
    };
    join_all((0..objects.nodes).map(agent)).await;
}

fn renewal(objects: &Objects, node: usize, epoch: u64) -> RenewSessionRequest {
    let binds = || objects.binds[node..].iter().step_by(objects.nodes);
    let seen = binds().map(|(address, generation)| SeenAddress {
        address: address.clone(),
        sandbox: *generation,
        kind: SeenAddressKind::Assigned.into(),
        user: String::new(),
    });
    RenewSessionRequest {
        node: node_name(node),
        boot_id: boot_id(node),
        epoch,
        says_open: true,
        living: binds().map(|(_, generation)| *generation).collect(),
        endpoint: Some(NodeEndpoint {
            addresses: vec![node_address(node)],
            vxlan_port: 4789,
            ..Default::default()
        }),
        scan: Some(AddressScan {
            addresses: seen.collect(),
            ..Default::default()
        }),
        outside: Some(Default::default()),
        unshaped: Some(Default::default()),
        fences: Some(FenceReport {
            tunnelled: vec![TunnelledNetwork {
                network: "pods".into(),
                subnet: CIDR.into(),
            }],
            can_drop: true,
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn elapsed_ms(begun: Instant) -> f64 {
    begun.elapsed().as_secs_f64() * 1e3
}
