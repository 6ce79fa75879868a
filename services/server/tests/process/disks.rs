//! A server that the operator manages stays up without a cluster, and says what its node has.

use crate::harness::*;
use crate::load::client;
use crate::three::{Plan, until};
use berth_disks::{Disk, State, Summary, folder};
use berth_proto::v1;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use tempfile::TempDir;

/// The volumes of one node, on which two servers may run.
struct Node {
    plan: Plan,
    volumes: TempDir,
}

impl Node {
    fn new() -> Self {
        Self {
            plan: Plan::new(2),
            volumes: directory(),
        }
    }

    fn volume(&self, number: u8) -> PathBuf {
        self.volumes.path().join(format!("pvc-{number:036}"))
    }

    /// A link stands in for the volume's mount.
    fn spawn(&self, place: usize, volume: u8, state: &str) -> Berthd {
        fs::create_dir_all(self.volume(volume)).expect("a folder");
        drop(fs::remove_file(self.plan.data(place)));
        symlink(self.volume(volume), self.plan.data(place)).expect("a link");
        let file = self.volumes.path().join(state);
        fs::write(&file, state).expect("written");
        let mut command = self.plan.command(place, 2);
        command.args([
            "--initial-cluster-state=new",
            "--min-voters=3",
            "--tick-ms=50",
        ]);
        command.arg("--bootstrap-file").arg(file);
        let hosts = self.volumes.path().join("hosts");
        fs::write(&hosts, "").expect("written");
        command.arg("--hosts-file").arg(hosts);
        Berthd::start(command.arg("--volumes-dir").arg(self.volumes.path()))
    }

    fn start(&self, place: usize, volume: u8, state: &str) -> Berthd {
        let mut server = self.spawn(place, volume, state);
        server.until_ready();
        server
    }

    async fn until(&self, place: usize, state: State) -> Disk {
        let client = client(&[self.plan.client(place)]);
        eventually(&format!("the state {state:?}"), async || {
            let answer = client.get_disk(Default::default()).await.ok()?;
            let disk: Disk = serde_json::from_str(&answer.json).expect("a disk");
            (disk.state == state).then_some(disk)
        })
        .await
    }

    async fn summary(&self, volume: u8) -> Summary {
        let read = async || {
            folder::read_summary(&self.volume(volume)).filter(|own| own.founded_wall_ms > 0)
        };
        eventually("a summary", read).await
    }
}

/// Promise: an empty server names its node's other data, also those without a summary. Damaged data are marked, and data that a
/// rebuild has replaced do not serve.
#[tokio::test]
async fn a_server_without_a_cluster_answers() {
    let node = Node::new();
    let first = node.start(0, 1, "new");
    let written = node.summary(1).await;
    first.kill();
    fs::remove_file(node.volume(1).join("summary.json")).expect("removed");

    let empty = node.spawn(0, 2, "existing");
    let disk = node.until(0, State::Empty).await;
    let found = disk.others[0].summary.as_ref().expect("a summary");
    assert!(
        found.has_voter(&written) && found.server == "berth-0",
        "{found:?}"
    );
    let (_, pinned) = client(&[node.plan.client(0)]).each().remove(0);
    let refused = pinned
        .list_members(Default::default())
        .await
        .expect_err("no leader");
    assert!(
        refused.to_string().contains(&found.to_string()),
        "{refused}"
    );
    empty.kill();

    for file in ["identity", "note"] {
        fs::copy(node.volume(1).join(file), node.volume(2).join(file)).expect("copied");
    }
    let damaged = node.spawn(0, 2, "existing");
    let cause = node.until(0, State::Unreadable).await.cause;
    damaged.kill();
    assert_eq!(
        folder::read_summary(&node.volume(2))
            .expect("a note")
            .damage,
        cause
    );

    let rebuilt = Summary {
        cluster_id: "rebuilt".into(),
        restored_wall_ms: Some(1),
        ..written
    };
    folder::write_summary(&node.volume(2), &rebuilt).expect("written");
    let _replaced = node.spawn(0, 1, "existing");
    node.until(0, State::Retired).await;
}

/// Promise: a server stops once the operator's record names a successor of its cluster, and does not start on those data again. A
/// record of its own cluster changes nothing (the control), and a successful start clears a note of damage.
#[tokio::test]
async fn replaced_data_do_not_serve() {
    let node = Node::new();
    let record = |cluster: &Summary| {
        let text = serde_json::json!({"cluster": cluster}).to_string();
        fs::write(node.volumes.path().join("record"), text).expect("written");
    };
    let first = node.start(0, 1, "new");
    let own = node.summary(1).await;
    first.kill();
    let marked = Summary {
        damage: "the disk was full".into(),
        ..own.clone()
    };
    folder::write_summary(&node.volume(1), &marked).expect("written");
    record(&own);
    let mut running = node.start(0, 1, "existing");
    assert_eq!(node.summary(1).await.damage, "");

    record(&Summary {
        cluster_id: "rebuilt".into(),
        restored_wall_ms: Some(1),
        ..own
    });
    let (is_clean, log) = running.ended();
    assert!(
        is_clean && log.contains("has replaced this server's data"),
        "{log}"
    );
    let _restarted = node.spawn(0, 1, "existing");
    let cause = node.until(0, State::Retired).await.cause;
    assert!(cause.contains("rebuilt has replaced"), "{cause}");
}

/// Promise: another server can take over the only voter's data. A removed member stays up as retired, and of two such folders only the
/// newer is kept.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_change_their_server_and_retire() {
    let node = Node::new();
    node.start(1, 1, "new").kill();
    let voter = node.start(0, 1, "existing");
    until(&voter, "the new name", |status| {
        status.members.iter().all(|member| member.name == "berth-0")
    })
    .await;
    for volume in [2, 3] {
        let learner = node.start(1, volume, "existing");
        eventually("the learner's summary", async || {
            let own = node.summary(volume).await;
            own.has_member(&own).then_some(())
        })
        .await;
        let request = v1::RemoveMemberRequest {
            change: Some(v1::Change {
                reason: "its node is drained".into(),
                ..v1::Change::default()
            }),
            member: "berth-1".into(),
            force: false,
        };
        client(&[node.plan.client(0)])
            .remove_member(request)
            .await
            .expect("removed");
        node.until(1, State::Retired).await;
        learner.kill();
    }
    world(&mut voter.admin().await, "10.0.0.0/16").await;
    eventually("the older folder's end", async || {
        (!node.volume(2).exists()).then_some(())
    })
    .await;
    assert!(node.volume(3).exists());
}
