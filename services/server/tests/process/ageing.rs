//! Three years of ever new pods, claims, namespaces and nodes, on three real servers whose clocks jump by a month at a time.

use crate::backups::backup_with;
use crate::harness::*;
use crate::load::client;
use crate::three::{Plan, leader, status};
use berth_client::Client;
use berth_proto::v1;
use berth_testkit::polling::eventually_within;
use berth_testkit::repetitions;
use futures::stream::{self, StreamExt};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::UNIX_EPOCH;

const MONTHS: u8 = 36;
/// As in virtual_time.c.
const MONTH_MS: u64 = 365 * 86_400_000 / 12;
/// The history's retention is a year.
const FILLED_MONTH: u8 = 18;
const CLAIMS_PER_MONTH: u64 = 3;
const CALLS_AT_ONCE: usize = 40;
/// The metrics' labels whose values come from fixed lists. Timing decides which of these values a
/// server has met, for example which errors it answered during a failover.
const BOUNDED_LABELS: [&str; 6] = ["method", "code", "le", "reason", "severity", "alert"];

/// What the first server has at the end of a month. That one never restarts.
#[derive(Debug)]
struct Size {
    rows: u64,
    /// The metrics' series, without [`BOUNDED_LABELS`].
    series: BTreeSet<String>,
    /// The newest backup has the ledger and all kept history.
    backup_bytes: u64,
    log_bytes: u64,
    history_bytes: u64,
}

struct Cluster {
    servers: Vec<Berthd>,
    client: Client,
    plan: Plan,
    folder: tempfile::TempDir,
}

impl Size {
    fn is_level_with(&self, earlier: &Self) -> bool {
        let is_level = |now: u64, before: u64| now <= before + before / 10;
        // The history's files go a whole volume at a time, and sled reuses its space in large segments.
        is_level(self.rows, earlier.rows)
            && is_level(self.series.len() as u64, earlier.series.len() as u64)
            && is_level(self.backup_bytes, earlier.backup_bytes)
            && self.history_bytes <= earlier.history_bytes + (32 << 20)
            && self.log_bytes <= earlier.log_bytes * 2
    }
}

impl Cluster {
    fn start() -> Self {
        let folder = directory();
        preloaded_library("virtual_time.c", folder.path());
        fs::write(folder.path().join("months"), [0]).expect("written");
        let plan = Plan::new(3);
        let mut cluster = Self {
            servers: Vec::new(),
            client: client(&[0, 1, 2].map(|place| plan.client(place))),
            plan,
            folder,
        };
        cluster.servers =
            Vec::from_iter((0..3).map(|place| cluster.spawn(place, &["--bootstrap"])));
        cluster.servers.iter_mut().for_each(Berthd::until_ready);
        cluster
    }

    fn spawn(&self, place: usize, flags: &[&str]) -> Berthd {
        let mut command = self.plan.command(place, 3);
        command.env("LD_PRELOAD", self.folder.path().join("virtual_time.so"));
        command.env("VIRTUAL_TIME_FILE", self.folder.path().join("months"));
        command.args(flags).arg("--tick-ms=50");
        command.args(["--snapshot-every-entries=100", "--snapshot-keep-entries=50"]);
        if place == 0 {
            command.args(["--backup-interval-s=5", "--backup-to"]);
            command.arg(self.folder.path().join("backups"));
        }
        Berthd::start(&mut command)
    }

    /// Ends the last month's pods, claims and node, and starts those of this one.
    async fn live(&self, month: u8) {
        let clock = fs::File::options()
            .write(true)
            .open(self.folder.path().join("months"));
        let set = clock.and_then(|file| file.write_all_at(&[month], 0));
        set.expect("written");
        if month > 1 {
            self.end(&name(month - 1)).await;
        }
        self.begin(&name(month)).await;
    }

    async fn begin(&self, month: &str) {
        let client = &self.client;
        client.register_node(node(month)).await.expect("a node");
        for number in 0..CLAIMS_PER_MONTH {
            let claim = v1::CreateClaimRequest {
                cluster: "main".into(),
                namespace: month.into(),
                pod: pod(month, number),
                vswitch: "pods".into(),
                change: change(),
                ..Default::default()
            };
            client.create_claim(claim).await.expect("a claim");
        }
        let start = async |number| {
            let mut request = add(&pod(month, number));
            request.node = month.into();
            request.pod.as_mut().expect("a pod").namespace = month.into();
            let answer = client.allocate(request).await.expect("addresses");
            assert_eq!(answer.addresses.len(), 2);
        };
        pods().for_each_concurrent(CALLS_AT_ONCE, start).await;
    }

    async fn end(&self, month: &str) {
        let client = &self.client;
        let stop = async |number| {
            let mut request = del(&pod(month, number));
            request.node = month.into();
            client.release(request).await.expect("released");
        };
        pods().for_each_concurrent(CALLS_AT_ONCE, stop).await;
        for number in 0..CLAIMS_PER_MONTH {
            let claim = v1::DeleteClaimRequest {
                name: format!("main/{month}/{}", pod(month, number)),
                change: change(),
                ..Default::default()
            };
            client.delete_claim(claim).await.expect("deleted");
        }
        let request = v1::RemoveNodeRequest {
            name: month.into(),
            change: change(),
            confirmed_dead: true,
        };
        client.remove_node(request).await.expect("removed");
    }

    async fn hand_over(&self, place: usize) {
        let all = Vec::from_iter(&self.servers);
        eventually("the chosen server leads", async || {
            let now = leader(&all).await;
            if now == place {
                return Some(());
            }
            let request = v1::TransferLeadershipRequest {
                to_member_id: status(all[place]).await?.member_id,
                reason: "a test wants it".into(),
            };
            // The next look shows the result.
            drop(all[now].admin().await.transfer_leadership(request).await);
            None
        })
        .await;
    }

