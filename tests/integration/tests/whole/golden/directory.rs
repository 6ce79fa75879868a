//! The golden data directory: what a server of the release left behind when it was stopped.

use super::{releases, sample};
use crate::programs::client;
use berth_client::Client;
use berth_domain::event::Chain;
use berth_domain::id::{ClusterId, Revision};
use berth_domain::invariant::chain_follows;
use berth_proto::v1::*;
use berth_raft::options::Options as RaftOptions;
use berth_raft::start::{self, Start};
use berth_store::Directory;
use berth_store::directory::Options as StoreOptions;
use berth_testkit::process::{Cluster, Setup};
use berthd_replica::codec::{decode_group, encode_group};
use berthd_replica::history::Progress;
use berthd_replica::machine::LedgerMachine;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

const ARCHIVE: &str = "directory.tar.gz";
const EXPECTED: &str = "directory.txt";
/// What the release's server said that pods have, one address per line.
const HELD: &str = "allocations.txt";

/// Release 0.1.0 has its history in a database, which is converted when it is opened.
fn has_legacy_history(release: &Path) -> bool {
    let name = release.file_name().expect("a name").to_string_lossy();
    name.starts_with("0.1.0")
}

/// The addresses that the release's server said pods have.
pub fn held_in(release: &Path) -> BTreeSet<String> {
    let golden = fs::read_to_string(release.join(HELD)).expect("what was there");
    golden.lines().map(str::to_owned).collect()
}

/// A copy of what is kept, to be opened and changed.
fn unpacked(release: &Path) -> (TempDir, PathBuf) {
    let folder = TempDir::with_prefix("berth-golden-").expect("a folder");
    super::extract(&release.join(ARCHIVE), folder.path());
    let path = folder.path().join("directory");
    (folder, path)
}

/// What the log is known to have committed, one fact per line. The last entry may be durable and not known as committed: a
/// server that starts commits it again, so the history may be ahead.
fn read(path: &Path) -> String {
    let options = StoreOptions {
        ballast_bytes: 0,
        watermark_bytes: 0,
        ..StoreOptions::default()
    };
    let directory = Directory::open(path, options).expect("it opens");
    let identity = directory.identity().clone();
    let cluster = ClusterId::new(&identity.cluster_id).expect("a cluster");
    let (_, history) = directory.history().expect("the history opens");
    let through = history.through();
    let mut groups = Vec::new();
    for revision in 1..=through.revision {
        let record = history.record(revision).expect("read").expect("no gap");
        let group = decode_group(&record.body).expect("decoded");
        assert_eq!(encode_group(&group), record.body, "the bytes are the same");
        groups.push(group);
    }
    let origin = (Revision(0), Chain::default());
    let end = chain_follows(origin, &groups).expect("each hashes to its chain");
    assert_eq!(end, (Revision(through.revision), Chain(through.chain)));
    assert!(!groups.is_empty());

    let progress = Arc::new(Progress::new(Revision(through.revision)));
    let machine = LedgerMachine::new(cluster, progress);
    let raft = RaftOptions::new(identity.member_id, [1; 16], 1);
    let mut log = directory.log().expect("the log opens");
    let replica = start::open(&mut log, &Start::Recover, machine, raft).expect("it replays");
    let ledger = replica.machine().ledger();
    let then = history.record(ledger.revision().0).expect("read");
    let then = then.expect("the history has every revision that the ledger has");
    assert_eq!(then.chain, ledger.chain().0, "one chain in both");
    let snapshot = replica.status().snapshot.map(|meta| meta.index);
    format!(
        "cluster {}\nsnapshot at a later index than the bootstrap's: {}\nrevision {}\nchain {}\ndigest {}\nallocations {}\nclaims {}\n",
        ledger.cluster(),
        snapshot.is_some_and(|index| index > start::BOOTSTRAP_INDEX),
        ledger.revision(),
        super::hex(&ledger.chain().0),
        super::hex(&ledger.digest()),
        ledger.allocations_len(),
        ledger.claims_len(),
    )
}