    /// Kills a leader and starts it again. Then the first server leads, so that its metrics are always a leader's.
    async fn fail_over(&mut self, place: usize) {
        self.hand_over(place).await;
        self.servers.remove(place).kill();
        self.servers.insert(place, self.spawn(place, &[]));
        self.servers[place].until_ready();
        self.hand_over(0).await;
    }

    /// Makes an event, and returns the name of the next backup that has it.
    async fn back_up(&self) -> String {
        let client = &self.client;
        client.register_node(node("passing")).await.expect("a node");
        let request = v1::RemoveNodeRequest {
            name: "passing".into(),
            change: change(),
            confirmed_dead: true,
        };
        client.remove_node(request).await.expect("removed");
        let nodes = client.list_nodes(v1::ListNodesRequest::default()).await;
        let revision = nodes.expect("nodes").revision;
        // The long run's backups are thirty times as large, and their thread yields to all other tests.
        let limit = PATIENCE * repetitions(1, 10);
        let backup = eventually_within(limit, async || {
            let log = self.servers[0].log();
            log.lines().find_map(|line| backup_with(line, revision))
        });
        backup.await.expect("a backup with the event")
    }

    async fn keeps_only_a_year(&self, month: u8) -> bool {
        let Some(oldest_month) = month.checked_sub(12) else {
            return true;
        };
        let request = v1::ListHistoryRequest {
            page_size: 1,
            stale: true,
            ..Default::default()
        };
        let page = self.servers[0].admin().await.list_history(request).await;
        let now_ms = UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64;
        let oldest_ms = now_ms + u64::from(oldest_month) * MONTH_MS;
        page.expect("a page").into_inner().kept_since_wall_ms > oldest_ms - MONTH_MS / 2
    }

    async fn size(&self, month: u8) -> Size {
        // The last month's DELs are remembered until the leader's next round.
        let scrape = eventually("old DELs are forgotten", async || {
            let scrape = self.servers[0].fresh_scrape();
            let tombstones = sum(&scrape, "berth_ledger_rows{kind=\"tombstone\"}");
            (tombstones <= pods_per_month()).then_some(scrape)
        })
        .await;
        assert!(!scrape.contains(&name(month - 1)), "{scrape}");
        let series = scrape.lines().filter(|line| line.starts_with("berth_"));
        // Retention waits for a moment without a backup.
        for attempt in 0.. {
            if self.keeps_only_a_year(month).await {
                break;
            }
            assert!(attempt < 10, "the history outlasts its retention");
            self.back_up().await;
        }
        let backup = self.back_up().await;
        let data = self.plan.data(0);
        Size {
            rows: sum(&scrape, "berth_ledger_rows"),
            series: series.map(without_bounded_labels).collect(),
            backup_bytes: bytes(&self.folder.path().join("backups").join(backup)),
            log_bytes: bytes(&Path::new(&data).join("log")),
            history_bytes: bytes(&Path::new(&data).join("events")),
        }
    }
}

/// The name of a month's namespace and node.
fn name(month: u8) -> String {
    format!("month-{month:02}")
}

fn pod(month: &str, number: u64) -> String {
    format!("{month}-pod-{number}")
}

fn pods() -> impl stream::Stream<Item = u64> {
    stream::iter(0..pods_per_month())
}

fn pods_per_month() -> u64 {
    repetitions(40, 3_000)
}

/// Returns the metric's name and labels in a line of a scrape, except for [`BOUNDED_LABELS`].
fn without_bounded_labels(line: &str) -> String {
    let (series, _value) = line.rsplit_once(' ').expect("a series and its value");
    let is_bounded = |part: &str| {
        part.split_once('=')
            .is_some_and(|(label, _)| BOUNDED_LABELS.contains(&label))
    };
    let parts = series.split_terminator(['{', ',', '}']);
    Vec::from_iter(parts.filter(|part| !is_bounded(part))).join(" ")
}

/// The sum of the series that begin so.
fn sum(scrape: &str, begin: &str) -> u64 {
    let lines = scrape.lines().filter(|line| line.starts_with(begin));
    let values = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    values.sum::<f64>() as u64
}

fn change() -> Option<v1::Change> {
    vswitch("", "").change
}

fn bytes(path: &Path) -> u64 {
    let Ok(folder) = fs::read_dir(path) else {
        return fs::metadata(path).map_or(0, |file| file.blocks() * 512);
    };
    folder.flatten().map(|entry| bytes(&entry.path())).sum()
}

/// Promise: once the retention has filled, the ledger's rows, the disk and the metrics' series stay level. The control: before, they grow.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_years_leave_no_trace() {
    let mut cluster = Cluster::start();
    let subnets = v1::CreateVSwitchRequest {
        ipv6_cidr: "fd00:88::/64".into(),
        ..vswitch("pods", "10.0.0.0/12")
    };
    let created = cluster.client.create_vswitch(subnets).await;
    created.expect("a vSwitch");
    let mut sizes = Vec::new();
    // With either period, the last two measurements have equally many failovers in their history.
    let failover_months: u8 = repetitions(12, 6);
    for month in 1..=MONTHS {
        cluster.live(month).await;
        if month % failover_months == 2 {
            cluster
                .fail_over(1 + usize::from(month / failover_months % 2))
                .await;
        }
        if [3, FILLED_MONTH, MONTHS].contains(&month) {
            sizes.push(cluster.size(month).await);
        }
    }
    println!("{sizes:#?}");
    assert!(!sizes[1].is_level_with(&sizes[0]), "the control");
    assert!(sizes[2].is_level_with(&sizes[1]));
}