/// Promise: every release's data directory is opened, its whole history hashes to its chain, and snapshot and log come to
/// the same revision, chain and digest.
#[test]
fn the_directory_of_every_release_comes_to_the_same() {
    for release in releases() {
        let golden = fs::read_to_string(release.join(EXPECTED)).expect("what it comes to");
        assert!(
            golden.contains("bootstrap's: true"),
            "it has a snapshot of its own"
        );
        let (_folder, path) = unpacked(&release);
        assert_eq!(read(&path), golden, "{}", release.display());
        if has_legacy_history(&release) {
            let identity = fs::read_to_string(path.join("identity")).expect("read");
            assert!(identity.starts_with("berth-store 2\n") && !path.join("history").exists());
            assert_eq!(read(&path), golden, "without the release's own history");
        }
    }
}

/// Promise: a recovery reads a release's whole history, and makes no copy of it in the directory that it reads.
#[test]
fn a_recovery_reads_the_history_of_every_release_in_place() {
    let options = StoreOptions {
        ballast_bytes: 0,
        ..StoreOptions::default()
    };
    for release in sample(releases()) {
        let (_folder, path) = unpacked(&release);
        berthd_recovery::offline::inspect_survivor(&path, options).expect("inspected");
        let directory = Directory::open(&path, options).expect("it opens");
        let records = || {
            let (source, mut all) = (directory.history_source().expect("it opens"), Vec::new());
            let read = source.read(1, |record| {
                all.push(record);
                Ok::<_, berth_store::Error>(())
            });
            read.map(|()| all).expect("read")
        };
        let in_place = records();
        assert!(!in_place.is_empty());
        assert_eq!(path.join("events").exists(), !has_legacy_history(&release));
        drop(directory.history().expect("converted"));
        assert!(path.join("events").exists() && records() == in_place);
    }
}

/// The addresses that pods have.
pub async fn held(client: &Client) -> BTreeSet<String> {
    let request = ListAllocationsRequest {
        page_size: 500,
        ..ListAllocationsRequest::default()
    };
    let page = client.list_allocations(request).await.expect("read");
    assert!(page.next_page_token.is_empty(), "one page holds all");
    let rows = page.allocations.into_iter();
    rows.flat_map(|row| row.addresses).collect()
}

fn new_pod() -> AllocateRequest {
    AllocateRequest {
        attachment: Some(AttachmentKey {
            cluster: "default".into(),
            network: "pods".into(),
            container_id: "new".into(),
            interface: "eth0".into(),
        }),
        pod: Some(PodIdentity {
            namespace: "shop".into(),
            name: "pod-new".into(),
            uid: "uid-new".into(),
        }),
        node: "worker-1".into(),
        boot_id: "boot-1".into(),
        invoked_at_ms: 1,
        annotations: Some(PodAnnotations::default()),
        ..AllocateRequest::default()
    }
}

/// Promise: this server starts on any release's data directory, keeps all allocations and holdings,
/// and gives a new pod a free address. Before it answers that pod, the server raises the ledger to
/// cluster version 12, and no further.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_goes_on_with_the_directory_of_every_release() {
    for release in sample(releases()) {
        let (folder, path) = unpacked(&release);
        let setup = Setup::default()
            .on(&path)
            .flag("--cluster-version-hold-off-s", "3600");
        let started = move || Cluster::start_with(1, &setup).expect("it starts");
        let cluster = tokio::task::spawn_blocking(started)
            .await
            .expect("no panic");
        drop(folder);
        let client = client(&cluster.endpoints());
        let before = held(&client).await;
        assert_eq!(before, held_in(&release));
        super::holdings::assert_agree_with_who_has(&client).await;
        // Without facts nobody knows whether a rule is for a new pod, so it would wait.
        let rules = client.list_pod_networkings(ListPodNetworkingsRequest::default());
        for rule in rules.await.expect("read").pod_networkings {
            let name = rule.name;
            let delete = DeletePodNetworkingRequest { change: None, name };
            client.delete_pod_networking(delete).await.expect("deleted");
        }
        let added = client.allocate(new_pod()).await.expect("added");
        let status = client.cluster_status(ClusterStatusRequest {}).await;
        assert_eq!(status.expect("a status").cluster_version, 12);
        let after = held(&client).await;
        let new: BTreeSet<String> = added.addresses.into_iter().map(|it| it.address).collect();
        assert!(!new.is_empty() && new.is_disjoint(&before), "nobody had it");
        assert_eq!(after.len(), before.len() + new.len());
        assert!(after.is_superset(&before), "nobody lost one");
    }
}
